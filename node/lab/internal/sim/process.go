package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/mutant"
)

// process is one machine of the cluster, with the node.Core (the core) that runs on it and the
// state of the code that steps the core. The machine's clock and disk survive restarts.
type process struct {
	sim      *sim
	index    int   // The index in sim.procs: members, clients, spare hosts, and then duplicates.
	place    int   // The index of the first machine with this name.
	pair     *pair // The two machines with this name, or nil if there is only one.
	name     string
	clock    clock
	wallOff  node.Duration // The error of the wall clock.
	config   settings      // The settings for the next start.
	disk     disk          // The state directory, which only a host uses.
	saved    *saved        // The checkpoint on the disk.
	promises promises      // The reported deadlines that have not passed yet.
	// The leases of applications that have outlived their node's process.
	orphaned []*claim

	core         *node.Core           // The running core, or nil.
	runs         settings             // The settings of the current or latest process.
	incarnation  node.Incarnation     // The incarnation in the latest message.
	down         bool                 // The process must not start until the machine is switched on.
	removed      bool                 // The machine is gone for good.
	hasDirectory bool                 // The current or latest process uses the state directory.
	written      node.PersistentState // The state that the core was last told is written.
	unwritten    bool                 // The core has asked for a write, and was not told that it has succeeded.
	dials        map[string]string    // The addresses that the core has reported to its transport.
	life         int                  // A count of starts and stops, which invalidates old events.
	began        moment               // When the latest process started.
	ended        moment               // When the previous process ended.
	paused       bool
	closing      bool   // The core was shut down, suspended or replaced, so it may end its calls.
	stopping     bool   // A clean stop is in progress.
	born         moment // When the incarnation began.
	superseded   bool   // Another process has run on this machine since the checkpoint.
	resumeAt     moment
	inbox        []int32  // The messages that arrived during the pause.
	waiting      []func() // The calls that were made during the pause.
	wakeAt       moment   // The time of the wake event that is still valid.
	touched      node.Instant
	replaced     bool         // The core has emitted EventReplaced.
	acquired     bool         // The core has emitted EventAcquired in this step.
	participant  *participant // The running incarnation in the check against the specification.
	catchUp      catchUp
	claims       []*claim
	slots        []slot
	inits        int // The number of running calls of Init.
	// The lists of peers with which founding is on, or was on during an unfinished write.
	mayPropose [][]string
	views      []*view // The locks that the process watches.
}

func (p *process) now() node.Instant { return p.clock.read(p.sim.now) }

// wall returns the wall clock in nanoseconds.
func (p *process) wall() int64 { return trueWall(p.sim.now) + int64(p.wallOff) }

// trueWall returns the reading of a correct wall clock in nanoseconds.
func trueWall(t moment) int64 { return WallStart + int64(t) }

// hasCorrectWall reports whether the machine's wall clock stays within the error that values
// tolerate. Nothing is assumed about the clocks of clients.
func (p *process) hasCorrectWall() bool {
	o := &p.sim.opt
	wrong := min(o.Values.WrongWalls, (o.Members-1)/2) // At first, the wrong clocks are a minority.
	return o.Values.Use > 0 && p.isHost() && (p.place+int(o.Seed%16))%o.nodes() >= wrong
}

// WallStart is the correct wall time at the start of a run.
const WallStart = int64(1_700_000_000) * int64(node.Second)

// start launches a core unless one is already running under this name.
func (s *sim) start(p *process) {
	if p.core == nil && !p.down && !p.removed && !p.twinRuns() {
		s.launch(p)
	}
}

// coreConfig returns the configuration of the next process. A host uses its state directory if it
// is among its own peers, or if it has been a member before. Any other node is a client.
func (p *process) coreConfig() node.Config {
	s := p.sim
	cfg := node.Config{
		Name:        p.name,
		Members:     p.config.peers,
		Addrs:       addresses(p.config.peers),
		Cluster:     "sim",
		LeaseTTL:    p.configuredTTL(),
		Drift:       s.opt.Drift,
		Incarnation: node.Incarnation{Start: p.wall(), Random: s.rand.Uint64() | 1},
		Standalone:  s.opt.standalone(),
		Limits:      s.opt.Limits,
		Tracer:      tracer{p},
	}
	cfg.Limits.ClockError = s.opt.Values.ClockError
	mutant.Enable(&cfg, s.opt.Mutant)
	used := p.disk.directory() != 0 || p.configuration() != nil
	needsDirectory := used || slices.Contains(p.config.peers, p.name)
	p.hasDirectory = p.isHost() && needsDirectory
	if p.hasDirectory {
		cfg.PersistentState = p.disk.open()
		p.written = *cfg.PersistentState
		cfg.Log = p.openLog()
	}
	if s.opt.EagerCaching {
		cfg.Limits.CacheAfter = 1
		cfg.Limits.CacheTime = p.config.ttl / 4
	}
	return cfg
}

