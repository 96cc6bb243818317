package node

import (
	"slices"

	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// This file connects a node to its value.Machine.

// Values gives access to the durable values of a node's locks. Package value describes them. Its
// methods are methods of the [Core] in every respect: they do not block, they are not safe for
// concurrent use, and they may produce output.
type Values struct{ n *Core }

// Values returns the part of the node's API that concerns values.
func (n *Core) Values() Values { return Values{n} }

// Read starts to read the value of a call's lock. It returns false if the call holds no exclusive
// lease. Otherwise the result is [EventValue], unless the lease ends first. A call may have one
// Read or Write in progress.
//
// The value in the result is tentative, because it may stem from a write that has failed. It counts
// as read only after a Write has succeeded, which may write the same value. A failed Read has
// changed nothing.
func (v Values) Read(now Instant, call CallID, space value.Space) bool {
	v.n.runUntilIdle(now)
	defer v.n.runUntilIdle(now)
	c := v.n.requester.callers.exclusiveLease(call)
	if c == nil {
		return false
	}
	key := value.Key{Space: space, Lock: c.local.name}
	ballot, promises := v.n.requester.tokens.takePromises(c.local.req)
	if promises != nil && space != value.SpaceJobNote {
		v.n.env.valueMachine.ReadEarly(uint64(call), key, ballot, promises)
	} else {
		v.n.env.valueMachine.Read(uint64(call), key)
	}
	return true
}

// Write starts to replace the value that the call's latest Read has returned. It returns false if
// the call holds no exclusive lease. Otherwise the result is [EventValue], unless the lease ends
// first. A Write that fails or gets no result may still have happened, and must be followed by a
// Read.
func (v Values) Write(now Instant, call CallID, space value.Space, next value.Value) bool {
	v.n.runUntilIdle(now)
	defer v.n.runUntilIdle(now)
	c := v.n.requester.callers.exclusiveLease(call)
	if c != nil {
		v.n.env.valueMachine.Write(uint64(call), value.Key{Space: space, Lock: c.local.name}, next)
	}
	return c != nil
}

// Scan starts to read one value or one page of values without their locks. The result is
// [EventValue] with the returned round. It arrives within a lease TTL and a quarter. The driver
// must limit the number of scans in progress.
func (v Values) Scan(now Instant, q value.Query) (round uint64) {
	v.n.runUntilIdle(now)
	defer v.n.runUntilIdle(now)
	v.n.requester.heartbeat.wake()
	return v.n.env.valueMachine.Scan(q)
}

// Time returns the wall clocks of the voters, in nanoseconds since the Unix epoch. Values expire by
// the time that a majority of those clocks has reached. The failure is NoQuorum if fewer
// than a majority have reported their clocks within a lease TTL. It is ClocksDisagree if those
// clocks are too far apart. A resting client uses the clocks that it knew before its rest (R71).
func (v Values) Time(now Instant) (value.Clocks, value.Failure) {
	v.n.runUntilIdle(now)
	return v.n.env.valueMachine.Time()
}

// Appended reports the result of the batch that [Output].Append requested. The argument ok must be
// true only if the batch, all earlier batches and [Config].Log will survive a power failure.
// After a failure, the node requests another batch later.
func (v Values) Appended(now Instant, ok bool) {
	v.n.runUntilIdle(now)
	v.n.env.valueMachine.Appended(ok)
	v.n.runUntilIdle(now)
}

// Operations returns the number of calls of Read and Write that have no result yet.
func (v Values) Operations() int { return v.n.env.valueMachine.Operations() }

// Records returns the member's records in a new slice. A log that contains them may replace the
// present log and the outstanding batch.
func (v Values) Records() []*value.Record { return v.n.env.valueMachine.Records() }

// CaughtUp returns the members' time before which the member has every finished write, in
// nanoseconds since the Unix epoch. It is zero if the member has never caught up with the others.
func (v Values) CaughtUp() int64 { return v.n.env.valueMachine.CaughtUp() }

// startValues creates the value machine.
func (n *Core) startValues(cfg *Config) {
	n.env.valueMachine = value.New(value.Config{
		Name:       cfg.Name,
		TTL:        int64(n.env.timing.ttl),
		Pace:       int64(n.env.timing.pace),
		ClockError: int64(n.env.cfg.Limits.ClockError),
		Limit:      n.env.cfg.Limits.Values,
		Seed:       cfg.seed(),
		Durable:    n.env.disk.present,
		Copied:     n.env.disk.written.Copied,
	}, cfg.Log, valueHost{host{n}})
}

// handleValue passes a message to the value machine. Value messages belong to no session, because
// their effects are durable.
func (n *Core) handleValue(m *Message) {
	ours := n.env.latest().Committed() && m.Cluster == n.env.latest().Cluster
	reply := m.Type.FromMember()
	wellFormed := m.Value != nil && m.Value.Kind.IsReply() == reply
	served := reply || n.env.grantsTo(m.From)
	if ours && wellFormed && served {
		n.env.valueMachine.Step(m.header(), m.Value)
	}
}

// mustEmptyLog reports whether a learner has yet to empty its log durably (V12 of package value).
func (n *Core) mustEmptyLog() bool {
	learner := n.env.disk.present && n.env.membership.Configuration().Committed() && !n.env.membership.IsVoter()
	empty := !n.env.isVoter && n.env.valueMachine.MayJoin() && n.env.disk.written.Copied == 0
	return learner && !empty
}

// wallClocks implements the method WallClocks of value.Host.
func (env *environment) wallClocks() (reached, bound int64, ok bool) {
	clocks := env.knownWallClocks()
	majority := env.latest().majority()
	if len(clocks) < majority {
		return 0, value.Never, false // Any time is possible.
	}
	return clocks[len(clocks)-majority], clocks[majority-1], true
}

// agreedWallClock returns the time that the wall clocks of a majority have reached. It fails unless the
// clocks of some majority differ by at most twice the permitted error, because otherwise too many are wrong.
func (env *environment) agreedWallClock() (wall int64, agree bool) {
	clocks := env.knownWallClocks()
	majority := env.latest().majority()
	for i := 0; i+majority <= len(clocks); i++ {
		if Duration(clocks[i+majority-1]-clocks[i]) <= 2*env.cfg.Limits.ClockError {
			return clocks[len(clocks)-majority], true
		}
	}
	return 0, false
}

// knownWallClocks returns the wall clocks that the voters have recently reported, in ascending order.
func (env *environment) knownWallClocks() (clocks []int64) {
	for _, i := range env.latest().peers {
		if wall, known := env.wallClockOf(&env.peers[i]); known {
			clocks = append(clocks, wall)
		}
	}
	slices.Sort(clocks)
	return clocks
}

// wallClockOf returns the wall clock of a member, if the member has reported it within a lease TTL.
func (env *environment) wallClockOf(p *peer) (wall int64, known bool) {
	if p.wallAt == 0 || env.now >= p.wallAt.Add(env.timing.ttl) {
		return 0, false
	}
	return min(max(0, int64(env.now)+p.wallOffset), value.Never), true
}

// valueHost implements value.Host.
type valueHost struct{ host }

func (h valueHost) WallClocks() (reached, bound int64, ok bool) { return h.n.env.wallClocks() }

func (h valueHost) Configurations() []*membership.Configuration {
	var configs []*membership.Configuration
	for _, l := range h.n.env.layouts {
		configs = append(configs, l.Configuration)
	}
	return configs
}

func (h valueHost) IsVoter() bool {
	return h.n.env.latest().Committed() && h.n.env.disk.present && h.n.env.latest().Has(h.n.env.membership.Self())
}

func (h valueHost) IsLearner() bool {
	return h.n.env.latest().Committed() && h.n.env.disk.present && !h.n.env.isVoter && !h.IsVoter()
}

func (h valueHost) AllVotersWritable() bool {
	return !slices.ContainsFunc(h.n.env.latest().peers, func(i int) bool {
		p := h.n.peerStatus(&h.n.env.peers[i])
		return !p.Up || p.Condition.DiskError != ""
	})
}

func (h valueHost) VotersUp() int { return h.n.env.latest().members.Intersect(h.n.env.upSet()).Len() }

func (h valueHost) QuorumUp() bool { return h.n.env.hasQuorum(h.n.env.upSet()) }

func (h valueHost) Send(to string, m *value.Message) {
	t := MsgValue
	if m.Kind.IsReply() {
		t = MsgValueReply
	}
	if h.n.env.isRunning() {
		h.n.env.send(&Message{Type: t, To: to, Value: m})
	}
}

func (h valueHost) Answered(from string, sent int64) {
	if p := h.n.env.peer(from); p != nil {
		h.n.env.noteAnswer(p, Instant(sent))
	}
}

func (h valueHost) RetryFrom(to string, sent int64) int64 {
	if p := h.n.env.peer(to); p != nil {
		return int64(h.n.env.retryFrom(p, Instant(sent)))
	}
	return sent
}

func (h valueHost) HighWater(lock string) uint64 { return h.n.member.markOf(lock) }

func (h valueHost) HighestToken() uint64 {
	highest := h.n.member.highWater.highest
	for _, i := range h.n.env.latest().peers {
		highest = max(highest, h.n.env.peers[i].highestToken)
	}
	return highest
}

func (h valueHost) Raise(mark uint64) { h.n.member.highWater.raise(mark) }

func (h valueHost) Covers(ballot uint64) bool {
	hw := &h.n.member.highWater
	hw.reserveProposed(ballot)
	if h.n.member.starting || !hw.mayAccept(ballot) {
		return false
	}
	// The other voters and the next configuration learn of the ballot in this way. A new voter can
	// then copy its record at once.
	hw.highest = max(hw.highest, ballot)
	return true
}

func (h valueHost) Promise(lock string, ballot uint64, from string, round uint64) bool {
	// No request has an ID without an incarnation, so a ballot never passes for a repeated Commit.
	proposal := acceptedToken{token: ballot, from: from, id: RequestID{Counter: round}}
	return h.n.member.accept(lock, proposal)
}

func (h valueHost) NextBallot(call, mark uint64) uint64 {
	r := h.n.requester.callers.byID[CallID(call)].local.req
	ballot := max(r.highestToken(), mark) + 1
	r.token.proposed = min(ballot, MaxToken)
	return ballot
}

func (h valueHost) IncludesGranters(call, version uint64, voters []string) bool {
	r := h.n.requester.callers.byID[CallID(call)].local.req
	i := slices.IndexFunc(h.n.env.layouts, func(l layout) bool { return l.Version == version })
	return h.n.requester.tokens.includesGranters(r, &h.n.env.layouts[i], h.n.env.numbersOf(voters))
}

func (h valueHost) RequestAllGrants(call uint64) {
	r := h.n.requester.callers.byID[CallID(call)].local.req
	r.token.refused = true
	h.n.requester.table.schedule(r)
}

func (h valueHost) Report(call, round uint64, result *value.Result) {
	h.n.env.emit(Event{Type: EventValue, Call: CallID(call), Round: round, Value: result})
	if result.Failure == value.Conflict {
		// Another node has held the lock, so this lease has expired on the clocks of the members.
		l := h.n.requester.callers.byID[CallID(call)].local
		h.n.requester.callers.endLease(l, LossExpired, "")
		h.n.requester.endRequest(l.req)
	}
}
