package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
)

// FaultKind is a kind of fault.
type FaultKind uint8

// The kinds of faults.
const (
	FaultCrash     FaultKind = iota + 1 // One process crashes and restarts without a checkpoint.
	FaultCrashMany                      // Several processes crash at once.
	FaultReboot                         // One machine reboots, which resets both of its clocks.
	// One process shuts down, possibly without releasing its leases.
	FaultShutdown
	FaultPause     // One process is paused.
	FaultPauseMany // Several processes are paused.
	FaultCutOneWay // One link fails in one direction.
	FaultCutTwoWay // One link fails in both directions.
	FaultIsolate   // One process can neither send nor receive.
	FaultDeaf      // One process can send but not receive.
	FaultMute      // One process can receive but not send.
	FaultSplit     // The cluster is partitioned into two groups.
	FaultBridge    // Two groups are partitioned, but one process reaches both.
	FaultPath      // A path of the tree is partitioned from the rest.
	FaultSlow      // The links of one process become slow, gradually or at once.
	FaultStorm     // Many messages are lost, duplicated or late.
	FaultRate      // A clock changes its rate.
	FaultWall      // A wall clock jumps.
	FaultHint      // A process is wrongly informed that a peer is down.
	FaultSwizzle   // The links of one process fail and recover one by one.
	FaultDuplicate // A second process starts under a name in use (see pair).
	FaultStall     // Links hold messages back and deliver them in a burst.
	FaultForget    // A firewall drops the connections of one process.
	FaultLoop      // One process is in a crash loop.
	FaultFullDisk  // Every write of one host fails.
	endOfFaultKinds
)

// String returns the name of the kind.
func (k FaultKind) String() string {
	return [endOfFaultKinds]string{
		FaultCrash:     "crash",
		FaultCrashMany: "crash-many",
		FaultReboot:    "reboot",
		FaultShutdown:  "shutdown",
		FaultPause:     "pause",
		FaultPauseMany: "pause-many",
		FaultCutOneWay: "cut-one-way",
		FaultCutTwoWay: "cut-two-way",
		FaultIsolate:   "isolate",
		FaultDeaf:      "deaf",
		FaultMute:      "mute",
		FaultSplit:     "split",
		FaultBridge:    "bridge",
		FaultPath:      "path",
		FaultSlow:      "slow",
		FaultStorm:     "storm",
		FaultRate:      "rate",
		FaultWall:      "wall",
		FaultHint:      "hint",
		FaultSwizzle:   "swizzle",
		FaultDuplicate: "duplicate",
		FaultStall:     "stall",
		FaultForget:    "forget",
		FaultLoop:      "loop",
		FaultFullDisk:  "full-disk",
	}[k]
}

// injector injects faults. It prefers lock holders, waiters and the members near the root of a
// quorum tree.
type injector struct{ *sim }

// next schedules the next fault, until the fault phase ends.
func (s *injector) next() {
	f := &s.opt.Faults
	if f.Every == 0 || len(f.Kinds) == 0 {
		return
	}
	s.after(around(s.rand, f.Every), func() {
		if s.quiet {
			return
		}
		if s.allowed() {
			kind := f.Kinds[s.rand.IntN(len(f.Kinds))]
			s.stats.Faults[kind]++
			s.inject(kind)
		}
		s.next()
	})
}

// allowed reports whether a fault may be injected now. Most runs wait for the founding,
// because a cluster whose founders never run together grants no lock.
func (s *injector) allowed() bool {
	return !s.opt.hasMembership() || s.opt.Faults.Early || s.history.latest != nil
}

// clear ends the faults of the network and of the disks.
func (s *injector) clear() {
	s.net.reset()
	for _, p := range s.procs {
		p.disk.full = false
	}
}

func (s *injector) inject(kind FaultKind) {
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
		s.slowFor(s.target(), 2*s.lasts())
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
	case FaultDuplicate:
		s.startDuplicate(s.target())
	case FaultLoop:
		s.loop(s.target())
	case FaultFullDisk:
		s.fillDisk(s.aMember(), 4*s.lasts())
	case FaultStall:
		s.stall(s.target())
	case FaultCutOneWay, FaultCutTwoWay, FaultIsolate, FaultForget, FaultDeaf, FaultMute, FaultSplit, FaultBridge,
		FaultPath:
		s.injectPartition(kind)
	case endOfFaultKinds:
	}
}

