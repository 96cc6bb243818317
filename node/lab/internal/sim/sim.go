package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// sim is the state of one simulated run.
type sim struct {
	opt    Options
	rand   *rand.Rand
	now    moment
	events events
	net    *network
	procs  []*process
	byName map[string]*process
	voters []*process // The first machine of each member in the latest configuration.
	active *process   // The process whose core had the latest input.

	geography *geography
	callers   callers
	values    values
	watchers  watchers
	holderLog holderLog
	injector  injector
	operators operators
	founders  founders
	repair    repair
	restarter restarter

	quiet     bool // No more faults are injected.
	quietAt   moment
	pairs     []*pair // The node names that have a second machine.
	pairEnded moment  // When a duplicate member last stopped.
	// Some process has run with other settings or in a second cluster, or an impostor has claimed
	// to.
	mismatched  bool
	healed      bool
	half        bool // Some nodes are still partitioned or down.
	finished    bool
	insertedAt  moment // When the inserted restart began, or never.
	lastCallsAt moment // In the liveness phase, when each caller begins its last call.
	healedAt    moment
	repairedAt  moment // When the latest persistent fault ended.
	violation   *Violation
	spec        *conformance
	history     history
	exclusion   exclusion
	tokens      *tokens
	registers   registers
	served      served
	flood       flood
	overtaking  overtaking

	stats     Stats
	hash      uint64
	tracing   bool   // Trace lines are recorded, or a watcher is attached.
	spotlight string // The node whose KeepAlives a drawing shows, or empty.
	keepLines int
	lines     []string
	see       func(Mark, []Lane) // The function passed to Watch, or nil.
	lanes     []Lane

	lockNames []string // The result of Options.LockNames.
}

// These constants bound the liveness phase, in lease TTLs.
const (
	servedWithin = 9 // The longest wait for a lock, even with the slowest clocks.
	settleTime   = 3 // The time for the grants of dead nodes to expire.
)

// Run simulates a cluster until the first violation or the end of the run. The result includes the
// given number of trace lines from the end of the run.
func Run(o Options, lines int) *Result {
	s := newSim(o, lines)
	s.run()
	return s.result()
}

// result summarizes a finished run.
func (s *sim) result() *Result {
	s.stats.Virtual = node.Duration(s.now)
	s.stats.LongestWait = s.served.longest
	r := &Result{Options: s.opt, Violation: s.violation, Stats: s.stats, Digest: s.hash, Trace: s.lines}
	if len(r.Trace) > s.keepLines {
		r.Trace = r.Trace[len(r.Trace)-s.keepLines:]
	}
	return r
}

// servedBound returns the longest acceptable wait after the faults end. It allows time for
// recovery, plus the time for every other caller to acquire the lock, commit a token, update
// values and release the lock.
func servedBound(o Options) node.Duration {
	callers := node.Duration(o.nodes() * o.Calls.Slots)
	turn := 4 * o.longestDelay()
	if o.Values.Use > 0 { // A lease makes up to four updates, and the callers pause in between.
		turn += 4 * (2*turn + 2*o.Disk.Write + o.TTL/8)
	}
	return servedWithin*o.TTL + callers*turn
}

func newSim(o Options, lines int) *sim {
	s := &sim{
		opt:        o,
		lockNames:  o.LockNames(),
		rand:       newStream(o.Seed, 2),
		net:        newNetwork(o),
		geography:  newGeography(o),
		byName:     make(map[string]*process),
		served:     served{waiting: make(map[node.CallID]*call), bound: servedBound(o), ttl: o.TTL, since: never},
		overtaking: newOvertaking(o),
		insertedAt: never,
		tracing:    lines > 0,
		keepLines:  lines,
		hash:       14695981039346656037,
	}
	s.exclusion = exclusion{claims: make(map[string][]*claim), grace: o.Faults.Lazy, excuse: s.excuse}
	s.tokens = newTokens(s.excuse)
	s.served.excuse = s.excuse
	s.served.isExempt = s.lacksMajority
	s.callers = callers{
		sim:           s,
		calls:         make(map[node.CallID]*call),
		forced:        make(map[forcedLease]bool),
		actingClients: make(map[string]bool),
	}
	s.values = values{sim: s, rand: newStream(o.Seed, 11), peeks: make(map[peekID]*peek)}
	s.watchers = watchers{sim: s, tenures: make(map[node.RequestID]*tenure)}
	s.holderLog = holderLog{sim: s, latest: make(map[node.RequestID]*call)}
	s.registers = registers{sim: s, byKey: make(map[registerKey]*register), catchUps: make(map[catchUpKey]moment)}
	s.injector = injector{s}
	s.restarter = restarter{s}
	s.operators = operators{sim: s, lists: [][]string{o.Names()[:o.Members]}}
	s.founders = founders{sim: s, rand: newStream(o.Seed, 102)}
	s.repair = repair{sim: s}
	s.history = newHistory(s)
	for i, name := range o.Names() {
		s.byName[name] = s.newMachine(name, i)
	}
	s.voters = slices.Clone(s.procs[:o.Members])
	s.spec = newConformance(s)
	s.exclusion.doubt = s.doubtful
	return s
}

