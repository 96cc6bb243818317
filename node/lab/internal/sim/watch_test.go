//go:build slow

package sim

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// watched counts what Watch has reported about a run.
type watched struct {
	kinds     map[MarkKind]int
	onTheWay  uint64 // The messages that the network lost.
	together  int    // The marks at which two processes held the same lock.
	held      int    // The marks at which some process held a lock.
	last      Mark
	backwards bool
}

func watch(o Options) (*watched, *Result) {
	w := &watched{kinds: make(map[MarkKind]int)}
	r := Watch(o, func(m Mark, lanes []Lane) {
		holders := make(map[string]int)
		for _, l := range lanes {
			for _, lock := range l.Holds {
				holders[lock]++
				w.held++
				if holders[lock] == 2 {
					w.together++
				}
			}
		}
		w.kinds[m.Kind]++
		if m.Kind == MarkLost && m.Text == "on its way" {
			w.onTheWay++
		}
		w.backwards = w.backwards || m.At < w.last.At
		w.last = m
	})
	return w, r
}

// Watching does not change a run, and it reports the fate of each message exactly once.
func TestWatchSeesTheRun(t *testing.T) {
	for seed := uint64(1); seed <= 5; seed++ {
		o := FromSeed(seed)
		o.Net.Duplicate, o.Faults = 0, FaultOptions{}
		o.Half = HealAll
		w, r := watch(o)
		if plain := Run(o, 0); plain.Digest != r.Digest || plain.Stats != r.Stats {
			t.Errorf("seed %d: digest %x watched, %x not", seed, r.Digest, plain.Digest)
		}
		// The last messages may still be in flight when the run ends.
		if ends := uint64(w.kinds[MarkTaken] + w.kinds[MarkLost]); ends > r.Stats.Messages || ends+200 < r.Stats.Messages {
			t.Errorf("seed %d: saw the end of %d messages of %d", seed, ends, r.Stats.Messages)
		}
		if w.onTheWay != r.Stats.LostMessages {
			t.Errorf("seed %d: saw %d messages lost, want %d", seed, w.onTheWay, r.Stats.LostMessages)
		}
		if w.backwards || w.held == 0 || w.together != 0 {
			t.Errorf("seed %d: time ran backwards %v, %d marks with a holder, %d with two; want none with two", seed, w.backwards, w.held, w.together)
		}
	}
}

func TestNames(t *testing.T) {
	o := Options{Members: 2, Clients: 1}
	if got := strings.Join(o.Names(), " "); got != "m00 m01 client0" {
		t.Errorf("names %q", got)
	}
	s := newSim(Options{Members: 3, TTL: node.Second, Calls: CallOptions{Slots: 1}}, 0)
	if got := s.formatLinks([][2]int{{0, 1}, {0, 2}, {2, 0}}); got != "m00 to m01,m02; m02 to m00" {
		t.Errorf("ways %q", got)
	}
	if got := s.formatLinks(nil); got != "nobody" {
		t.Errorf("no ways: %q", got)
	}
}
