package cli

import (
	"strings"
	"testing"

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

// The path n01, n02, n04 grants the lock, but it is no majority of seven members.
func TestCommandWaitsForALateToken(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{nil, {"--try"}} {
		stall.Try(t, func(t testing.TB) {
			cluster := lab.New(t, lab.Options{Nodes: 7, Config: func(string) dmutex.Config {
				return dmutex.Config{LeaseTTL: 2 * testTTL}
			}})
			api := serveAPI(t, cluster.Node("n01"))
			cluster.Links().Isolate("n03", "n05", "n06", "n07")
			p := launch(t, api, append(append([]string{"lock", "a"}, flags...), "--", "printenv", "DMUTEX_TOKEN")...)
			p.awaitMessage("holding a, waiting for its fencing token")
			cluster.Links().Heal()
			if token := p.number(); token == 0 {
				t.Error("the token is zero")
			}
			p.want(exitOK)
		})
	}
}