// configuredTTL returns the setting LeaseTTL of the next process. In a run with several TTLs, every
// second client has none.
func (p *process) configuredTTL() node.Duration {
	if o := &p.sim.opt; o.Short.Share > 0 && o.isClient(p.place) && p.place%2 == 0 {
		return 0
	}
	return p.config.ttl
}

// runsClient reports whether the current or latest process is a client.
func (p *process) runsClient() bool { return !p.hasDirectory && !slices.Contains(p.runs.peers, p.name) }

// skipsStartupWait reports whether a new process on this machine may grant locks at once (R45).
func (p *process) skipsStartupWait() bool {
	return p.sim.opt.standalone() && p.disk.read().StartupWait == 0
}

// tracer passes what happens inside a step of a core to the checkers that need to see it.
type tracer struct{ p *process }

// Sent is called for each message, including those that the core sends to itself.
func (t tracer) Sent(m node.Message) {
	t.p.participant.send(&m)
	t.p.sim.watchers.sent(t.p, &m)
	if m.Type == node.MsgRequest {
		t.p.sim.callers.overtaking.requests(t.p.index, &m)
	}
}

// Received is called for each message that the core handles.
func (t tracer) Received(m node.Message) {
	t.p.participant.receive(&m)
	t.p.sim.watchers.received(t.p, &m)
	if t.p.sim.opt.Values.BrokenLock && m.Type == node.MsgRequest {
		t.p.forgeRelease(m)
	}
}

// Emitted is called for each event.
func (t tracer) Emitted(e node.Event) { t.p.participant.emit(&e) }

// addresses returns the addresses of the named nodes.
func addresses(names []string) map[string]string {
	addrs := make(map[string]string, len(names))
	for _, name := range names {
		addrs[name] = name + ":1"
	}
	return addrs
}

// launch runs a new core. It resumes from a checkpoint if the machine has one.
func (s *sim) launch(p *process) {
	p.life++
	now := p.now()
	s.injector.useSnapshots(p)
	cfg := p.coreConfig()
	core, left := s.restarter.resume(p, &cfg)
	if left == nil {
		s.spec.attach(p, cfg.Incarnation)
		var err error
		if core, err = node.New(cfg, now, p.wall()); err != nil {
			s.fail("%s does not start: %v", p.name, err)
			return
		}
		p.born = s.now
		p.superseded = false
	} else if left.skipped {
		p.superseded = true
	}
	p.core = core
	p.paused = false
	p.replaced = false
	p.acquired = false
	p.unwritten = false
	p.inits = 0
	p.mayPropose = nil
	p.wakeAt = never
	p.touched = now
	p.began = s.now
	p.runs = p.config
	p.dials = cfg.Addrs
	s.mismatched = s.mismatched || p.runs.ttl != s.opt.TTL
	s.trace("%s starts, clock %d, %+d ppm", p.name, now, p.clock.ppm)
	s.flood.allowStart()
	s.callers.start(p)
	s.watchers.start(p)
	if left != nil {
		s.restarter.awaitCallers(p, left.calls)
	}
	s.tickWall(p)
	p.collect(now)
}

// stop kills a process. Its state and its leases are gone.
func (s *sim) stop(p *process, why string) {
	if p.core == nil {
		return
	}
	s.trace("%s %s", p.name, why)
	p.tearWrite()
	p.tearAppend()
	p.core = nil
	p.paused = false
	p.stopping = false
	p.closing = false
	p.ended = s.now
	p.life++
	s.disconnect(p)
	s.pairEnds(p)
	for _, slot := range p.inbox {
		s.net.release(slot)
	}
	p.inbox = p.inbox[:0]
	p.waiting = nil
	p.replaced = false
	for _, c := range p.claims {
		s.exclusion.end(c)
	}
	p.claims = p.claims[:0]
	p.views = nil
	s.callers.dropCalls(p)
}

// sayGoodbye shuts the core down, if it can act.
func (p *process) sayGoodbye() {
	if now := p.now(); p.core != nil && !p.paused {
		p.closing = true
		p.core.Shutdown(now)
		p.collect(now)
	}
}

// awake runs f now, or when the current pause ends. It drops f if the process has stopped or
// restarted since p.life had the given value.
func (p *process) awake(life int, f func()) {
	switch {
	case p.life != life || p.core == nil:
	case p.paused:
		p.waiting = append(p.waiting, f)
	default:
		f()
	}
}

// hint runs f on the core as soon as the process is awake, and collects the output.
func (p *process) hint(life int, f func(now node.Instant)) {
	p.awake(life, func() {
		now := p.now()
		f(now)
		p.collect(now)
	})
}

// pause suspends a process for d. Messages queue up, and the clock keeps running.
func (s *sim) pause(p *process, d node.Duration) {
	if p.core == nil || p.paused {
		return
	}
	s.trace("%s pauses for %s", p.name, seconds(d))
	p.paused = true
	p.resumeAt = s.now.add(d)
	life := p.life
	s.after(d, func() {
		if p.life == life {
			s.resume(p)
		}
	})
}

