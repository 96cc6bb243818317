package sim

import (
	"cmp"
	"fmt"

	"github.com/treequorum/dmutex/node"
)

// slot is one simulated application thread, which makes one Lock call after another.
type slot struct {
	call  *call  // The current call, or nil between calls.
	again string // The lock for the next call, or empty for a random one.
	// Incremented whenever a call is scheduled, which cancels the call scheduled before.
	turn int
	last bool // The caller has made its last call.
}

// call is one call of Lock or TryLock, and the lease that results from it.
type call struct {
	id         node.CallID
	who        *process
	life       int
	slot       int
	lock       string
	shared     bool           // The caller is a reader.
	ttl        node.Duration  // The call's own TTL, or zero.
	limit      int            // The limit of the semaphore, or zero.
	held       string         // The internal name of the lock, share or slot that the call has acquired.
	request    node.RequestID // The request with which the call has acquired its lock.
	nested     bool           // The caller made this call while it held an earlier lock.
	inner      *call          // The call that the caller has made during this lease, or nil.
	hadTurn    bool           // The call has had its turn at the semaphore.
	named      bool           // An operator has asked for this lease to step down.
	warned     bool           // The core has reported that another caller has another limit.
	try        bool           // The call is a TryLock.
	canceled   bool           // The caller has canceled the call.
	holds      bool
	lost       bool // The core has reported the loss of the lease.
	started    moment
	acquired   moment
	probe      bool // The call is part of the final check that no member has kept a grant.
	scripted   bool // A scenario decides when the call ends.
	wantsToken bool // The caller requests a fencing token.
	announced  bool // The call has announced that request (R66).
	asked      moment
	token      uint64
	lease      int // The number of this lease among those of its lock, from 1.
	claim      *claim
	updates    []*update // The updates of values that remain. The first one is in progress.
	impatient  bool      // The caller unlocks even if updates remain.
	resumable  bool      // The application survives a restart of its node.
	unclaimed  bool      // The node's process has ended, and the application has not reconnected.
	dead       bool      // The application has died, so it never reconnects.
	orphaned   *claim    // The lease that the application relies on until it reconnects.
}

// callers generates the workload. Each caller pauses, locks, holds and unlocks in a loop.
type callers struct {
	*sim
	last   node.CallID
	calls  map[node.CallID]*call // The calls that wait or hold.
	forced map[forcedLease]bool

	actingClients map[string]bool // The clients on which an operator has tried an action.

	handoff   *handoff // The latest handoff, or nil if its next holder is known.
	rounds    uint64   // The number of actions of handoffs.
	lastEnded moment   // When a call last ended.
}

// start schedules the first calls of a process that has just started.
func (s *callers) start(p *process) {
	p.slots = make([]slot, s.opt.Calls.Slots)
	for i := range p.slots {
		s.think(p, i)
	}
}

// think schedules the next Lock call of simulated application i. After the faults have ended, each
// application makes only one more call, unless keepsCalling applies.
func (s *callers) think(p *process, i int) {
	life := p.life
	wait := around(s.rand, s.opt.Calls.Think)
	if p.slots[i].again != "" {
		wait = upTo(s.rand, s.opt.Calls.Pause)
	}
	if s.healed {
		if !s.keepsCalling(p) {
			if p.slots[i].last || s.now.sub(s.lastCallsAt) > s.opt.TTL {
				return
			}
			p.slots[i].last = true
		}
		wait = upTo(s.rand, s.opt.TTL)
	}
	p.slots[i].turn++
	turn := p.slots[i].turn
	s.after(wait, func() {
		p.awake(life, func() {
			if p.slots[i].turn == turn {
				s.lock(p, i)
			}
		})
	})
}

// keepsCalling reports whether the applications of a process continue in the liveness phase. Those
// of a slow node compete with the last calls of the others.
func (s *callers) keepsCalling(p *process) bool {
	return s.isSlow(p) || s.now < s.lastCallsAt
}

