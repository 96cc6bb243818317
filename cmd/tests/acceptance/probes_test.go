//go:build acceptance && linux

package acceptance

import (
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// Probes, browsers and commands that only read from an agent with a token cause no warning. A wrong
// token does.
func TestProbesCauseNoWarning(t *testing.T) {
	check(t, func(t testing.TB) {
		keys := t.TempDir()
		c := newCluster(t, fleet.Config{Members: fleet.Names(1), APIToken: "a-token-of-a-test-0123456789", Flags: func(string) []string {
			return []string{"--keys", filepath.Join(keys, "member")}
		}})
		c.dmutex("", "keygen", "--keys", keys).want(0)
		c.startAll()
		agent, err := c.Agent("n1")
		c.must(err)
		poll.Until(t, patience, "the last line of the start", func() bool { return strings.Contains(agent.Stderr(), "is committed") })
		before := agent.Stderr()
		for _, addr := range []string{c.address("n1"), c.API("n1")} { // These are the probes of a load balancer.
			for _, linger := range []int{-1, 0} {
				conn, err := net.Dial("tcp", addr)
				c.must(err)
				c.must(conn.(*net.TCPConn).SetLinger(linger))
				c.must(conn.Close())
			}
		}
		get := func(path, token string) {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.API("n1")+path, nil)
			c.must(err)
			if token != "" {
				request.Header.Set("Authorization", "Bearer "+token)
			}
			response, err := http.DefaultClient.Do(request)
			c.must(err)
			c.must(response.Body.Close())
		}
		for _, path := range []string{"/", "/ui", "/favicon.ico", "/v1/cluster?cached", "/healthz", "/readyz", "/leaderz?lock=x", "/health", "/metrics"} {
			get(path, "")
		}
		for _, command := range []string{"status", "members", "locks", "events", "jobs"} {
			c.job("n1", command).want(0)
		}
		quiet := strings.TrimPrefix(agent.Stderr(), before)
		expect(t, !strings.Contains(strings.ToLower(quiet), "warn"), "no warning so far:\n%s", quiet)
		get("/v1/status", "a-wrong-token-0123456789")
		poll.Until(t, patience, "the warning about the wrong token", func() bool { return strings.Contains(agent.Stderr(), "without a valid API token") })
	})
}
