//go:build slow

package cli

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func TestMembersShowsTheClusterWideView(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		nowhere := freeport.Addrs(t, 1)[0]
		keys := testSecrets(t)
		var f *fleet.Fleet
		f = fleet.NewForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, TTL: testTTL, NoPeers: true, Flags: func(name string) []string {
			peers := slices.Clone(f.Peers(name))
			if name == "a" {
				peers[2].Addr = nowhere // Nothing listens there, so only b can reach c.
			}
			return []string{"--peers", peersFlag(peers), "--keys", filepath.Dir(keys.MemberFile)}
		}})
		if err := f.StartAll(t.Context()); err != nil {
			stall.Timing(t).Fatal(err)
		}
		api, addrOfC := f.API("a"), f.Peers("c")[2].Addr
		awaitState := func(state string) {
			row := regexp.MustCompile(`(?m)^c +\[x\] ` + state + ` +` + addrOfC + ` .* ` + keys.Fingerprints[0] + `$`)
			poll.Until(t, patience, "a row that matches "+row.String(), func() bool {
				_, out, _ := run(t, "members", "--api", api)
				return row.MatchString(out)
			})
		}
		awaitState("unreachable from here")
		kill(t, f, "c")
		awaitState(`down since \S+`)
	})
}

// One member is down, and another one needs a reboot.
func TestOKToStopWaitsUntilTheOtherMembersAreUp(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := startMembers(t, fleet.Config{Members: fleet.Names(3)})
		ask := func(name string, flags ...string) *process {
			return launch(t, f.API(name), append([]string{"members", "--ok-to-stop"}, flags...)...)
		}
		ask("n1", "--wait", "25s").want(0)
		kill(t, f, "n3")
		refused, absent, waiting := ask("n1"), ask("n3"), ask("n1", "--wait", "1m")
		refused.want(exitUnavailable)
		refused.wantMessage("n1 must not stop: 1 of 3 voters would remain, and 2 are needed: ")
		refused.wantMessage("n3 does not answer")
		absent.want(exitUnavailable)
		poll.Until(t, patience, "the reason to wait", func() bool { return strings.Contains(waiting.stderr.String(), "waiting: n1 must not stop") })
		if err := f.Start(t.Context(), "n3"); err != nil {
			t.Fatal(err)
		}
		waiting.wantLine("n1 may stop: locks and values stay available without it")
		waiting.want(0)
		kill(t, f, "n1")
		for _, name := range []string{"n2", "n3"} {
			launch(t, f.API(name), "value", "a", "--set", name).want(0)
		}
	})
}

func TestOKToStopRefusesAStandaloneAgent(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev")
	p := launch(t, api, "members", "--ok-to-stop")
	p.want(exitUnavailable)
	p.wantMessage("it is the only member")
}