// lock makes simulated application i of process p call Lock or TryLock.
func (s *callers) lock(p *process, i int) {
	c := s.newCall(p, i, cmp.Or(p.slots[i].again, s.someLock()))
	p.slots[i].again = ""
	if s.locksAgain(p, i) {
		p.slots[i].again = c.lock
	}
	s.begin(c)
}

// locksAgain decides whether application i of process p uses the same lock for its next call.
func (s *callers) locksAgain(p *process, i int) bool {
	opt := &s.opt.Calls
	if opt.Again <= 0 {
		return false
	}
	regular := p.place == opt.Regular && i == 0
	return regular || chance(s.rand, opt.Again)
}

// begin makes a call with random options.
func (s *callers) begin(c *call) {
	p := c.who
	opt := &s.opt.Calls
	s.drawKind(c)
	c.wantsToken = chance(s.rand, opt.Token) && !c.shared
	if s.opt.Announce > 0 && chance(s.rand, s.opt.Announce) {
		// Some callers announce a token and never request it.
		c.announced = c.wantsToken || chance(s.rand, 0.2)
	}
	c.resumable = s.opt.Restart.Resumable > 0 && chance(s.rand, s.opt.Restart.Resumable)
	s.ask(c, node.CallOptions{
		Try:        chance(s.rand, opt.Try),
		LongHold:   chance(s.rand, opt.Spread),
		Patient:    s.opt.Seed%2 == 0,
		ReportWait: chance(s.rand, 0.1),
		Label:      "x",
		Shared:     c.shared,
		Limit:      c.limit,
		Token:      c.announced,
		Host:       c.host(),
		TTL:        s.opt.drawCallTTL(s.rand),
	})
	if chance(s.rand, opt.Patience) && !s.healed {
		s.after(upTo(s.rand, 4*s.opt.TTL), func() { p.awake(c.life, func() { s.cancel(c) }) })
	}
}

// takeOnce acquires a lock from all members and releases it.
func (s *callers) takeOnce(p *process, lock string) {
	p.slots = append(p.slots, slot{last: true})
	c := s.newCall(p, len(p.slots)-1, lock)
	c.probe = true
	s.ask(c, node.CallOptions{LongHold: true})
}

func (s *callers) newCall(p *process, slot int, lock string) *call {
	s.last++
	c := &call{id: s.last, who: p, life: p.life, slot: slot, started: s.now, lock: lock}
	p.slots[slot].call = c
	s.calls[c.id] = c
	s.served.waits(c)
	return c
}

func (s *callers) ask(c *call, options node.CallOptions) {
	options.Resumable = c.resumable
	c.try = options.Try
	c.shared = options.Shared
	c.limit = options.Limit
	c.ttl = options.TTL
	wants := "wants"
	if options.Try {
		wants = "tries"
	}
	if c.ttl != 0 {
		wants = fmt.Sprintf("with a TTL of %s %s", seconds(c.ttl), wants)
	}
	switch {
	case c.shared:
		s.traceCall(c, "%s %s as a reader", wants, c.lock)
	case c.limit > 0:
		s.traceCall(c, "%s one of %d slots of %s", wants, c.limit, c.lock)
	default:
		s.traceCall(c, "%s %s", wants, c.lock)
	}
	now := c.who.now()
	c.who.core.Lock(now, c.id, c.lock, options)
	c.who.collect(now)
}

func (s *callers) cancel(c *call) {
	if s.calls[c.id] != c || c.holds {
		return
	}
	now := c.who.now()
	c.canceled = true
	waits := c.who.core.Cancel(now, c.id)
	c.who.collect(now)
	if waits {
		s.stats.Canceled++
	}
	if s.calls[c.id] == c && waits {
		s.fail("%s call %d was canceled and goes on", c.who.name, c.id)
	}
}

