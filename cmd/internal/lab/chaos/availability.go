package chaos

import (
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// never is the time since which an impaired node or link counts as healthy. It is later than any
// real time.
const never = time.Duration(math.MaxInt64)

// connectivity tracks which seconds of a run are quorate. A second is quorate if, at every moment
// of it, a majority of the nodes is running, past its startup wait, and fully connected.
//
// The answer is derived from the injected faults alone, never from what the nodes report. A
// connectivity is not safe for concurrent use.
type connectivity struct {
	nodes       []string
	settle      time.Duration // How long a node or link must have been healthy to count.
	startupWait time.Duration
	slow        time.Duration // A link with a longer delay counts as broken.
	start       time.Duration

	now        health
	lostQuorum bool     // Whether the majority was missing during the current second.
	broken     [][]bool // Whether traffic from node i to node j is impaired, at [i][j].
	quorate    []bool   // For each finished second, whether a healthy, connected majority existed throughout.
}

// health records since when each node and each pair of nodes has been healthy.
type health struct {
	node []time.Duration
	pair [][]time.Duration // The entry for nodes i and j is at [min(i, j)][max(i, j)].
}

func newHealth(n int, since time.Duration) health {
	s := health{node: slices.Repeat([]time.Duration{since}, n)}
	for range n {
		s.pair = append(s.pair, slices.Clone(s.node))
	}
	return s
}

// newConnectivity starts tracking at now, with all nodes healthy.
func newConnectivity(nodes []string, ttl, settle, now time.Duration) *connectivity {
	c := &connectivity{
		nodes:       nodes,
		settle:      settle,
		start:       now,
		slow:        ttl / 20,
		startupWait: ttl + ttl/10,
		now:         newHealth(len(nodes), now-settle),
	}
	for range nodes {
		c.broken = append(c.broken, make([]bool, len(nodes)))
	}
	return c
}

// upCause says why a node is running again.
type upCause int

const (
	afterPause upCause = iota
	afterStart
)

// up records that a node is running. A node that has just started counts as healthy only after the
// startup wait, in which it grants no new lock.
func (c *connectivity) up(node string, how upCause, now time.Duration) {
	from := now
	if how == afterStart {
		from += c.startupWait
	}
	c.set(node, from, now)
}

// down records that a node is stopped or paused.
func (c *connectivity) down(node string, now time.Duration) { c.set(node, never, now) }

func (c *connectivity) set(node string, from, now time.Duration) {
	c.advance(now)
	c.now.node[slices.Index(c.nodes, node)] = from
	c.check(now)
}

// link records the combined effect of all faults on the traffic from one node to another. It needs
// the combined effect because delays that are harmless separately can add up.
func (c *connectivity) link(from, to string, l lab.Link, now time.Duration) {
	i := slices.Index(c.nodes, from)
	j := slices.Index(c.nodes, to)
	before := c.broken[i][j] || c.broken[j][i]
	c.broken[i][j] = l.Delay+l.Jitter > c.slow || l.Cut || l.Loss > 0 || l.Flip > 0 || l.BytesPerSecond > 0
	broken := c.broken[i][j] || c.broken[j][i]
	if broken == before {
		return
	}
	c.advance(now)
	since := now
	if broken {
		since = never
	}
	c.now.pair[min(i, j)][max(i, j)] = since
	c.check(now)
}

// check records whether a healthy, connected majority is missing now. Health only improves between
// two changes, so it is enough to check after each change and at the start of each second.
func (c *connectivity) check(now time.Duration) {
	if now >= c.start && !c.now.majority(now-c.settle) {
		c.lostQuorum = true
	}
}

// advance records, for each second that has ended by now, whether it had a healthy, connected
// majority.
func (c *connectivity) advance(now time.Duration) {
	for {
		end := c.start + time.Duration(len(c.quorate)+1)*time.Second
		if end > now {
			return
		}
		c.quorate = append(c.quorate, !c.lostQuorum)
		c.lostQuorum = false
		c.check(end)
	}
}

// majority reports whether more than half of the nodes have been healthy and connected to each
// other since the given time.
func (s *health) majority(since time.Duration) bool {
	reach := make([]uint64, len(s.node)) // For each node, the set of nodes that it is connected to.
	var healthy uint64
	for i, from := range s.node {
		if from > since {
			continue
		}
		healthy |= 1 << i
		for j := range s.node {
			if j != i && s.pair[min(i, j)][max(i, j)] <= since {
				reach[i] |= 1 << j
			}
		}
	}
	return clique(reach, healthy, len(s.node)/2+1)
}

// clique reports whether the candidates include size nodes that can all reach each other.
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

// maxSeconds limits the record of a run to two days.
const maxSeconds = 2 * 24 * 3600

// service records the seconds in which a lock was held, and the seconds in which a lock was
// acquired. Seconds are counted from the start of the plan.
type service struct {
	start            time.Duration
	served, acquired map[int]bool
}

func newService(start time.Duration) *service {
	return &service{start: start, served: make(map[int]bool), acquired: make(map[int]bool)}
}

// record adds a lease that has ended.
func (s *service) record(entered, over time.Duration) {
	first := s.second(entered)
	last := min(s.second(max(entered, over)), maxSeconds-1)
	if first <= last {
		s.acquired[first] = true
	}
	for second := max(0, first); second <= last; second++ {
		s.served[second] = true
	}
}

// second returns the number of the second that contains at, or -1 before the start of the plan.
func (s *service) second(at time.Duration) int {
	if at < s.start {
		return -1
	}
	return int((at - s.start) / time.Second)
}

// Availability compares the seconds in which locks should have been available with the seconds in
// which they were.
type Availability struct {
	Seconds  int     `json:"seconds"`  // The length of the plan.
	Quorate  int     `json:"quorate"`  // The seconds with a healthy, connected majority throughout.
	Served   int     `json:"served"`   // Of the seconds in Quorate, those in which a lock was held.
	Acquired int     `json:"acquired"` // Of the seconds in Quorate, those in which a lock was acquired.
	Ratio    float64 `json:"ratio"`    // Served divided by Quorate, or 1 if Quorate is zero.
	// The first seconds in which a healthy majority existed but no lock was held.
	Without []int `json:"without"`
}

// MinRatio is the fraction of the seconds with a healthy, connected majority in which some lock
// must have been held for a run to pass.
const MinRatio = 0.9

// checkAvailability fails the report if locks were unavailable although a quorum was connected.
func (r *run) checkAvailability(report *Report) {
	c := r.injector.connectivity
	c.advance(r.start + r.For)
	a := r.service.availability(c.quorate, int(r.For/time.Second))
	report.Availability = a
	if a.Ratio < MinRatio {
		report.fail("a lock was held in only %d of the %d seconds with a connected majority, want %.0f %%",
			a.Served, a.Quorate, 100*MinRatio)
	}
}

// availability compares the seconds in which a lock was held or acquired with those that had a
// healthy, connected majority.
func (s *service) availability(quorate []bool, seconds int) Availability {
	const most = 50
	a := Availability{Seconds: min(seconds, maxSeconds), Ratio: 1, Without: []int{}}
	for second := range min(a.Seconds, len(quorate)) {
		if !quorate[second] {
			continue
		}
		a.Quorate++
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
	if a.Quorate > 0 {
		a.Ratio = float64(a.Served) / float64(a.Quorate)
	}
	return a
}
