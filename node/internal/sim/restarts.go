package sim

import (
	"encoding/json"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// RestartOptions describe operators who restart nodes cleanly (R46).
type RestartOptions struct {
	Every   node.Duration // mean time between two restarts; 0: none but those that bring a list
	Away    node.Duration // longest time from a stop to the start; 0: no node stops cleanly
	LivesOn float64       // share of callers that outlive their node's process
	Many    float64       // share of restarts that take several nodes at once
	Mishap  float64       // chance of each of: no Memory is written, a reboot, an older version runs, a caller is late or dead
	Orderly bool          // one node after the other, and no faults, so that no lock may be lost
}

// saved is what a clean stop has left on a machine.
type saved struct {
	memory  []byte
	calls   []*call
	skipped bool // a process has run since that did not know of it
}

// restarter plays the operators, and the driver's part in a clean restart.
type restarter struct{ *sim }

// next has the next restart come after a while, and so on until the first phase is over.
func (s *restarter) next() {
	opt := &s.opt.Restart
	if opt.Every == 0 {
		return
	}
	s.after(around(s.rand, opt.Every), func() {
		if s.calm {
			return
		}
		group := []*process{s.faults.target()}
		if chance(s.rand, opt.Many) {
			group = s.faults.group()
		}
		for _, p := range group {
			if !opt.Orderly || s.allBack() {
				s.restart(p, upTo(s.rand, opt.Away))
			}
		}
		s.next()
	})
}

// allBack reports whether all nodes are past their first quarantine, and have run for a few round trips.
func (s *restarter) allBack() bool {
	return s.now > moment(3*s.opt.TTL) && !slices.ContainsFunc(s.procs, func(p *process) bool {
		return p.core == nil || p.stopping || s.now < p.began.add(s.opt.TTL/16)
	})
}

func (s *restarter) mishap() bool { return chance(s.rand, s.opt.Restart.Mishap) }

// restart stops a process cleanly, and starts it so much later. It reports whether that is under way.
func (s *restarter) restart(p *process, away node.Duration) bool {
	if p.core == nil || p.paused || p.stopping || p.saved != nil && p.saved.skipped {
		return p.stopping
	}
	s.trace("%s is TOLD TO STOP", p.name)
	p.stopping = true
	life, braces := p.life, !s.opt.Mutants.Has(mutant.NotDrained)
	if braces {
		p.hint(life, p.core.Drain)
	}
	var look func()
	look = func() {
		if now := p.now(); braces && !p.core.Drained(now) {
			p.collect(now)
			s.after(s.opt.TTL/128, func() { p.awake(life, look) })
			return
		}
		s.suspend(p)
		s.after(away, func() { s.start(p) })
	}
	p.awake(life, look)
	return true
}

// suspend ends a process, which leaves its Memory.
func (s *restarter) suspend(p *process) {
	s.watchClaims(p, p.now())
	memory := p.core.Suspend(p.now())
	p.takeOutput()
	text, err := json.Marshal(memory)
	if err != nil {
		s.fail("%s cannot write its memory: %v", p.name, err)
	}
	left := &saved{memory: text}
	for i := range p.slots {
		if c := p.slots[i].call; c != nil {
			left.calls = append(left.calls, c)
		}
	}
	if p.saved = left; p.replaced || s.mishap() {
		p.saved = nil
	}
	s.stop(p, "STOPS CLEANLY")
	if s.mishap() {
		s.trace("%s REBOOTS", p.name)
		p.setClock(p.now().Add(upTo(s.rand, s.opt.TTL))) // nothing in the reading says so
	}
}

// setClock gives a machine the clock of a new boot. No caller lives through that.
func (p *process) setClock(reading node.Instant) {
	s := p.sim
	p.clock = clock{base: s.now, local: reading, ppm: p.clock.ppm}
	for _, c := range p.untold {
		s.exclusion.end(c)
	}
	p.promises = nil
	if p.untold = nil; !s.opt.Mutants.Has(mutant.OtherClock) {
		p.saved = nil
	}
}

// outlive has a caller go on by the deadline that it knows, without its process.
func (s *restarter) outlive(c *call) {
	p := c.who
	if c.holds && !c.absent {
		untold := *c.claim
		untold.late, untold.counts = func() bool { return true }, func() quorum.Set { return quorum.Set{} }
		s.exclusion.claims[c.lock], p.untold = append(s.exclusion.claims[c.lock], &untold), append(p.untold, &untold)
		s.after(2*s.opt.TTL, func() { s.exclusion.end(&untold) })
		c.untold = &untold
	}
	c.absent = true
}

// resume returns a core that goes on from what its machine has saved, and that; nil: it starts afresh.
func (s *restarter) resume(p *process, cfg *node.Config) (*node.Node, *saved) {
	left := p.saved
	if left == nil {
		return nil, nil
	}
	if s.mishap() {
		s.trace("%s runs AN OLDER VERSION", p.name)
		left.skipped = true
		return nil, nil
	}
	if !s.opt.Mutants.Has(mutant.CheckpointUsedTwice) || left.calls != nil {
		p.saved = nil
	}
	var memory node.Checkpoint
	if err := json.Unmarshal(left.memory, &memory); err != nil {
		s.fail("%s cannot read its memory: %v", p.name, err)
	}
	core, err := node.Resume(*cfg, &memory, p.now(), p.wall())
	if err != nil {
		s.trace("%s cannot go on: %v", p.name, err)
		return nil, nil
	}
	s.trace("%s GOES ON", p.name)
	s.stats.Resumed++
	return core, left
}

// awaitCallers gives a process the calls of the former one, and has their callers come back.
func (s *restarter) awaitCallers(p *process, calls []*call) {
	life := p.life
	for _, c := range calls {
		p.slots = append(p.slots, make([]slot, max(0, c.slot+1-len(p.slots)))...)
		p.slots[c.slot].call, c.life, s.callers.calls[c.id] = c, life, c
		p.slots[c.slot].turn++
		p.slots[c.slot].last = s.healed
		s.served.waits(c)
		within := s.opt.TTL / 50
		if s.mishap() {
			within = s.opt.TTL
		}
		if !s.mishap() {
			s.after(upTo(s.rand, within), func() { p.awake(life, func() { s.claim(c) }) })
		}
		s.after(s.opt.TTL/4, func() {
			if c.absent {
				p.awake(life, func() { s.callers.giveUp(c) })
			}
		})
	}
}

// claim is a caller that comes back.
func (s *restarter) claim(c *call) {
	p, now := c.who, c.who.now()
	if s.callers.calls[c.id] == c && p.core.Claim(now, c.id) {
		s.traceCall(c, "is back for %s", c.lock)
		if c.absent = false; c.holds {
			s.stats.Claimed++
			s.exclusion.end(c.untold)
			s.exclusion.claims[c.lock], p.claims = append(s.exclusion.claims[c.lock], c.claim), append(p.claims, c.claim)
			c.asked = 0
			s.callers.keep(c)
		}
	}
	p.collect(now)
}
