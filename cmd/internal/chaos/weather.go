package chaos

import (
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// never is the time from which something is whole that is not.
const never = time.Duration(math.MaxInt64)

// weather is what the faults have done to the cluster, second by second: was there a
// majority of nodes that run, have their quarantine behind them, and reach each
// other? It knows the faults only, and nothing of what nodes think. One goroutine
// uses it at a time.
type weather struct {
	nodes      []string
	settle     time.Duration // for how long a node, or a link, must have been whole to count
	quarantine time.Duration
	slow       time.Duration // a delay above it counts as no connection
	begun      time.Duration

	now    soundness
	unfair bool     // at some moment of the second under way there was no majority
	broken [][]bool // a direction is as good as cut
	fair   []bool   // by second: there was such a majority at every moment of it
}

// soundness is since when nodes, and pairs of them, are whole.
type soundness struct {
	node []time.Duration
	pair [][]time.Duration // of i and j at [min][max]
}

func newSoundness(n int, since time.Duration) soundness {
	s := soundness{node: slices.Repeat([]time.Duration{since}, n)}
	for range n {
		s.pair = append(s.pair, slices.Clone(s.node))
	}
	return s
}

// newWeather begins at now, with nodes that are all whole.
func newWeather(nodes []string, ttl, settle, now time.Duration) *weather {
	w := &weather{
		nodes: nodes, settle: settle, begun: now, slow: ttl / 20,
		quarantine: ttl + ttl/10,
		now:        newSoundness(len(nodes), now-settle),
	}
	for range nodes {
		w.broken = append(w.broken, make([]bool, len(nodes)))
	}
	return w
}

// up says that a node runs from now on; fresh says that it has just started, and so
// grants nothing yet.
func (w *weather) up(node string, fresh bool, now time.Duration) {
	from := now
	if fresh {
		from += w.quarantine
	}
	w.set(node, from, now)
}

// down says that a node has ended or stands still.
func (w *weather) down(node string, now time.Duration) { w.set(node, never, now) }

func (w *weather) set(node string, from, now time.Duration) {
	w.advance(now)
	w.now.node[slices.Index(w.nodes, node)] = from
	w.look(now)
}

// link says what the packets of one direction suffer from now on, by all faults
// together: delays that are harmless one by one add up.
func (w *weather) link(from, to string, l dmutextest.Link, now time.Duration) {
	i, j := slices.Index(w.nodes, from), slices.Index(w.nodes, to)
	before := w.broken[i][j] || w.broken[j][i]
	w.broken[i][j] = l.Delay+l.Jitter > w.slow || l.Cut || l.Loss > 0 || l.Flip > 0 || l.BytesPerSecond > 0
	broken := w.broken[i][j] || w.broken[j][i]
	if broken == before {
		return
	}
	w.advance(now)
	since := now
	if broken {
		since = never
	}
	w.now.pair[min(i, j)][max(i, j)] = since
	w.look(now)
}

// look notes when there is no majority now. Between two changes things only get
// better, so it is enough to look after each, and at the begin of each second.
func (w *weather) look(now time.Duration) {
	if now >= w.begun && !w.now.majority(now-w.settle) {
		w.unfair = true
	}
}

// advance ends the seconds that are over.
func (w *weather) advance(now time.Duration) {
	for {
		end := w.begun + time.Duration(len(w.fair)+1)*time.Second
		if end > now {
			return
		}
		w.fair = append(w.fair, !w.unfair)
		w.unfair = false
		w.look(end)
	}
}

// majority reports whether more than half of the nodes are whole since then, and
// connected with each other.
func (s *soundness) majority(since time.Duration) bool {
	reach := make([]uint64, len(s.node)) // of each node: those that it is connected with
	var whole uint64
	for i, from := range s.node {
		if from > since {
			continue
		}
		whole |= 1 << i
		for j := range s.node {
			if j != i && s.pair[min(i, j)][max(i, j)] <= since {
				reach[i] |= 1 << j
			}
		}
	}
	return clique(reach, whole, len(s.node)/2+1)
}

// clique reports whether size of the candidates all reach each other.
func clique(reach []uint64, candidates uint64, size int) bool {
	for size > 0 && bits.OnesCount64(candidates) >= size {
		i := bits.TrailingZeros64(candidates)
		candidates &^= 1 << i
		if clique(reach, candidates&reach[i], size-1) {
			return true
		}
	}
	return size == 0
}

// maxSeconds bounds the books: two days.
const maxSeconds = 2 * 24 * 3600

// services are the seconds, counted from the begin of the plan, in which some lock
// was held, and those in which one was acquired.
type services struct {
	begun            time.Duration
	served, acquired map[int]bool
}

func newServices(begun time.Duration) *services {
	return &services{begun: begun, served: make(map[int]bool), acquired: make(map[int]bool)}
}

// held books a hold that is over.
func (s *services) held(entered, over time.Duration) {
	first, last := s.second(entered), min(s.second(max(entered, over)), maxSeconds-1)
	if first <= last {
		s.acquired[first] = true
	}
	for second := max(0, first); second <= last; second++ {
		s.served[second] = true
	}
}

// second is -1 for what was before the plan.
func (s *services) second(at time.Duration) int {
	if at < s.begun {
		return -1
	}
	return int((at - s.begun) / time.Second)
}

// Availability says in how many of the seconds in which a lock could be acquired one was.
type Availability struct {
	Seconds  int     `json:"seconds"`  // of the plan
	Fair     int     `json:"fair"`     // in which a whole, connected majority was there all the time
	Served   int     `json:"served"`   // of these: in which a lock was held or acquired
	Acquired int     `json:"acquired"` // of these: in which one was acquired
	Ratio    float64 `json:"ratio"`    // Served of Fair; 1 when there is none
	Without  []int   `json:"without"`  // the first fair seconds without a lock
}

// availability compares the seconds.
func (s *services) availability(fair []bool, seconds int) Availability {
	const most = 50
	a := Availability{Seconds: min(seconds, maxSeconds), Ratio: 1, Without: []int{}}
	for second := range min(a.Seconds, len(fair)) {
		if !fair[second] {
			continue
		}
		a.Fair++
		switch {
		case s.served[second]:
			a.Served++
		case len(a.Without) < most:
			a.Without = append(a.Without, second)
		}
		if s.acquired[second] {
			a.Acquired++
		}
	}
	if a.Fair > 0 {
		a.Ratio = float64(a.Served) / float64(a.Fair)
	}
	return a
}