// scheduleUnlock decides how long a new lease lasts, and what happens during it.
func (s *callers) scheduleUnlock(c *call) {
	if c.scripted {
		s.values.readLater(c, 0)
		return
	}
	opt := &s.opt.Calls
	d := upTo(s.rand, opt.Hold)
	if chance(s.rand, opt.LongHold) {
		d = upTo(s.rand, 10*s.opt.TTL)
	}
	switch {
	case c.probe:
		// The final check holds the lock long enough to request it from all members.
		d = s.opt.TTL / 4
		if s.opt.Kinds.Watchers > 0 { // All watchers must show this lease.
			d += s.watchers.bound()
		}
	case s.healed:
		d = upTo(s.rand, s.opt.TTL/16)
	}
	s.after(d, func() { c.who.awake(c.life, func() { s.unlock(c) }) })
	if opt.Force > 0 && chance(s.rand, opt.Force) && !s.healed {
		s.watchedBy(c, d)
	}
	if opt.Handoff > 0 && chance(s.rand, opt.Handoff) {
		s.planHandoff(c, d)
	}
	s.values.planUpdates(c, d)
	if c.wantsToken || c.shared { // The core must ignore the request of a reader.
		if c.announced && chance(s.rand, 0.5) {
			d = 0
		}
		s.after(upTo(s.rand, d/4), func() { c.who.awake(c.life, func() { s.requestToken(c) }) })
	}
}

func (s *callers) requestToken(c *call) {
	if s.calls[c.id] != c || !c.holds || c.unclaimed || c.asked != 0 {
		return
	}
	c.asked = s.now
	now := c.who.now()
	err := c.who.core.RequestToken(now, c.id)
	if err != nil { // R28: the members have no state directories.
		c.wantsToken = false
		if s.opt.Directories {
			s.fail("%s call %d: %v", c.who.name, c.id, err)
		}
	}
	c.who.collect(now)
}

// unlock ends a lease. After the faults have ended, a holder that wants a fencing token keeps the
// lock until the token arrives, so that a token that never arrives is detected. Likewise, a holder
// waits for its updates of values, and for the end of its call for a later lock. A holder on a slow
// node waits only for its token, because the rest of its work may never succeed.
func (s *callers) unlock(c *call) {
	if s.calls[c.id] != c || !c.holds || c.unclaimed {
		return
	}
	if s.healed && c.wantsToken && c.token == 0 {
		s.requestToken(c)
		s.after(s.opt.TTL/16, func() { c.who.awake(c.life, func() { s.unlock(c) }) })
		return
	}
	holdsMore := c.inner != nil && s.calls[c.inner.id] == c.inner
	patient := s.healed || !c.impatient
	awaitsUpdates := len(c.updates) > 0 && !c.scripted && patient
	busy := holdsMore || awaitsUpdates
	if busy && !s.isSlow(c.who) {
		s.after(s.opt.TTL/64, func() { c.who.awake(c.life, func() { s.unlock(c) }) })
		return
	}
	p := c.who
	s.traceCall(c, "unlocks %s", c.lock)
	now := p.now()
	p.core.Tick(now) // The timers that are due run while the caller still holds the lock.
	p.participant.unlock(c)
	held := p.core.Unlock(now, c.id)
	if held != (now < c.claim.deadline) {
		s.fail("%s call %d unlocks at %d, deadline %d, held %v", p.name, c.id, now, c.claim.deadline, held)
	}
	if held {
		p.endPromise(c.id)
		s.endClaim(c)
	}
	p.collect(now) // The output may include the lease's token.
	if held && s.calls[c.id] == c {
		s.finish(c)
	}
}

// finish ends a call and schedules the caller's next one.
func (s *callers) finish(c *call) {
	s.forget(c)
	if c.who.life == c.life {
		c.who.slots[c.slot].call = nil
		if !c.nested {
			s.think(c.who, c.slot)
		}
	}
}

