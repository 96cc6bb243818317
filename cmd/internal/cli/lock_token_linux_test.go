package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// startEmbeddedMember starts a cluster with the single member n01 in this process.
func startEmbeddedMember(t testing.TB, opts lab.Options) *lab.Cluster {
	t.Helper()
	opts.Nodes = 1
	opts.Config = func(string) dmutex.Config {
		return dmutex.Config{LeaseTTL: testTTL}
	}
	return lab.New(t, opts)
}

// startClientOf starts an agent as a client of that cluster, and returns the address of its API.
func startClientOf(t testing.TB, cluster *lab.Cluster) string {
	t.Helper()
	_, address := startAgent(t, "--name", "app", "--client", "--peers", "n01="+cluster.Node("n01").Status().Addr)
	return address
}

// An agent can be the client of embedded members that have no state directories.
func TestLockWorksWithoutTokens(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := startClientOf(t, startEmbeddedMember(t, lab.Options{NoStateDirs: true}))

		p := launch(t, address, "lock", "a", "--", "sh", "-c", `echo "token: $DMUTEX_TOKEN."`)
		p.wantLine("token: .")
		p.want(0)

		if text := atTerminal(t, address, "lock", "a", "--", "true"); !strings.Contains(text, "DMUTEX_TOKEN is empty: members have no state directory") {
			t.Errorf("a terminal shows %q, want the reason for the empty token", text)
		}

		p = launch(t, address, "lock", "a", "--require-token", "--", "true")
		p.want(exitUnavailable)
		p.wantMessage("set Config.StateDir on every member")
	})
}

// A proxy withholds the token, as slow members would.
func TestCommandWaitsForALateToken(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, flags := range [][]string{nil, {"--try"}} {
		var arrived atomic.Bool
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
		proxy.ModifyResponse = func(r *http.Response) error {
			body, err := io.ReadAll(r.Body)
			if !arrived.Load() {
				body = bytes.ReplaceAll(body, []byte(`"token"`), []byte(`"later"`))
				time.Sleep(50 * time.Millisecond)
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
			return err
		}
		server := httptest.NewServer(proxy)
		t.Cleanup(server.Close)
		p := launch(t, server.Listener.Addr().String(), append(append([]string{"lock", "a"}, flags...), "--", "printenv", "DMUTEX_TOKEN")...)
		p.awaitMessage("holding a, waiting for its fencing token")
		arrived.Store(true)
		if token := p.number(); token == 0 {
			t.Error("the token is zero")
		}
		p.want(exitOK)
	}
}