// newMachine adds a machine on which a process of that name may run.
func (s *sim) newMachine(name string, place int) *process {
	p := &process{sim: s, index: len(s.procs), place: place, name: name, down: s.opt.isSpare(place)}
	p.config = settings{peers: s.operators.lists[0], ttl: s.opt.TTL}
	p.clock = clock{base: s.now, local: node.Instant(1 + upTo(s.rand, 1_000_000*node.Second)), ppm: s.injector.rate()}
	if s.opt.Faults.Walls {
		p.wallOff = s.injector.wallOffset(p)
	}
	s.procs = append(s.procs, p)
	s.net.grow()
	s.geography.grow()
	return p
}

// after schedules f to run after d.
func (s *sim) after(d node.Duration, f func()) {
	s.events.put(event{at: s.now.add(d), kind: eventDo, do: f})
}

func (s *sim) run() {
	if s.opt.scenario != nil {
		s.perform(s.opt.scenario)
	} else {
		s.begin()
	}
	for s.violation == nil && !s.finished {
		e, ok := s.events.take()
		if !ok {
			return
		}
		s.handle(&e)
		s.restarter.insertRestart()
	}
	if s.violation != nil { // The step that caused the violation has been traced completely.
		s.trace("VIOLATION %v", s.violation)
	}
}

// begin starts all nodes and schedules the faults and the phases.
func (s *sim) begin() {
	for _, p := range s.procs {
		s.after(upTo(s.rand, s.opt.TTL/2), func() { s.start(p) })
	}
	s.founders.begin()
	s.injector.next()
	s.nextMove()
	s.operators.next()
	s.restarter.next()
	s.values.nextPeek()
	s.watchers.begin()
	s.after(s.opt.Faulty, s.endFaults)
}

func (s *sim) handle(e *event) {
	s.now = e.at
	s.stats.Events++
	p := s.procs[e.who]
	switch e.kind {
	case eventDo:
		e.do()
	case eventDeliver:
		s.deliver(p, e.arg)
	case eventWake:
		s.wake(p, e)
	}
}

// endFaults ends the fault phase. The repair follows if it is needed, then the quiet period if the
// run has one, and then the liveness phase.
func (s *sim) endFaults() {
	s.finished = s.opt.Values.BrokenLock
	if s.finished { // A broken lock guarantees no liveness.
		return
	}
	next := s.heal
	if s.opt.Busy > 0 {
		next = func() {
			s.startQuietPeriod()
			s.overtaking.since = s.now.add(settledAfter * s.opt.TTL)
			s.after(s.opt.Busy, s.heal)
		}
	}
	if !s.repair.needed() {
		next()
		return
	}
	s.startQuietPeriod()
	s.repair.begin(next)
}

// startQuietPeriod ends all faults while the callers continue.
func (s *sim) startQuietPeriod() {
	s.trace("THE FAULTS END")
	s.quiet = true
	s.quietAt = s.now
	s.injector.clear()
	for _, p := range s.procs {
		s.revive(p)
	}
	s.keepPairsAwake()
}

// revive starts a process that is down, or resumes one that is paused. It reports whether the
// process was running.
func (s *sim) revive(p *process) bool {
	d := upTo(s.rand, s.opt.TTL/8)
	runs := p.core != nil
	s.after(d, func() {
		if runs {
			s.resume(p)
		} else {
			s.start(p)
		}
	})
	return runs
}