// forget removes a call that has ended.
func (s *callers) forget(c *call) {
	delete(s.calls, c.id)
	s.lastEnded = s.now
	s.served.ends(c)
	s.values.dropUpdates(c)
}

// dropCalls forgets the calls of a process that ended.
func (s *callers) dropCalls(p *process) {
	for i := range p.slots {
		if c := p.slots[i].call; c != nil {
			s.forget(c)
			p.slots[i].call = nil
			if c.resumable {
				s.restarter.outlive(c)
			}
		}
	}
}

// handleEvent handles an event of a core. It must not call the core, because that would invalidate
// the output that is being processed.
func (s *callers) handleEvent(p *process, e *node.Event) {
	s.traceEvent(p, e)
	switch e.Type {
	case node.EventAcquired, node.EventFailed, node.EventLost, node.EventToken:
		c := s.calls[e.Call]
		if c == nil || c.who != p {
			s.fail("%s reports call %d, which it does not have: %s", p.name, e.Call, describeEvent(e, p.now()))
			return
		}
		s.callEvent(p, c, e)
	case node.EventHolders:
		s.watchers.handleEvent(p, e)
	case node.EventNewHolder, node.EventLeaseEnded, node.EventHolderUnreachable:
		s.holderLog.check(p, e)
	case node.EventLimitMismatch:
		s.checkMismatch(p, e)
	case node.EventActionReply:
		s.actionReplied(p, e)
	case node.EventStepDown:
		s.steppingDown(p, e)
	case node.EventValue:
		s.values.handleEvent(p, e)
	case node.EventReplaced:
		s.stats.Replaced++
		p.replaced = true
		s.checkReplaced(p)
	case node.EventDropped:
		s.dropped(p, e)
	case node.EventBusy, node.EventWaiting, node.EventQueuedBehind,
		node.EventPeerUp, node.EventPeerDown, node.EventPeerStarting,
		node.EventPeerMismatch, node.EventPeers,
		node.EventInspection, node.EventRequested, node.EventWithdrawn, node.EventGranted, node.EventQueued,
		node.EventEnded, node.EventStartupWaitOver, node.EventHoldersOmitted:
	}
}

func (s *callers) callEvent(p *process, c *call, e *node.Event) {
	if c.holds == (e.Type == node.EventAcquired || e.Type == node.EventFailed) {
		s.fail("%s reports call %d, holding %v: %s", p.name, c.id, c.holds, describeEvent(e, p.now()))
		return
	}
	switch e.Type {
	case node.EventAcquired:
		s.stats.Acquired++
		c.holds = true
		c.acquired = s.now
		c.held = e.Lock
		c.request = e.ID
		s.checkKind(c)
		s.served.acquired(c)
		s.beginClaim(c, e.Deadline)
		s.watchOvertaking(c, c.held)
		s.checkSuccessor(c)
		s.scheduleUnlock(c)
		s.acquireNext(c)
	case node.EventFailed:
		s.stats.Failed++
		s.checkFailure(c, e)
		s.finish(c)
	case node.EventLost:
		s.stats.Lost++
		c.lost = true
		if e.Loss == node.LossForced {
			s.stats.Forced++
		}
		s.checkLost(c, e)
		s.endClaim(c)
		s.finish(c)
	case node.EventToken:
		s.stats.Tokens++
		c.token = e.Token
		if c.shared {
			s.report(&Violation{
				Kind: "tokens",
				Text: fmt.Sprintf("%s call %d is a reader, and has a token", p.name, c.id),
			})
		}
		if c.asked != 0 && s.healed {
			s.stats.LongestToken = max(s.stats.LongestToken,
				float64(s.now.sub(max(c.asked, s.healedAt)))/float64(s.opt.TTL))
		}
		s.report(s.tokens.committed(c.held, leasedToken{c.lease, c.token, p.name, c.claim.cluster}))
	default:
	}
}
