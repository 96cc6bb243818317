package sim

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/node"
)

// A scenario shows one feature, but bugs tend to hide where two features meet. This file combines
// every scenario with restarts, by inserting one restart into each replay.

// Insertion is a restart that is added to a scenario.
type Insertion struct {
	Node     string
	Step     uint64 // The step of the simulator after which the node stops. The first step is 1.
	Crash    bool   // The process is killed instead of being stopped cleanly.
	Downtime node.Duration
}

// String formats the insertion as flags of the command "dmutexlab sim scenario".
func (in Insertion) String() string {
	flag := "restart"
	if in.Crash {
		flag = "crash"
	}
	return fmt.Sprintf("--%s %s@%d --downtime %v", flag, in.Node, in.Step, time.Duration(in.Downtime))
}

// With returns the options of a scenario with an inserted restart. All callers outlive their node's
// process. They reconnect after a clean restart, and they rely on their deadlines after a crash.
func (o Options) With(in Insertion) Options {
	o.insertion = in
	o.Restart.Resumable = 1
	return o
}

// inserted reports whether the inserted restart has begun.
func (s *sim) inserted() bool { return s.insertedAt != never }

// finishScenario ends a scenario. A restart that was inserted near the end gets two more lease
// TTLs, which cover the downtime and the startup wait. The faults then end, and the first list is
// restored if the members may have changed. The restarted node must then be able to acquire the
// lock.
func (s *script) finishScenario() {
	if !s.inserted() {
		s.finished = true
		return
	}
	s.after(max(0, s.insertedAt.add(2*s.opt.TTL).sub(s.now)), func() {
		s.trace("ALL FAULTS END")
		s.quiet = true
		s.quietAt = s.now
		s.injector.clear()
		for _, p := range s.procs {
			p.down = false
			s.start(p)
		}
		if s.repair.needed() {
			s.repair.begin(s.makeLastCall)
		} else {
			s.makeLastCall()
		}
	})
}

func (s *script) makeLastCall() {
	s.served.since = s.now
	s.callers.takeOnce(s.byName[s.opt.insertion.Node].running(), s.lockNames[0])
	s.awaitLastCalls()
}

// awaitLastCalls makes the holders of a script unlock, and ends the run when all calls have been
// served.
func (s *script) awaitLastCalls() {
	for _, p := range s.procs {
		for i := range p.slots {
			if c := p.slots[i].call; c != nil {
				s.callers.unlock(c)
			}
		}
	}
	s.report(s.served.check(s.now))
	s.finished = s.served.over()
	s.after(s.opt.TTL/64, s.awaitLastCalls)
}

// insertRestart begins the inserted restart if the current step is the one that it follows.
func (s *restarter) insertRestart() {
	in := &s.opt.insertion
	if in.Step != s.stats.Events {
		return
	}
	p := s.byName[in.Node]
	s.insertedAt = s.now
	if !in.Crash {
		s.restart(p, in.Downtime)
		return
	}
	s.stop(p, "CRASHES")
	s.after(in.Downtime, func() { s.start(p) })
}

// insertions returns the restarts with which a scenario is replayed: a clean restart and a crash,
// each with two downtimes, at each running node after each step in which a core had an input.
//
// Many steps happen at the same instant. A message takes time, so a restart neither affects nor
// depends on a simultaneous step of another node. Of a series of such steps, only the first one is
// followed by a restart of the node. The others would give the same run, except for the order in
// which simultaneous messages arrive.
//
// The scenarios about membership and values are too long for that. Their restarts follow only the
// steps of the script in which a write of the state or of the log begins or ends.
//
// The result is nil if the specification does not cover the scenario, because the lease TTL
// changes, or because of a recovery or a second founding. It is also nil for a scenario with
// several locks, which has too many writes.
func (sc *Scenario) insertions() []Insertion {
	if sc.locks > 1 {
		return nil
	}
	var all []Insertion
	s := newSim(sc.Options(false).With(Insertion{}), 0)
	s.perform(sc)
	covered := make(map[*process]bool) // The nodes whose restart would repeat the previous one.
	for !s.finished {
		e, _ := s.events.take()
		if e.at != s.now || e.kind == eventDo { // The time has advanced, or the script may have acted.
			clear(covered)
		}
		s.active = nil
		before := s.restarter.writeEvents()
		s.handle(&e)
		if s.stats.Excused[excuseNewSettings] > 0 {
			return nil
		}
		if s.active == nil {
			continue
		}
		writeInScript := s.now >= moment(ScenarioStart) && s.restarter.writeEvents() != before
		if sc.membership && !writeInScript {
			continue
		}
		covered[s.active] = false
		for _, p := range s.procs {
			if p.core != nil && p.index == p.place && !covered[p] {
				all = append(all, s.restarter.insertionsAt(p)...)
				covered[p] = true
			}
		}
	}
	return all
}

// writeEvents returns how often a write has begun or ended.
func (s *restarter) writeEvents() uint64 {
	n := 2 * (s.stats.Writes + s.stats.Appends)
	for _, p := range s.procs {
		if p.disk.writing != nil {
			n--
		}
		if p.disk.log.writing != nil {
			n--
		}
	}
	return n
}

// insertionsAt returns the restarts of one node after the current step. Without downtime, the new
// process receives the messages that were sent to the old one. With half a lease TTL of downtime,
// those messages are lost and votes expire, but grants and the checkpoint are still valid.
func (s *restarter) insertionsAt(p *process) []Insertion {
	var all []Insertion
	for _, downtime := range []node.Duration{0, s.opt.TTL / 2} {
		all = append(all, Insertion{p.name, s.stats.Events, true, downtime})
		if !p.stopping {
			all = append(all, Insertion{p.name, s.stats.Events, false, downtime})
		}
	}
	return all
}
