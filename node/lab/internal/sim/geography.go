package sim

import (
	"math/rand/v2"

	"github.com/treequorum/dmutex/node"
)

// GeographyOptions spread the machines over sites with unequal delays. Requesters then bypass
// members that are up, and use different quorums (R64). The zero value has one site.
type GeographyOptions struct {
	Sites    int
	Distance node.Duration // The maximum one-way delay that is added between two sites.
	// Irregular makes the delays independent of each other, so they are asymmetric and violate the
	// triangle inequality. Otherwise the sites lie on a line.
	Irregular bool
	MoveEvery node.Duration // The mean time until the delays of a site change, or zero for never.
}

func drawGeography(r *rand.Rand, ttl node.Duration) GeographyOptions {
	return GeographyOptions{
		Sites:     pick(r, 2, 3, 5, 9),
		Distance:  ttl / pick[node.Duration](r, 100, 40, 20),
		Irregular: chance(r, 0.5),
		MoveEvery: ttl * pick[node.Duration](r, 0, 0, 1, 4),
	}
}

// longestDelay returns the longest time that a message takes without faults.
func (o *Options) longestDelay() node.Duration {
	return o.Net.Delay + o.Net.Jitter + o.Geography.Distance
}

// geography holds the delays between the sites.
type geography struct {
	opt       GeographyOptions
	rand      *rand.Rand
	siteOf    []int // The site of each machine.
	positions []node.Duration
	delays    [][]node.Duration // The added delay, by the sites of the sender and the receiver.
}

func newGeography(o Options) *geography {
	sites := max(1, o.Geography.Sites)
	g := &geography{opt: o.Geography, rand: newStream(o.Seed, 15), positions: make([]node.Duration, sites)}
	for range sites {
		g.delays = append(g.delays, make([]node.Duration, sites))
	}
	for site := range sites {
		g.move(site)
	}
	return g
}

// grow places one more machine.
func (g *geography) grow() { g.siteOf = append(g.siteOf, g.rand.IntN(len(g.delays))) }

// move draws new delays between a site and all others.
func (g *geography) move(site int) {
	g.positions[site] = upTo(g.rand, g.opt.Distance)
	for other, position := range g.positions {
		there := max(position-g.positions[site], g.positions[site]-position)
		back := there
		if g.opt.Irregular && other != site {
			there = upTo(g.rand, g.opt.Distance)
			back = upTo(g.rand, g.opt.Distance)
		}
		g.delays[site][other] = there
		g.delays[other][site] = back
	}
}

// delay returns the one-way delay between two machines, without jitter and faults.
func (s *sim) delay(from, to *process) node.Duration {
	g := s.geography
	return s.net.opt.Delay + g.delays[g.siteOf[from.index]][g.siteOf[to.index]]
}

// nextMove schedules the next change of the delays. The changes end with the faults.
func (s *sim) nextMove() {
	g := s.geography
	if g.opt.MoveEvery == 0 {
		return
	}
	s.after(around(g.rand, g.opt.MoveEvery), func() {
		if !s.quiet {
			site := g.rand.IntN(len(g.delays))
			g.move(site)
			s.trace("THE DELAYS OF SITE %d CHANGE", site)
			s.nextMove()
		}
	})
}
