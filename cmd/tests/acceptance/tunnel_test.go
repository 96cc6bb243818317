//go:build acceptance && linux

package acceptance

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// The links drop large packets without an ICMP message, as a misconfigured tunnel does. They carry
// the least that IPv6 allows.
func TestTunnelThatDropsLargePackets(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		keys, token := t.TempDir(), keygen.NewSecret()
		c := newCluster(t, fleet.Config{
			Members: fleet.Names(3), Network: fleet.Hosts, MTU: 1280, APIToken: token,
			Flags: func(string) []string {
				return []string{"--keys", filepath.Join(keys, "member"), "--api", "0.0.0.0:7980", "--monitoring", "0.0.0.0:7990"}
			},
		})
		c.dmutex("", "keygen", "--keys", keys).want(0)
		c.startAll()
		n1, large := "http://"+ipOf(c.address("n1")), strings.Repeat("x", 3000)

		c.lock("n3", "x", "--api", n1+":7980", "--", "true").want(0)
		c.dmutex("n3", "status", "--api", n1+":7980").want(0)

		// This client has the default socket options, like curl and Prometheus.
		get := func(url string) error {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			c.must(err)
			request.Header = http.Header{"Authorization": {"Bearer " + token}, "Padding": {large}}
			response, err := c.HTTP("n3").Do(request)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			_, err = io.Copy(io.Discard, response.Body)
			return err
		}
		for _, path := range []string{":7980/v1/cluster", ":7990/metrics"} {
			err := get(n1 + path)
			expect(t, err == nil, "another program gets %s (error: %v)", path, err)
		}

		// This server has the default socket options, like a load balancer in front of the agents.
		listener, err := c.Listen("n1", 8080)
		c.must(err)
		balancer := &http.Server{ReadTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"version": 1, "summary": "`+large+`", "available": true}`)
		})}
		go func() { _ = balancer.Serve(listener) }()
		defer balancer.Close()
		expect(t, c.dmutex("n3", "status", "--json", "--api", n1+":8080").wait() == 0, "a caller gets a large response from another program")
		expect(t, get(n1+":8080") != nil, "the links drop the packets of programs that do not limit their size")
	})
}