// heal begins the liveness phase. It ends the faults, revives all processes, and lets each caller
// make one last call.
func (s *sim) heal() {
	s.trace("ALL FAULTS END")
	if !s.quiet {
		s.quiet = true
		s.quietAt = s.now
		s.keepPairsAwake()
	}
	s.healed = true
	s.healedAt = s.now
	s.lastCallsAt = s.now
	s.served.since = s.now
	s.injector.clear()
	s.repairedAt = s.now
	s.injector.healHalf()
	s.values.correctWalls()
	for _, p := range s.procs {
		if !s.revive(p) {
			continue
		}
		for i := range p.slots {
			if c := p.slots[i].call; c == nil {
				s.callers.think(p, i)
			} else if c.holds {
				s.callers.scheduleUnlock(c)
			}
		}
	}
	s.after(s.opt.TTL/4, s.checkProgress)
}

// checkProgress checks periodically whether all calls have ended. When they have, it waits for the
// sessions of dead nodes to expire and then acquires every lock one last time.
func (s *sim) checkProgress() {
	s.report(s.served.check(s.now))
	s.checkPairs()
	switch {
	case s.now.sub(max(s.served.since, s.lastCallsAt)) <= 2*s.opt.TTL || !s.served.over() || s.pairsRun():
		s.after(s.opt.TTL/4, s.checkProgress)
		return
	case s.half:
		s.trace("THE LAST FAULTS END")
		s.net.reset()
		s.half = false
		s.served.since = s.now
		s.repairedAt = s.now
		for _, p := range s.procs {
			p.down = false
			s.start(p)
		}
		s.after(s.opt.TTL/4, s.checkProgress)
		return
	}
	// A late message can open a session for a dead process, which takes as long to expire.
	s.after(max(0, s.net.lateUntil.sub(s.now))+settleTime*s.opt.TTL, s.probe)
}

// probe acquires each lock once more from all members, including the locks of which a semaphore
// consists. No grant may remain before the probe or after it.
func (s *sim) probe() {
	s.checkLeftover()
	for _, lock := range s.lockNames {
		names := s.opt.lockAndSlots(lock)
		if s.opt.Kinds.Limit > 0 {
			names = append(names, queueName(lock))
		}
		for _, name := range names {
			p := s.procs[s.rand.IntN(len(s.procs))].running()
			s.after(0, func() { p.awake(p.life, func() { s.callers.takeOnce(p, name) }) })
		}
	}
	s.after(s.opt.TTL/4, s.checkProbe)
}

func (s *sim) checkProbe() {
	s.report(s.served.check(s.now))
	if len(s.callers.calls) > 0 {
		s.after(s.opt.TTL/4, s.checkProbe)
		return
	}
	s.after(s.opt.TTL/2, func() {
		s.checkLeftover()
		s.finished = true
	})
}

// fail reports that the core behaved differently from what the simulator or the scenario expects.
func (s *sim) fail(format string, args ...any) {
	s.report(&Violation{Kind: "driver", Text: fmt.Sprintf(format, args...)})
}

func (s *sim) report(v *Violation) {
	if v == nil || s.violation != nil {
		return
	}
	if s.opt.Values.BrokenLock && v.Kind != "values" {
		return
	}
	v.At = node.Duration(s.now)
	v.Text = printable(v.Text)
	s.violation = v
}

func (s *sim) someLock() string { return s.lockNames[s.rand.IntN(s.opt.Locks)] }

// tree returns the quorum tree of a lock, as the current members compute it.
func (s *sim) tree(lock string) *quorum.Tree { return s.treeOf(lock, len(s.voters)) }

// treeOf returns the quorum tree of a lock for the given number of members.
func (s *sim) treeOf(lock string, members int) *quorum.Tree {
	parsed, _ := node.ParseLockName(lock)
	t, err := quorum.New(members, quorum.Rotation(parsed.Lock, members))
	if err != nil {
		s.fail("no tree: %v", err)
	}
	return t
}

// digest mixes values into the hash that identifies a run.
func (s *sim) digest(values ...uint64) {
	s.hash = (s.hash ^ uint64(s.now)) * 1099511628211
	for _, v := range values {
		s.hash = (s.hash ^ v) * 1099511628211
	}
}

// newStream returns one of the independent random sequences of a seed. Each part of a run has its
// own stream number, so that a further draw in one part does not change the others. A new part
// takes any number that is unused.
func newStream(seed, number uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, number)) }
