package sim

import (
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// FaultKind is a kind of fault.
type FaultKind uint8

// The kinds of faults.
const (
	FaultCrash     FaultKind = iota + 1 // one process ends and starts again with nothing in memory
	FaultCrashMany                      // several at once
	FaultReboot                         // the same, the clock begins anew, and the wall clock shows another time
	FaultShutdown                       // one says goodbye, or keeps its locks, and starts again
	FaultPause                          // one stands still
	FaultPauseMany                      // several do
	FaultCutOneWay                      // messages of one do not get to another
	FaultCutTwoWay                      // two do not hear each other
	FaultIsolate                        // one hears nobody and is not heard
	FaultDeaf                           // one is heard and hears nobody
	FaultDumb                           // one hears all and is not heard
	FaultSplit                          // two groups do not hear each other
	FaultBridge                         // the same, but for one that hears and is heard by both
	FaultPath                           // a path of a tree, which is a quorum, and the rest do not hear each other
	FaultSlow                           // one is slow to send and to receive
	FaultStorm                          // many messages are lost, doubled, late
	FaultRate                           // a clock runs at another rate
	FaultWall                           // a wall clock jumps
	FaultHint                           // gossip or transport say what is not so
	FaultSwizzle                        // the links of one are cut one by one, and come back in another order
	FaultSecond                         // a second process starts under the name of one that runs (see pair)
	FaultStall                          // streams of one stand still, and bring all at once, as TCP does after a cut
	FaultForget                         // a firewall forgets the connections of one; new ones come after T/4
	FaultLoop                           // one starts and crashes again and again
	endOfFaultKinds
)

// String names the kind.
func (k FaultKind) String() string {
	return [endOfFaultKinds]string{
		FaultCrash: "crash", FaultCrashMany: "crash-many", FaultReboot: "reboot",
		FaultShutdown: "shutdown", FaultPause: "pause", FaultPauseMany: "pause-many",
		FaultCutOneWay: "cut-one-way", FaultCutTwoWay: "cut-two-way", FaultIsolate: "isolate",
		FaultDeaf: "deaf", FaultDumb: "dumb", FaultSplit: "split", FaultBridge: "bridge",
		FaultPath: "path", FaultSlow: "slow", FaultStorm: "storm", FaultRate: "rate",
		FaultWall: "wall", FaultHint: "hint", FaultSwizzle: "swizzle", FaultSecond: "second",
		FaultStall: "stall", FaultForget: "forget", FaultLoop: "loop",
	}[k]
}

// faults injects faults, more often into the nodes that matter at the time.
type faults struct{ *sim }

// next has the next fault come after a while, and so on until the first
// phase is over.
func (s *faults) next() {
	f := &s.opt.Faults
	if f.Every == 0 || len(f.Kinds) == 0 {
		return
	}
	s.after(around(s.rand, f.Every), func() {
		if s.calm {
			return
		}
		kind := f.Kinds[s.rand.IntN(len(f.Kinds))]
		s.stats.Faults[kind]++
		s.inject(kind)
		s.next()
	})
}

func (s *faults) inject(kind FaultKind) {
	switch kind {
	case FaultCrash:
		s.crash(s.target())
	case FaultCrashMany:
		for _, p := range s.group() {
			s.crash(p)
		}
	case FaultReboot:
		s.reboot(s.target())
	case FaultShutdown:
		s.shutdown(s.target())
	case FaultPause:
		s.pause(s.target(), s.pauseTime())
	case FaultPauseMany:
		for _, p := range s.group() {
			s.pause(p, s.pauseTime())
		}
	case FaultSlow:
		s.slow(s.target())
	case FaultStorm:
		s.storm()
	case FaultRate:
		s.changeRate(s.target())
	case FaultWall:
		s.jump(s.target())
	case FaultHint:
		s.mislead(s.target())
	case FaultSwizzle:
		s.swizzle(s.target())
	case FaultSecond:
		s.second(s.target())
	case FaultLoop:
		s.loop(s.target())
	case FaultStall:
		s.stall(s.target())
	case FaultCutOneWay, FaultCutTwoWay, FaultIsolate, FaultForget, FaultDeaf, FaultDumb, FaultSplit, FaultBridge, FaultPath:
		s.injectCut(kind)
	case endOfFaultKinds:
	}
}

func (s *faults) injectCut(kind FaultKind) {
	a, b := s.target(), s.aMember()
	switch kind {
	case FaultCutOneWay:
		s.cut(func(from, to *process) bool { return from == a && to == b })
	case FaultCutTwoWay:
		s.cut(func(from, to *process) bool { return from == a && to == b || from == b && to == a })
	case FaultIsolate:
		s.cut(func(from, to *process) bool { return from == a || to == a })
	case FaultForget:
		s.cutFor(s.opt.TTL/4, func(from, to *process) bool { return from == a || to == a })
	case FaultDeaf:
		s.cut(func(_, to *process) bool { return to == a })
	case FaultDumb:
		s.cut(func(from, _ *process) bool { return from == a })
	default:
		side := make([]bool, len(s.procs))
		group, d := s.group(), s.lasts()
		if kind == FaultPath {
			group = s.path()
			s.after(d, func() {
				if chance(s.rand, 0.5) { // forgets whom it voted for
					s.restart(s.aMember())
				}
			})
		}
		for _, p := range group {
			side[p.index] = true
		}
		s.cutFor(d, func(from, to *process) bool {
			bridge := kind == FaultBridge && (from == b || to == b)
			return side[from.index] != side[to.index] && !bridge
		})
	}
}

// swizzle cuts the links of a node to all others, each at its own moment, and brings
// them back in an order of its own.
func (s *faults) swizzle(a *process) {
	spread := 1 + s.lasts()
	for _, b := range s.procs {
		if a == b {
			continue
		}
		from, to := upTo(s.rand, spread), spread+upTo(s.rand, spread)
		s.after(from, func() {
			if !s.calm {
				s.cutFor(to-from, func(x, y *process) bool { return x == a && y == b || x == b && y == a })
			}
		})
	}
}

// cut cuts all ways that blocked names, for a while.
func (s *faults) cut(blocked func(from, to *process) bool) { s.cutFor(s.lasts(), blocked) }

func (s *faults) cutFor(d node.Duration, blocked func(from, to *process) bool) {
	var ways [][2]int
	for _, from := range s.procs {
		for _, to := range s.procs {
			if from != to && blocked(from, to) {
				ways = append(ways, [2]int{from.index, to.index})
				s.net.cuts[from.index][to.index]++
			}
		}
	}
	s.trace("CUT of %s", s.showWays(ways))
	s.after(d, func() {
		if s.calm {
			return // all cuts are gone
		}
		s.trace("cut of %s ends", s.showWays(ways))
		for _, w := range ways {
			s.net.cuts[w[0]][w[1]]--
		}
	})
}

// stall keeps all that is sent from and to a node, up to T/2: then connections are given up.
func (s *faults) stall(a *process) {
	until := s.now.add(upTo(s.rand, s.opt.TTL/2))
	s.trace("%s is STALLED for %s", a.name, seconds(until.sub(s.now)))
	for _, b := range s.procs {
		s.net.stalled[a.index][b.index], s.net.stalled[b.index][a.index] = until, until
	}
}

func (s *faults) lasts() node.Duration { return around(s.rand, s.opt.Faults.Lasts) }

// pauseTime is a tenth of T to 20 T.
func (s *faults) pauseTime() node.Duration {
	ttl := s.opt.TTL
	return pick(s.rand, ttl/10, ttl/4, ttl/2, ttl, ttl+ttl/8, 2*ttl, 4*ttl, 20*ttl) + upTo(s.rand, ttl/4)
}

// crash ends a process; it starts again, at once or later.
func (s *faults) crash(p *process) {
	if p.core == nil {
		return
	}
	s.stop(p, "CRASHES")
	d := node.Duration(0)
	if chance(s.rand, 0.7) {
		d = s.lasts()
	}
	s.after(d, func() { s.start(p) })
}

// loop has a process crash as often as a supervisor starts it, each time after up to T/4.
func (s *faults) loop(p *process) {
	d := node.Duration(0)
	for range 2 + s.rand.IntN(10) {
		d += upTo(s.rand, s.opt.TTL/4)
		s.after(d, func() { s.restart(p) })
	}
}

// restart has a process lose its memory, and start again at once.
func (s *faults) restart(p *process) {
	if !s.calm {
		s.stop(p, "CRASHES")
		s.start(p)
	}
}

func (s *faults) reboot(p *process) {
	if p.core == nil {
		return
	}
	s.stop(p, "REBOOTS")
	p.setClock(node.Instant(1 + upTo(s.rand, s.opt.TTL)))
	if s.opt.Faults.Walls {
		p.wallOff = s.wallOffset()
	}
	s.after(s.lasts(), func() { s.start(p) })
}

// shutdown is a clean end.
func (s *faults) shutdown(p *process) {
	if p.core == nil || p.paused {
		return
	}
	now := p.now()
	s.trace("%s SHUTS DOWN", p.name)
	if alone := s.opt.Members+s.opt.Clients == 1; chance(s.rand, 0.3) && !alone { // nobody would remember
		s.keepAll(p, now)
	}
	p.sayGoodbye()
	s.stop(p, "ends")
	s.after(s.lasts(), func() { s.start(p) })
}

// keepAll has a node that shuts down keep what it holds: nobody else gets that before the
// deadline that it knew last.
func (s *faults) keepAll(p *process, now node.Instant) {
	core, clock := p.core.Clone(mutant.Key{}), p.clock // which grants would still count, had it gone on
	for _, c := range p.claims {
		p.core.Detach(now, c.call, now, now.Add(s.opt.TTL))
		kept := *c
		kept.clock, kept.late = &clock, func() bool { return true }
		kept.counts = func() quorum.Set {
			members, _ := core.ValidGrants(mutant.Key{}, clock.read(s.now), kept.lock)
			return members
		}
		s.exclusion.claims[c.lock] = append(s.exclusion.claims[c.lock], &kept)
		s.after(2*s.opt.TTL, func() { s.exclusion.end(&kept) })
	}
}

func (s *faults) slow(p *process) {
	d := upTo(s.rand, s.opt.TTL/2)
	s.trace("%s is SLOW by %s", p.name, seconds(d))
	s.net.slow[p.index] = d
	s.after(s.lasts(), func() { s.net.slow[p.index] = 0 })
}

func (s *faults) storm() {
	s.trace("STORM")
	s.net.opt.Loss = max(s.net.opt.Loss, pick(s.rand, 0, 0.2, 0.5))
	s.net.opt.Duplicate = max(s.net.opt.Duplicate, pick(s.rand, 0, 0.2))
	s.net.opt.Late, s.net.opt.MostLate = 0.3, upTo(s.rand, 2*s.opt.TTL)
	s.after(s.lasts(), func() {
		if !s.calm {
			s.net.opt = s.opt.Net
		}
	})
}

// changeRate lets a clock run at another rate within the bound.
func (s *faults) changeRate(p *process) {
	p.clock.setRate(s.now, s.rate())
	s.trace("%s clock runs at %+d ppm", p.name, p.clock.ppm)
	if p.core != nil && !p.paused {
		p.schedule(p.touched)
	}
}

// rate draws a rate of a clock.
func (s *faults) rate() int64 {
	d := s.opt.Drift
	if s.opt.Faults.Extreme {
		return pick(s.rand, -d, d)
	}
	return s.rand.Int64N(2*d+1) - d
}

func (s *faults) jump(p *process) {
	if s.opt.Faults.Walls {
		was := p.wallOff
		p.wallOff = s.wallOffset()
		s.trace("%s wall clock jumps to %s", p.name, seconds(p.wallOff))
		s.breakClock(p, p.wallOff-was)
	}
}

// breakClock has the driver go by the wall clock, which is the fault of a driver and not
// of the core: that one gets whatever time it is told.
func (s *faults) breakClock(p *process, jump node.Duration) {
	if !s.opt.Mutants.Has(mutant.WallClock) {
		return
	}
	p.clock.jump(s.now, jump)
	p.touched = p.now()
	if p.core != nil && !p.paused {
		p.schedule(p.touched)
	}
}

// wallOffset is up to fifty years, or a little more than nothing.
func (s *faults) wallOffset() node.Duration {
	most := pick(s.rand, s.opt.TTL, 3600*node.Second, 50*365*86_400*node.Second)
	return upTo(s.rand, 2*most) - most
}

// mislead gives a process a hint that may be wrong, or a message from an impostor.
func (s *faults) mislead(p *process) {
	hints := []node.HintKind{node.HintDead, node.HintRefused, node.HintDisconnected}
	about, choice := s.aMember(), s.rand.IntN(len(hints)+1)
	s.trace("%s is told about %s: %d", p.name, about.name, choice)
	p.hint(p.life, func(now node.Instant) {
		if choice < len(hints) {
			p.core.Hint(now, node.Hint{Kind: hints[choice], Peer: about.name})
		} else if about != p {
			// Somebody started a process under that name with other settings.
			p.core.Step(now, node.Message{
				Type: node.MsgKeepAlive, From: about.name, To: p.name, FromIncarnation: node.Incarnation{Start: 1}, Sent: 1,
			})
		}
	})
}