func (s *injector) injectPartition(kind FaultKind) {
	a := s.target()
	b := s.aMember()
	switch kind {
	case FaultCutOneWay:
		s.partition(oneWay(a, b))
	case FaultCutTwoWay:
		s.partition(bothWays(a, b))
	case FaultIsolate:
		s.partition(func(from, to *process) bool { return from == a || to == a })
	case FaultForget:
		s.partitionFor(s.opt.TTL/4, func(from, to *process) bool { return from == a || to == a })
	case FaultDeaf:
		s.partition(func(_, to *process) bool { return to == a })
	case FaultMute:
		s.partition(func(from, _ *process) bool { return from == a })
	default:
		side := make([]bool, len(s.procs))
		group := s.group()
		d := s.lasts()
		if kind == FaultPath {
			group = s.path()
			s.after(d, func() {
				if chance(s.rand, 0.5) { // Make a member forget which kind of quorum it supported.
					s.restart(s.aMember())
				}
			})
		}
		for _, p := range group {
			side[p.index] = true
		}
		s.partitionFor(d, func(from, to *process) bool {
			touchesB := from == b || to == b
			bridge := kind == FaultBridge && touchesB
			return side[from.index] != side[to.index] && !bridge
		})
	}
}

// oneWay selects the link from a to b.
func oneWay(a, b *process) func(from, to *process) bool {
	return func(from, to *process) bool { return from == a && to == b }
}

// bothWays selects the links between a and b, in both directions.
func bothWays(a, b *process) func(from, to *process) bool {
	forward := oneWay(a, b)
	return func(from, to *process) bool { return forward(from, to) || forward(to, from) }
}

// swizzle fails each link of a node at a different time, and restores the links in a different
// order.
func (s *injector) swizzle(a *process) {
	spread := 1 + s.lasts()
	for _, b := range s.procs {
		if a == b {
			continue
		}
		from := upTo(s.rand, spread)
		to := spread + upTo(s.rand, spread)
		s.after(from, func() {
			if !s.quiet {
				s.partitionFor(to-from, bothWays(a, b))
			}
		})
	}
}

// split partitions some machines from all others for d.
func (s *injector) split(d node.Duration, side []*process) {
	s.partitionFor(d, func(from, to *process) bool { return slices.Contains(side, from) != slices.Contains(side, to) })
}

// partition blocks the selected links for a random time.
func (s *injector) partition(blocked func(from, to *process) bool) {
	s.partitionFor(s.lasts(), blocked)
}

func (s *injector) partitionFor(d node.Duration, blocked func(from, to *process) bool) {
	var links [][2]int
	for _, from := range s.procs {
		for _, to := range s.procs {
			if from != to && blocked(from, to) {
				links = append(links, [2]int{from.index, to.index})
				s.net.partitions[from.index][to.index]++
			}
		}
	}
	s.trace("PARTITION of %s", s.formatLinks(links))
	s.after(d, func() {
		if s.quiet {
			return // All partitions have already been removed.
		}
		s.trace("partition of %s ends", s.formatLinks(links))
		for _, w := range links {
			s.net.partitions[w[0]][w[1]]--
		}
	})
}

// stall holds back all messages from and to a node, as TCP does during a short outage. The stall
// lasts at most half a lease TTL, because the transport would then close the connections.
func (s *injector) stall(a *process) {
	until := s.now.add(upTo(s.rand, s.opt.TTL/2))
	s.trace("%s is STALLED for %s", a.name, seconds(until.sub(s.now)))
	for _, b := range s.procs {
		s.net.stalled[a.index][b.index] = until
		s.net.stalled[b.index][a.index] = until
	}
}

func (s *injector) lasts() node.Duration { return around(s.rand, s.opt.Faults.Lasts) }

// pauseTime returns between a tenth of a lease TTL and about 20 lease TTLs.
func (s *injector) pauseTime() node.Duration {
	ttl := s.opt.TTL
	return pick(s.rand, ttl/10, ttl/4, ttl/2, ttl, ttl+ttl/8, 2*ttl, 4*ttl, 20*ttl) + upTo(s.rand, ttl/4)
}