// resume ends a pause. It handles timers, messages and calls in a random order, because the core
// must check the time first in every case.
func (s *sim) resume(p *process) {
	if p.core == nil || !p.paused {
		return
	}
	s.trace("%s resumes", p.name)
	p.paused = false
	order := s.rand.IntN(3)
	if order == 0 {
		p.tick()
	}
	inbox := p.inbox
	waiting := p.waiting
	life := p.life
	p.inbox = nil
	p.waiting = nil
	s.flood.allowBacklog(s.now, len(inbox))
	for i := range waiting {
		if order != 2 {
			p.awake(life, waiting[i])
		}
	}
	for i, slot := range inbox {
		if p.life != life {
			for _, rest := range inbox[i:] {
				s.net.release(rest)
			}
			return
		}
		p.step(slot)
	}
	for i := range waiting {
		if order == 2 {
			p.awake(life, waiting[i])
		}
	}
	if p.life == life {
		p.tick()
	}
}

func (p *process) step(slot int32) {
	now := p.now()
	m := p.sim.net.slots[slot]
	p.sim.traceTaken(p, &m, p.sim.net.sent[slot])
	p.sim.net.release(slot)
	p.core.Step(now, m)
	p.collect(now)
}

func (p *process) tick() {
	now := p.now()
	p.core.Tick(now)
	p.collect(now)
}

// collect processes the deadlines, messages and events that a call of the core has produced.
func (p *process) collect(now node.Instant) {
	s := p.sim
	p.touched = now
	s.active = p
	s.watchClaims(p, now)
	p.takeOutput()
	if p.acquired {
		// The deadline of a lease that was just acquired may have moved in the same step.
		p.acquired = false
		s.watchClaims(p, now)
		p.takeOutput()
	}
	s.watchers.checkStep(p, now)
	s.callers.watchTurns(p)
	s.registers.watchCatchUp(p)
	if p.replaced {
		s.stop(p, "stops: another process runs under its name")
		s.after(around(s.rand, s.opt.TTL/4), func() { s.start(p) })
		return
	}
	p.schedule(now)
}

func (p *process) takeOutput() {
	s := p.sim
	out := p.core.TakeOutput()
	p.closing = p.closing ||
		slices.ContainsFunc(out.Events, func(e node.Event) bool { return e.Type == node.EventReplaced })
	p.checkPromises(&out)
	p.noteFounding()
	if out.Write != nil {
		p.write(*out.Write)
	}
	p.forgetFounding()
	if out.Append != nil {
		p.appendBatch(out.Append)
	}
	for i := range out.Events { // The messages of this step may need the new addresses.
		if e := &out.Events[i]; e.Type == node.EventPeers {
			p.dials = e.Addrs
		}
	}
	for i := range out.Messages {
		m := &out.Messages[i]
		p.incarnation = m.FromIncarnation
		s.digest(uint64(m.Type), m.Number+uint64(m.Lease), uint64(m.Timestamp))
		p.checkWritten(m)
		s.send(p, m)
	}
	for i := range out.Events {
		s.digest(uint64(out.Events[i].Type), uint64(out.Events[i].Call), out.Events[i].Token)
		s.callers.handleEvent(p, &out.Events[i])
	}
}

// schedule schedules the next Tick, at Node.NextTick or after a sixteenth of the lease TTL,
// whichever comes first.
func (p *process) schedule(now node.Instant) {
	s := p.sim
	at := p.clock.when(min(p.core.NextTick(), now.Add(s.opt.TTL/16)))
	if at >= p.wakeAt {
		return
	}
	at = max(at, s.now)
	p.wakeAt = at
	if s.opt.Faults.Lazy > 0 && !s.quiet {
		at = at.add(upTo(s.rand, s.opt.Faults.Lazy))
		p.wakeAt = at
	}
	s.events.put(event{at: at, kind: eventWake, who: int32(p.index), arg: int32(p.life)})
}

// wake ticks the core if it is due. It ignores wake events that have been superseded.
func (s *sim) wake(p *process, e *event) {
	if p.core == nil || p.life != int(e.arg) || p.wakeAt != e.at {
		return
	}
	p.wakeAt = never
	if p.paused {
		return // The core is ticked when the pause ends.
	}
	if now := p.now(); now < p.core.NextTick() && now < p.touched.Add(s.opt.TTL/16) {
		p.schedule(p.touched)
		return
	}
	p.tick()
}

// tickWall reports the wall clock to the core once per lease TTL.
func (s *sim) tickWall(p *process) {
	life := p.life
	s.after(s.opt.TTL, func() {
		if p.life != life {
			return
		}
		p.awake(life, func() {
			now := p.now()
			p.core.SetWallClock(now, p.wall())
			p.collect(now)
		})
		s.tickWall(p)
	})
}
