package node

import "github.com/treequorum/dmutex/node/membership"

// Core is the protocol state machine of one node. Every node is a requester. A node that is a
// voter of the configuration is also a member.
//
// A Core performs no I/O, reads no clock and starts no goroutine, and none of its methods blocks.
// Its driver, the code that owns the Core, passes the current time to each call, sends the messages
// that [Core.TakeOutput] returns, and calls [Core.Tick] at the time that [Core.NextTick] returns. A
// Core is not safe for concurrent use.
//
// The member and the requester cannot see each other's state. They communicate by messages, as they
// would on different machines, so the safety argument needs no special case for a node that grants
// to itself.
type Core struct {
	env       environment
	member    member
	requester requester
	observer  observer
	admin     admin
}

// New returns a node that starts at now with no memory of earlier grants. The argument wall is the
// wall clock in nanoseconds since the Unix epoch. New returns an error if cfg is invalid.
func New(cfg Config, now Instant, wall int64) (*Core, error) {
	n, err := newNode(&cfg, now, wall)
	if err != nil {
		return nil, err
	}
	n.startMembership(&cfg, membership.State{})
	n.startValues(&cfg)
	n.requester.setLayouts([]*membership.Configuration{n.env.membership.Configuration()})
	n.env.publishPeers()
	n.member.start()
	n.requester.start()
	n.runUntilIdle(now)
	return n, nil
}

// newNode returns a node with empty state. The caller must start the membership machine and
// the value machine, and set the layouts.
func newNode(cfg *Config, now Instant, wall int64) (*Core, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := new(Core)
	n.env.init(cfg, now, wall)
	n.initRoles()
	return n, nil
}

// initRoles creates the empty roles, and points their parts at each other.
func (n *Core) initRoles() {
	env := &n.env
	n.member = member{
		env: env,
		sessions: sessionTable{
			env:    env,
			byKey:  make(map[sessionKey]*session),
			byName: make(map[string][]*session),
		},
		locks:      make(map[string]*lockState),
		lockNames:  make(nameIndex),
		highWater:  highWater{env: env, recent: make(map[string]acceptedToken), ceiling: n.env.disk.written.Ceiling},
		watchTable: watchTable{env: env, member: &n.member, watched: make(map[string]*watchedLock)},
		holderLog:  holderLog{env: env, member: &n.member},
	}
	table := &n.requester.table
	n.requester = requester{
		env:        env,
		table:      requestTable{env: env, locals: make(map[string]*localLock), localNames: make(nameIndex)},
		validity:   validity{env: env},
		callers:    callTable{env: env, table: table, validity: &n.requester.validity, byID: make(map[CallID]*caller)},
		heartbeat:  heartbeat{env: env, table: table, validity: &n.requester.validity},
		tokens:     committer{env: env, table: table, validity: &n.requester.validity},
		cache:      lockCache{env: env, table: table, streaks: make(map[hash]int)},
		semaphores: semaphoreTable{env: env, requester: &n.requester, waiting: make(map[CallID]*semaphoreCall)},
	}
	n.observer = observer{env: env, watches: make(map[string]*watch)}
	n.admin = admin{env: env, node: n}
}

// TakeOutput returns the messages, events and writes produced since the previous call of
// TakeOutput. The result is valid only until the next call of any method.
func (n *Core) TakeOutput() Output {
	messages := n.env.out.Messages
	events := n.env.out.Events
	// Reusing the arrays keeps the common path free of allocations.
	n.env.out.Messages = messages[:0]
	n.env.out.Events = events[:0]
	return Output{
		Messages: messages,
		Events:   events,
		Write:    n.member.nextWrite(),
		Append:   n.env.valueMachine.NextBatch(),
	}
}

// NextTick returns when Tick must be called next. A call of any other method may change that time.
func (n *Core) NextTick() Instant {
	next, ok := n.env.timers.next()
	if !ok {
		next = n.env.now.Add(n.env.timing.keepAliveIdle)
	}
	if deadline, ok := n.requester.table.deadlines.next(); ok {
		return min(next, deadline)
	}
	return next
}

