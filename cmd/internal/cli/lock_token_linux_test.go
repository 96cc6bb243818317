package cli

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// An agent can be the client of embedded members that have no state directories.
func TestLockWorksWithoutTokens(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		cluster := dmutextest.New(t, dmutextest.Options{Nodes: 1, NoStateDirs: true, Config: func(string) dmutex.Config {
			cfg := dmutex.DefaultLANConfig()
			cfg.LeaseTTL = testTTL
			return cfg
		}})
		_, address := startAgent(t, "--name", "c", "--client", "--peers", "n01="+cluster.Node("n01").Status().Addr)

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
