package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// startThree starts agents a, b and c, which log to the directory logs, and waits until each of
// them sees all members as up. A ready agent may still consider one member to be starting.
func startThree(t testing.TB, logs string) (f *fleet.Fleet, apis []string) {
	t.Helper()
	f = startMembers(t, fleet.Config{Members: []string{"a", "b", "c"}, Logs: logs})
	if err := f.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	apis = []string{f.API("a"), f.API("b"), f.API("c")}
	for _, addr := range apis {
		poll.Until(t, patience, "all members are up at "+addr, func() bool {
			return strings.HasPrefix(shown(t, addr, "status"), "All 3 members are up")
		})
	}
	return f, apis
}

// shown returns the output of a query command.
func shown(t testing.TB, addr string, args ...string) string {
	t.Helper()
	status, out, errs := run(t, append(args, "--api", addr)...)
	if status != 0 {
		t.Logf("dmutex %q: status %d: %s", args, status, errs)
	}
	return out
}

// Every node shows the holder and the waiter. A forced unlock ends the lease, and the waiter
// acquires the lock.
func TestForcedUnlockHandsTheLockToTheWaiter(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		logs := t.TempDir()
		_, apis := startThree(t, logs)
		host, _ := os.Hostname()
		victim := launch(t, apis[0], "lock", "nightly", "--label", "the victim", "--", "sh", "-c", `echo $DMUTEX_TOKEN; exec sleep 600`)
		first := victim.number()
		next := launch(t, apis[1], "lock", "nightly", "--", "sh", "-c", `echo $DMUTEX_TOKEN; cat`)
		for _, addr := range apis {
			poll.UntilFinal(t, patience, "both are seen from "+addr, func() bool {
				var answer status.Lock
				err := json.Unmarshal([]byte(shown(t, addr, "locks", "nightly", "--json")), &answer)
				h, w := answer.Holders, answer.Waiters
				return err == nil && len(h) == 1 && h[0].Host == host && h[0].Node == "a" && h[0].Holds && h[0].PID == victim.cmd.Process.Pid && h[0].Label == "the victim" &&
					len(w) == 1 && w[0].Host == host && w[0].Node == "b" && w[0].PID == next.cmd.Process.Pid && w[0].Label == "sh"
			})
		}
		text := shown(t, apis[2], "status")
		var order []int
		for _, part := range []string{"All 3 members are up; locks keep working even if one fails\n", "the victim", "[+] up", "node c at "} {
			order = append(order, strings.Index(text, part))
		}
		if order[0] != 0 || order[1] < 0 || !slices.IsSorted(order) {
			t.Errorf("status shows %s", text)
		}
		if status, _, text := run(t, "unlock", "--force", "nobodys", "--yes", "--api", apis[2]); status != exitFailure {
			t.Errorf("a lock that nobody has: status %d, %s", status, text)
		}
		var seen status.Lock
		if err := json.Unmarshal([]byte(shown(t, apis[2], "locks", "nightly", "--json")), &seen); err != nil {
			t.Fatal(err)
		}
		holder := seen.Holders[0]
		if !strings.HasPrefix(holder.RequestID, "a.") || !strings.HasPrefix(holder.LeaseID, holder.RequestID+".") || !strings.HasPrefix(seen.Waiters[0].RequestID, "b.") {
			t.Errorf("ids of the holder on a and the waiter on b: %+v", seen)
		}
		for what, id := range map[string]string{"a typing error": "1.2.3.4", "the id of the request": holder.RequestID, "another number": holder.RequestID + ".77"} {
			status, _, text := run(t, "unlock", "--force", "nightly", "--lease", id, "--yes", "--api", apis[2])
			if status != exitFailure || !strings.Contains(text, holder.LeaseID) {
				t.Errorf("%s: status %d, %s; want 1, and the ID of the current lease", what, status, text)
			}
		}
		status, out, text := run(t, "unlock", "--force", "nightly", "--yes", "--as", "ann, ticket 4711", "--api", apis[2])
		if status != 0 || !strings.Contains(out, host+" no longer holds nightly") {
			t.Errorf("force: status %d, %s%s", status, out, text)
		}
		victim.want(exitLost)
		victim.wantMessage("forced by ann, ticket 4711")
		if second := next.number(); second <= first {
			t.Errorf("the next holder's token is %d, the victim's was %d", second, first)
		}
		for name, what := range map[string]string{"a": "where the holder was", "c": "where it was asked for"} {
			poll.Until(t, patience, "an audit line "+what, func() bool {
				text, _ := os.ReadFile(filepath.Join(logs, name+".log"))
				for line := range strings.Lines(string(text)) {
					all := true
					for _, field := range []string{
						`"audit":true`, `"who":"ann, ticket 4711"`, `"lock":"nightly"`, `"holder":"a"`, `"host":"` + host + `"`, `"lease_id":"` + holder.LeaseID + `"`,
					} {
						all = all && strings.Contains(line, field)
					}
					if all {
						return true
					}
				}
				return false
			})
		}
		text = shown(t, apis[0], "events")
		lost := strings.Index(text, `lock "nightly" was lost on `+host+`: forced by "ann, ticket 4711"`)
		acquired := strings.Index(text, " by "+host+" (the victim)") // After 2 s, "acquired" becomes "is held".
		if lost < 0 || acquired < lost {
			t.Errorf("events shows %s, want the loss before the lock", text)
		}
		_ = next.stdin.Close()
		next.want(0)
	})
}

