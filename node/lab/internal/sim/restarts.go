package sim

import (
	"encoding/json"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// RestartOptions describe operators who restart nodes cleanly (R46).
type RestartOptions struct {
	Every     node.Duration // The mean time between restarts, or zero for no random ones.
	Away      node.Duration // The maximum downtime, or zero if no node stops cleanly.
	Resumable float64       // The share of Lock calls that survive a clean restart of their node.
	Many      float64       // The share of restarts that affect several nodes.
	// Mishap is the probability of each of these accidents: no checkpoint is written, the machine
	// reboots, an older version runs in between, or a caller is late or dead.
	Mishap  float64
	Orderly bool // Nodes restart one at a time without faults, so no lease may be lost.
}

// saved is what a clean stop has left on a machine.
type saved struct {
	checkpoint  []byte
	calls       []*call
	participant *participant // The incarnation that has stopped.
	stoppedAt   moment       // When that incarnation has stopped.
	skipped     bool         // A process has run since without using the checkpoint.
}

// restarter simulates clean restarts: it stops nodes, stores their checkpoints and resumes them.
type restarter struct{ *sim }

// next schedules the next restart, until the fault phase ends.
func (s *restarter) next() {
	opt := &s.opt.Restart
	if opt.Every == 0 {
		return
	}
	s.after(around(s.rand, opt.Every), func() {
		if s.quiet {
			return
		}
		group := []*process{s.injector.target()}
		if chance(s.rand, opt.Many) {
			group = s.injector.group()
		}
		for _, p := range group {
			if !s.injector.allowed() {
				continue
			}
			if !opt.Orderly || s.allBack() {
				s.restart(p, upTo(s.rand, s.longestDowntime()))
			}
		}
		s.next()
	})
}

// longestDowntime returns how long a node may stay down in a random restart. An orderly restart
// stays within the limit that docs/internals/PROTOCOL.md derives, so that every lease must survive.
func (s *restarter) longestDowntime() node.Duration {
	o := &s.opt
	if !o.Restart.Orderly {
		return o.Restart.Away
	}
	validity := o.TTL * node.Duration(million-o.Drift) / node.Duration(million+o.Drift)
	roundTrip := 2 * o.longestDelay()
	return min(o.Restart.Away, validity-o.TTL/16-2*roundTrip)
}

// allBack reports whether all nodes are past their first startup wait, and have run for a few round
// trips. Slow disks can delay the founding, and a node is starting until it has a configuration.
func (s *restarter) allBack() bool {
	return s.now > moment(3*s.opt.TTL) && !slices.ContainsFunc(s.procs, func(p *process) bool {
		return p.core == nil || p.core.Configuration() == nil || p.stopping || s.now < p.began.add(s.opt.TTL/16)
	})
}

func (s *restarter) mishap() bool { return chance(s.rand, s.opt.Restart.Mishap) }

// restart stops a process cleanly and starts it again after the given downtime. It reports whether
// a restart is in progress.
func (s *restarter) restart(p *process, away node.Duration) bool {
	skippedCheckpoint := p.saved != nil && p.saved.skipped
	if p.core == nil || p.paused || p.stopping || skippedCheckpoint {
		return p.stopping
	}
	s.trace("%s is ASKED TO STOP", p.name)
	p.stopping = true
	life := p.life
	drains := s.opt.Mutant != "NotDrained"
	if drains {
		p.hint(life, p.core.Drain)
	}
	var poll func()
	poll = func() {
		if now := p.now(); drains && !p.core.Drained(now) {
			p.collect(now)
			s.after(s.opt.TTL/128, func() { p.awake(life, poll) })
			return
		}
		s.suspend(p)
		s.after(away, func() { s.start(p) })
	}
	p.awake(life, poll)
	return true
}

// suspend stops a process and writes its checkpoint. The driver lets an outstanding write finish.
func (s *restarter) suspend(p *process) {
	s.watchClaims(p, p.now())
	p.closing = true
	checkpoint := p.core.Checkpoint(p.now())
	p.core.Suspend()
	p.takeOutput()
	if p.disk.writing != nil {
		p.finishWrite()
	}
	text, err := json.Marshal(checkpoint)
	if err != nil {
		s.fail("%s cannot write its checkpoint: %v", p.name, err)
	}
	left := &saved{participant: p.participant, checkpoint: text, stoppedAt: s.now}
	deadlines := checkpoint.Deadlines()
	for i := range p.slots {
		if c := p.slots[i].call; c != nil {
			left.calls = append(left.calls, c)
			p.participant.renew(c.held, deadlines[c.id])
		}
	}
	p.saved = left
	if p.replaced || p.disk.full || s.mishap() || !s.maySaveCheckpoint(p) {
		p.saved = nil
	}
	s.stop(p, "STOPS CLEANLY")
	if s.mishap() {
		s.trace("%s REBOOTS", p.name)
		// The clock moves forward, so its reading does not reveal the reboot.
		p.setClock(p.now().Add(upTo(s.rand, s.opt.TTL)))
	}
}

// maySaveCheckpoint reports whether the next process would have a startup wait if it ignored the
// checkpoint. A driver must not save a checkpoint otherwise (R46).
func (s *restarter) maySaveCheckpoint(p *process) bool {
	return p.core.MayCheckpoint() || s.opt.Mutant == "CheckpointWithoutWait"
}

// setClock simulates the effects of a reboot: the machine's monotonic clock restarts at the given
// reading, the applications on the machine die with their leases, the checkpoint becomes
// unusable, and the disk loses what was not synced.
func (p *process) setClock(reading node.Instant) {
	s := p.sim
	p.clock = clock{base: s.now, local: reading, ppm: p.clock.ppm}
	for _, c := range p.orphaned {
		s.exclusion.end(c)
	}
	p.promises = nil
	p.disk.unsynced = nil
	p.disk.log.cached = p.disk.log.durable
	p.orphaned = nil
	if s.opt.Mutant != "OtherClock" {
		p.saved = nil
	}
}

// outlive keeps a simulated application running after its node's process has ended. If the
// application holds a lock, it relies on the lease until the last deadline that it knows.
func (s *restarter) outlive(c *call) {
	p := c.who
	if c.holds && !c.unclaimed {
		orphaned := *c.claim
		orphaned.late = func() bool { return true }
		orphaned.counts = func() quorum.Set { return quorum.Set{} }
		s.exclusion.claims[c.claim.lock] = append(s.exclusion.claims[c.claim.lock], &orphaned)
		p.orphaned = append(p.orphaned, &orphaned)
		s.after(2*s.opt.TTL, func() { s.exclusion.end(&orphaned) })
		c.orphaned = &orphaned
	}
	c.unclaimed = true
}

// resume returns a core that has resumed from the machine's checkpoint, together with what was
// saved. Both are nil if the process must start afresh.
func (s *restarter) resume(p *process, cfg *node.Config) (*node.Core, *saved) {
	left := p.saved
	if left == nil {
		return nil, nil
	}
	if s.mishap() {
		s.trace("%s runs AN OLDER VERSION", p.name)
		left.skipped = true
		cfg.CheckpointRemains = true
		return nil, nil
	}
	if s.opt.Mutant != "CheckpointUsedTwice" || left.calls != nil {
		p.saved = nil
	}
	var checkpoint node.Checkpoint
	if err := json.Unmarshal(left.checkpoint, &checkpoint); err != nil {
		s.fail("%s cannot read its checkpoint: %v", p.name, err)
	}
	s.spec.attach(p, checkpoint.Incarnation)
	core, err := node.Resume(*cfg, &checkpoint, p.now(), p.wall())
	if err != nil {
		s.trace("%s cannot resume: %v", p.name, err)
		return nil, nil
	}
	s.trace("%s RESUMES FROM ITS CHECKPOINT", p.name)
	s.stats.Resumed++
	return core, left
}

// awaitCallers attaches the saved calls to the new process, and schedules the return of their
// callers.
func (s *restarter) awaitCallers(p *process, calls []*call) {
	life := p.life
	for _, c := range calls {
		p.slots = append(p.slots, make([]slot, max(0, c.slot+1-len(p.slots)))...)
		p.slots[c.slot].call = c
		c.life = life
		s.callers.calls[c.id] = c
		p.slots[c.slot].turn++
		p.slots[c.slot].last = s.healed
		c.warned = false
		s.served.waits(c)
		within := s.opt.TTL / 50
		if s.mishap() {
			within = s.opt.TTL
		}
		if !s.mishap() && !c.dead {
			s.after(upTo(s.rand, within), func() { p.awake(life, func() { s.claim(c) }) })
		}
		s.after(s.opt.TTL/4, func() {
			if c.unclaimed {
				p.awake(life, func() { s.callers.cancel(c) })
			}
		})
	}
}

// claim reconnects a simulated application to its restarted node, and resumes its Lock call.
func (s *restarter) claim(c *call) {
	p := c.who
	now := p.now()
	if s.callers.calls[c.id] == c && p.core.Claim(now, c.id) {
		s.traceCall(c, "is back for %s", c.lock)
		c.unclaimed = false
		if c.holds {
			s.stats.Claimed++
			s.exclusion.end(c.orphaned)
			s.exclusion.claims[c.claim.lock] = append(s.exclusion.claims[c.claim.lock], c.claim)
			p.claims = append(p.claims, c.claim)
			c.asked = 0
			s.callers.scheduleUnlock(c)
		}
	}
	p.collect(now)
}
