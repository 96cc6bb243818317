package demo

import (
	"regexp"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"charm.land/lipgloss/v2"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/status"
)

// balanced returns a balanced tree of the names in preorder.
func balanced(names []string, parent string) []status.TreeMember {
	if len(names) == 0 {
		return nil
	}
	middle := (len(names) - 1) / 2
	tree := []status.TreeMember{{Name: names[middle], Parent: parent}}
	tree = append(tree, balanced(names[:middle], names[middle])...)
	return append(tree, balanced(names[middle+1:], names[middle])...)
}

// failover returns a run up to the given time. The first node holds the lock, and the second dies
// with it. The third then has grants that no rule would predict.
func failover(nodes int, until time.Duration) *story {
	n := fleet.Names(nodes)
	s := newStory(n, 20*time.Second)
	const ms = time.Millisecond
	for _, e := range []chaos.Event{
		{Kind: chaos.Started, Tree: balanced(n, "")},
		{Kind: chaos.Acquired, Node: n[0]},
		{Kind: chaos.Requested, Node: n[1]},
		{At: 600 * ms, Kind: chaos.Released, Node: n[0]},
		{At: 600 * ms, Kind: chaos.Acquired, Node: n[1]},
		{At: 600 * ms, Kind: chaos.Granted, Node: n[1], Members: n[:2]},
		{At: 800 * ms, Kind: chaos.Requested, Node: n[2]},
		{At: 1000 * ms, Kind: chaos.Killed, Node: n[1]},
		{At: 1100 * ms, Kind: chaos.Released, Node: n[1]},
		{At: 1200 * ms, Kind: chaos.Requested, Node: n[1]},
		{At: 3200 * ms, Kind: chaos.Acquired, Node: n[2]},
		{At: 3200 * ms, Kind: chaos.Granted, Node: n[2], Members: []string{n[0], n[2], n[nodes/2]}},
	} {
		if e.At <= until {
			s.add(e)
		}
	}
	return s
}

func draw(s *story, now time.Duration, width, height int) *view {
	return newView(s, now, tea.WindowSizeMsg{Width: width, Height: height})
}

// withoutStyles removes all escape sequences. It puts brackets around the badges, which are in
// reverse video.
func withoutStyles(screen string) string {
	screen = regexp.MustCompile("\x1b\\[[0-9;]*m").ReplaceAllString(screen, "")
	screen = regexp.MustCompile("\u00a0(\\w+)\u00a0").ReplaceAllString(screen, "[$1]")
	return regexp.MustCompile(`(?m) +$`).ReplaceAllString(screen, "")
}

func passed() *Result {
	report := chaos.Report{OK: true, Faults: map[chaos.Kind]int{chaos.Kill: 2}}
	return &Result{Report: report, Messages: Messages{ShortLock: 6, Broadcast: 18}}
}

func TestScreenIsReadableWithoutColor(t *testing.T) {
	const now = 3800 * time.Millisecond
	const want = `
 dmutex  7 processes share one lock, without a lock server            3 of 20 s

     ██ holds   ── waits   ×× dead                         quorum tree

 n1  ███                                                ┏━━━━━━[n4]──────┐
                                                        ┃                │
 n2  ───██[killed]××××××                                ┃                │
                                                        ┃                │
 n3      ────────────███                            ┏━━×n2×━━┓      ┌── n6 ──┐
                                                    ┃        ┃      │        │
 n4                                                 ┃        ┃      │        │
                                                    ┃        ┃      │        │
 n5                                                [n1]    [n3]     n5      n7

 n6                                                  n3 has grants from 3 of 7

 n7
     0 s       2 s       4 s       6 s       8 s

   1.0 s  kill -9 n2, the holder. The others wait until its lease expires.
   3.2 s  n3 acquired the lock 2.2 s after n2 was killed.`
	if got := "\n" + withoutStyles(draw(failover(7, now), now, 80, 24).live()); got != want {
		t.Errorf("got%s\n\nwant%s", got, want)
	}
}

func TestTreeShowsNoGrantsOfADeadHolder(t *testing.T) {
	const now = 2 * time.Second
	screen := withoutStyles(draw(failover(7, now), now, 80, 24).live())
	if strings.Contains(screen, "[n") || !strings.Contains(screen, "n2's lease must expire") {
		t.Errorf("want no grants, and the reason for the wait:\n%s", screen)
	}
}

func TestScreenFitsEveryTerminal(t *testing.T) {
	for _, nodes := range []int{3, 4, 7, 15, 31} {
		stories := map[time.Duration]*story{
			0:                failover(nodes, -1),
			2 * time.Second:  failover(nodes, 2*time.Second),
			21 * time.Second: failover(nodes, time.Hour),
		}
		for now, s := range stories {
			for _, width := range []int{2, 41, 42, 70, 80, 200} {
				for _, height := range []int{1, 10, 14, 23, 24, 70} {
					v := draw(s, now, width, height)
					live := v.live()
					if w, h := lipgloss.Size(live); w > width || h > height || lipgloss.Width(v.summary(passed())) > width {
						t.Fatalf("%d nodes at %v exceed %dx%d:\n%s\n%s", nodes, now, width, height, live, v.summary(passed()))
					}
					if width >= 80 && height >= 24 && nodes <= 15 && !strings.Contains(live, "quorum tree") {
						t.Errorf("%d nodes have no tree at %dx%d:\n%s", nodes, width, height, live)
					}
				}
			}
		}
	}
}

func TestNarrowScreenListsTheGrants(t *testing.T) {
	const now = 4 * time.Second
	if screen := draw(failover(7, now), now, 60, 24).live(); !strings.Contains(screen, "n3 holds the lock, granted by n1 n3 n4") {
		t.Errorf("want the grants as text:\n%s", screen)
	}
}

func TestSummary(t *testing.T) {
	v := draw(failover(7, time.Hour), 20*time.Second, 80, 24)
	summary := withoutStyles(v.summary(passed()))
	for _, want := range []string{"short lock  ■■■■■■ 6 ", "broadcast   ■■■■■■■■■■■■■■■■■■ 18 ", "[killed]", "[PASS] 2 kills"} {
		if !strings.Contains(summary, want) {
			t.Errorf("want %q in:\n%s", want, summary)
		}
	}
	if rows := lipgloss.Height(summary); rows > 23 {
		t.Errorf("the summary has %d rows, which leaves none for the prompt", rows)
	}
	if failed := withoutStyles(v.summary(&Result{})); !strings.Contains(failed, "[FAIL]") || strings.Contains(failed, "Messages") {
		t.Errorf("want FAIL and no comparison:\n%s", failed)
	}
}

// An agent accepts calls before the demo has noticed its restart.
func TestRestartedNodeShowsTheCallOfItsWorker(t *testing.T) {
	const now = 4 * time.Second
	s := failover(7, now)
	s.add(chaos.Event{At: now, Kind: chaos.Restarted, Node: "n2"})
	if before, after := s.stateAt("n2", now-1), s.stateAt("n2", now); before != dead || after != waits {
		t.Errorf("the states around the restart are %v and %v, want dead and waits", before, after)
	}
}