// The tree shows a killed member as down. After a second one is killed, the output names the
// members that a quorum needs.
func TestQueriesShowFailedMembers(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f, apis := startThree(t, "")
		if text := shown(t, apis[0], "tree", "nightly"); strings.Count(text, "[+] up") != 3 || !strings.Contains(text, "<- quorum") {
			t.Errorf("the tree is %s", text)
		}
		kill(t, f, "b")
		killed := time.Now()
		poll.Until(t, patience, "the tree marks b as down", func() bool { return strings.Contains(shown(t, apis[0], "tree"), "b [x] down") })
		t.Logf("b shows as down %v after kill -9, with a TTL of %v", time.Since(killed), testTTL)
		const oneDown = "3 members, 2 up; b is down; if one more fails, no lock can be acquired\n"
		if text := shown(t, apis[0], "members"); !strings.HasPrefix(text, oneDown) {
			t.Errorf("members says %s", text)
		}
		kill(t, f, "c")
		poll.Until(t, patience, "it says what would be enough", func() bool {
			return strings.Contains(shown(t, apis[0], "locks", "nightly"), "b, c are missing; it is enough if ")
		})
		const alone = "This agent reaches no other member; no lock can be acquired here until b or c is up\n"
		if text := shown(t, apis[0], "members"); strings.Count(text, "[x] down") != 2 || !strings.HasPrefix(text, alone) {
			t.Errorf("members: %s", text)
		}
		for _, args := range [][]string{{"status"}, {"locks"}, {"locks", "nightly"}} {
			// From here, dead members look the same as members that grant locks behind a partition.
			status, text, _ := run(t, append(args, "--api", apis[0])...)
			if status != exitUnavailable || !strings.Contains(text, "unknown: no quorum") ||
				regexp.MustCompile(`nobody|no lock has|lists\.json`).MatchString(text) {
				t.Errorf("dmutex %q: status %d, want %d, an unknown holder and no advice to recover:\n%s", args, status, exitUnavailable, text)
			}
		}
		dead := launch(t, "127.0.0.1:1", "locks", "--watch")
		dead.want(exitUnavailable)
		watcher := launch(t, apis[0], "members", "--watch")
		for range 8 { // Read more than the output of one query.
			watcher.line()
		}
	})
}

func TestLocksWithAPrefix(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, apis := startThree(t, t.TempDir())
		for _, name := range []string{"down/www/a", "shutdown/db"} {
			launch(t, apis[0], "lock", name, "--", "sh", "-c", `echo $DMUTEX_TOKEN; cat`).number()
		}
		if text := shown(t, apis[1], "locks", "down/"); !strings.Contains(text, "down/www/a") || strings.Contains(text, "shutdown") {
			t.Errorf("under down/: %s", text)
		}
		if text := shown(t, apis[1], "locks", "up/"); text != "under up/ no lock has a holder or a waiter\n" {
			t.Errorf("under up/: %s", text)
		}
	})
}