// SetWallClock reports the wall clock in nanoseconds since the Unix epoch. It should be called
// periodically. The wall clock seeds timestamps, and the fencing tokens of a new cluster. It also
// lets values expire. Mutual exclusion does not depend on it.
func (n *Core) SetWallClock(now Instant, wall int64) {
	n.runUntilIdle(now)
	n.env.clock.wallOffset = wall - int64(n.env.now)
}

// Lock starts to acquire a lock under a new call ID. The call ends with [EventAcquired] or
// [EventFailed].
func (n *Core) Lock(now Instant, call CallID, lock string, opt CallOptions) {
	n.runUntilIdle(now)
	n.requester.startCall(call, lock, opt)
	n.runUntilIdle(now)
}

// Cancel ends a waiting call with [EventFailed]. If another local caller waits for the same lock,
// that caller inherits the place in the queue. Cancel returns false if the call has already
// acquired the lock or has ended.
func (n *Core) Cancel(now Instant, call CallID) bool {
	n.runUntilIdle(now)
	defer n.runUntilIdle(now)
	return n.requester.cancel(call)
}

// Unlock ends the lease of a call. It reports whether the call held the lock until now.
func (n *Core) Unlock(now Instant, call CallID) bool {
	n.runUntilIdle(now)
	defer n.runUntilIdle(now)
	return n.requester.unlock(call)
}

// PreventHandoff makes the Unlock of a call release the lock, so that the node's other callers wait
// behind those of other nodes (R25). It does nothing if the call holds no lease.
func (n *Core) PreventHandoff(call CallID) {
	if c := n.requester.callers.lease(call); c != nil {
		c.noHandoff = true
	}
}

// RequestToken requests the fencing token of a call's lease. The result is [EventToken], unless the
// lease ends first. RequestToken does nothing if the call holds no lease or is a reader. It
// returns [ErrNoDirectory] if the members cannot issue tokens.
func (n *Core) RequestToken(now Instant, call CallID) error {
	n.runUntilIdle(now)
	defer n.runUntilIdle(now)
	c := n.requester.callers.lease(call)
	if c == nil || c.local.isShare() { // R57: a share has no fencing token.
		return nil
	}
	if !n.env.membersHaveDirectories() { // R28: tokens need state directories.
		return ErrNoDirectory
	}
	n.requester.tokens.requestToken(c)
	return nil
}

// Deadline returns when the call's lease expires if the node receives no further message. The
// second result is false if the call holds no lease.
func (n *Core) Deadline(now Instant, call CallID) (Instant, bool) {
	n.runUntilIdle(now)
	c := n.requester.callers.lease(call)
	if c == nil {
		return 0, false
	}
	until := n.requester.validity.leaseDeadlines(c.local.req).until
	return until, until > n.env.now
}

// Leaseholder returns the call that has the lease of a lock on this node. The lease may have
// expired since the last step; see [Core.Deadline].
func (n *Core) Leaseholder(lock string) (CallID, bool) {
	l := n.requester.table.locals[lock]
	if l == nil || l.lease == nil {
		return 0, false
	}
	return l.lease.id, true
}

// Shutdown fails all waiting calls, releases all leases, sends Goodbye to the members, and refuses
// later calls.
//
// Shutdown does not release a lease that was restored by [Resume] and still awaits [Core.Claim]. If
// there is such a lease, Shutdown sends no Goodbye, and the members keep its grants until they time
// this node out.
func (n *Core) Shutdown(now Instant) {
	n.runUntilIdle(now)
	if n.env.isRunning() {
		n.requester.shutdown()
	}
	n.env.closed = true
	n.runUntilIdle(now)
}

// SetVerbose enables or disables the events that trace requests and grants, from [EventRequested] to
// [EventStartupWaitOver]. They are disabled by default, and they do not affect the protocol.
func (n *Core) SetVerbose(on bool) { n.env.verbose = on }