// crash kills a process and restarts it, either at once or later.
func (s *injector) crash(p *process) {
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

// loop crashes a process repeatedly, shortly after each start.
func (s *injector) loop(p *process) {
	var d node.Duration
	crashes := 2 + s.rand.IntN(10)
	gap := s.opt.TTL / 4
	if s.opt.Faults.FastLoops {
		crashes *= 10
		gap /= 16
	}
	for range crashes {
		d += upTo(s.rand, gap)
		s.after(d, func() { s.restart(p) })
	}
}

// restart crashes a process and starts it again at once.
func (s *injector) restart(p *process) {
	if !s.quiet {
		s.stop(p, "CRASHES")
		s.start(p)
	}
}

func (s *injector) reboot(p *process) {
	if p.core == nil {
		return
	}
	s.stop(p, "REBOOTS")
	p.setClock(node.Instant(1 + upTo(s.rand, s.opt.TTL)))
	if s.opt.Faults.Walls {
		p.wallOff = s.wallOffset(p)
	}
	s.after(s.lasts(), func() { s.start(p) })
}

// shutdown stops a process without a checkpoint, and restarts it later.
func (s *injector) shutdown(p *process) {
	if p.core == nil || p.paused {
		return
	}
	s.trace("%s SHUTS DOWN", p.name)
	p.sayGoodbye()
	s.stop(p, "ends")
	s.after(s.lasts(), func() { s.start(p) })
}

func (s *injector) storm() {
	s.trace("STORM")
	s.net.opt.Loss = max(s.net.opt.Loss, pick(s.rand, 0, 0.2, 0.5))
	s.net.opt.Duplicate = max(s.net.opt.Duplicate, pick(s.rand, 0, 0.2))
	s.net.opt.Late = 0.3
	s.net.opt.MostLate = upTo(s.rand, 2*s.opt.TTL)
	s.after(s.lasts(), func() {
		if !s.quiet {
			s.net.opt = s.opt.Net
		}
	})
}

// changeRate gives a clock a new rate within the drift bound.
func (s *injector) changeRate(p *process) {
	p.clock.setRate(s.now, s.rate())
	s.trace("%s clock runs at %+d ppm", p.name, p.clock.ppm)
	if p.core != nil && !p.paused {
		p.schedule(p.touched)
	}
}

// rate draws the error of a clock's rate.
func (s *injector) rate() int64 {
	d := s.opt.Drift
	if s.opt.Faults.Extreme {
		return pick(s.rand, -d, d)
	}
	return s.rand.Int64N(2*d+1) - d
}

func (s *injector) jump(p *process) {
	if s.opt.Faults.Walls {
		was := p.wallOff
		p.wallOff = s.wallOffset(p)
		s.trace("%s wall clock jumps to %s", p.name, seconds(p.wallOff))
		s.mutateClock(p, p.wallOff-was)
	}
}

// mutateClock implements the deliberate bug in which a node is given the wall clock as its
// monotonic time.
func (s *injector) mutateClock(p *process, jump node.Duration) {
	if s.opt.Mutant != "WallClock" {
		return
	}
	p.clock.jump(s.now, jump)
	p.touched = p.now()
	if p.core != nil && !p.paused {
		p.schedule(p.touched)
	}
}

// wallOffset draws the error of a wall clock, which can be up to fifty years.
func (s *injector) wallOffset(p *process) node.Duration {
	most := pick(s.rand, s.opt.TTL, 3600*node.Second, 50*365*86_400*node.Second)
	if p.hasCorrectWall() { // The delay of a reading and the drift since then add to the error.
		most = s.opt.Values.ClockError - s.opt.TTL*3/2
		return pick(s.rand, -most, most, upTo(s.rand, 2*most)-most)
	}
	return upTo(s.rand, 2*most) - most
}

// mislead reports to a process, possibly wrongly, that a member is down or disconnected. Sometimes
// it delivers a message from an impostor instead.
func (s *injector) mislead(p *process) {
	hints := []node.HintKind{node.HintDead, node.HintRefused, node.HintDisconnected}
	about := s.aMember()
	choice := s.rand.IntN(len(hints) + 1)
	s.trace("%s gets a false hint about %s (kind %d)", p.name, about.name, choice)
	p.hint(p.life, func(now node.Instant) {
		if choice < len(hints) {
			p.core.Hint(now, node.Hint{Kind: hints[choice], Peer: about.name})
		} else if about != p {
			// Somebody started a process under that name with other settings.
			s.mismatched = true
			p.core.Step(now, node.Message{
				Type:            node.MsgKeepAlive,
				From:            about.name,
				To:              p.name,
				FromIncarnation: node.Incarnation{Start: 1},
				Sent:            1,
			})
		}
	})
}
