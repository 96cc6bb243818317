package node

import (
	"cmp"

	"github.com/treequorum/dmutex/node/membership"
)

// PersistentState is what a node keeps in its state directory. The zero value is an empty
// directory. The driver stores it as JSON, so the names of its fields must never change.
type PersistentState struct {
	Membership membership.State
	// Ceiling is at least as high as every fencing token that the member has accepted (R41).
	Ceiling uint64
	// StartupWait is the longest T(1+d) under which a reply of the member may still be valid (R45).
	StartupWait Duration
	// Copied is the latest version for which the member has copied all values (V9 of package value).
	Copied uint64
	// Contact names a voter that answered when this node was last a learner. If the node has no
	// values, that voter is the better one for a recovery.
	Contact string `json:",omitempty"`
}

// Valid reports whether a node could have written s.
func (s PersistentState) Valid() bool {
	return s.Membership.Valid() && s.Ceiling <= MaxToken && s.Copied <= membership.MaxVersion &&
		0 <= s.StartupWait && s.StartupWait <= maxStartupWait
}

// recoveryGap is how far Recover raises the tokens. It exceeds the number of tokens that the lost
// voters can plausibly have accepted without this node.
const recoveryGap = 1 << 32

// Recover returns the state in which the named node is the only voter of its cluster. It is the
// remedy for a majority that is lost for good, and it is unsafe if that majority is still running.
// The node must be stopped, and its checkpoint must be removed. The argument wall is the wall clock
// in nanoseconds, and random is any random number. Recover returns an error if s belongs to no
// cluster.
func (s PersistentState) Recover(name string, wall int64, random uint64) (PersistentState, error) {
	known := s.Ceiling
	if c := s.Membership.Configuration; c != nil {
		known = max(known, c.HighWater)
	}
	mark := recoveryMark(known, uint64(max(0, wall)/int64(Microsecond)))
	recovered, err := s.Membership.Recover(name, mark, random)
	if err != nil {
		return PersistentState{}, err
	}
	return PersistentState{Membership: recovered, Ceiling: mark, StartupWait: s.StartupWait}, nil
}

// recoveryMark returns the number above which tokens continue after a recovery, given the highest
// token that the node may know and its wall clock in microseconds.
//
// Early proposals skip numbers, but never beyond the wall clock (R66). Tokens are therefore ahead
// of the wall clock only after a recovery, and by at most recoveryGap. The gaps of several
// recoveries must not add up, because a backup from before them may be restored next.
func recoveryMark(known, wall uint64) uint64 {
	const margin = 1 << 24               // It covers some restarts, each of which raises a ceiling (R41).
	if known > wall+recoveryGap+margin { // The wall clock is slow.
		return known + recoveryGap
	}
	return max(wall+recoveryGap, known+margin)
}

// disk tracks the writes to the state directory. A node acts only on what is written (R43).
type disk struct {
	present bool            // The node has a state directory.
	written PersistentState // The state that the latest successful write stored.

	// The node may have sent messages without a directory ID until this time.
	anonymousUntil Instant

	writing           *PersistentState  // The outstanding write, or nil.
	writingMembership *membership.State // The result of membership.Machine.State in that write.
	failing           bool              // The latest write failed.
	retryAt           Instant           // No write starts before this time.
	errorText         string            // The argument of the latest Core.SetDiskError.
	warningText       string            // The argument of the latest Core.SetDiskWarning.

	contact      string  // The next PersistentState.Contact.
	contactUntil Instant // No other voter replaces the contact before this time.
}

// noteContact keeps PersistentState.Contact at a voter that answers this learner.
func (n *Core) noteContact(m *Message) {
	d := &n.env.disk
	if n.env.membership.IsVoter() || !n.env.latest().Committed() || !n.env.latest().Has(m.sender()) {
		return
	}
	if m.From == d.contact || n.env.now >= d.contactUntil {
		d.contact = m.From
		d.contactUntil = n.env.now.Add(n.env.timing.ttl)
	}
}

// PersistentState returns the state that is known to be written. It is zero without a directory.
func (n *Core) PersistentState() PersistentState { return n.env.disk.written }

// Written reports the result of the write that [Output].Write requested. The argument ok must be
// true only if the state will survive a power failure. After a failure, the directory may contain
// either the previous or the new state, and the node requests another write later.
func (n *Core) Written(now Instant, ok bool) {
	n.runUntilIdle(now)
	defer n.runUntilIdle(now)
	d := &n.env.disk
	state := d.writing
	if state == nil {
		return
	}
	d.writing = nil
	d.failing = !ok
	if !ok {
		d.retryAt = n.env.now.Add(n.env.timing.retry)
		return
	}
	if d.anonymousUntil == forever {
		d.anonymousUntil = n.env.now
	}
	d.written = *state
	if !n.env.cfg.Standalone {
		n.env.membership.Written(d.writingMembership)
		n.followMembership()
	}
	if n.member.starting && n.env.now >= n.member.startup.at { // Only this write delayed the first grant.
		n.env.timers.set(&n.member.startup, n.env.now)
	}
}

// nextWrite returns the state to write, or nil if no write is due.
func (mb *member) nextWrite() *PersistentState {
	d := &mb.env.disk
	if !d.present || d.writing != nil || mb.env.now < d.retryAt || mb.env.stopped {
		return nil
	}
	state := mb.env.membership.State()
	startupWait := mb.env.timing.startupWait
	if mb.starting { // R45: replies of the previous process may still be valid.
		startupWait = max(startupWait, d.written.StartupWait)
	}
	if c := state.Configuration; c.Committed() {
		mb.highWater.reserve(c.HighWater)
	}
	copied := mb.env.valueMachine.Copied()
	contact := cmp.Or(d.contact, d.written.Contact)
	if mb.env.membership.IsWritten() && mb.highWater.ceiling == d.written.Ceiling && copied == d.written.Copied &&
		contact == d.written.Contact && startupWait == d.written.StartupWait && !d.failing {
		return nil
	}
	d.writing = &PersistentState{
		Membership:  *state,
		Ceiling:     mb.highWater.ceiling,
		StartupWait: startupWait,
		Copied:      copied,
		Contact:     contact,
	}
	d.writingMembership = state
	if mb.env.cfg.Standalone { // Preserve what the directory knew of a cluster.
		d.writing.Membership = d.written.Membership
	}
	return d.writing
}

// startupWaitIsWritten reports whether the next process would wait long enough for the replies of
// this one to expire (R45).
func (env *environment) startupWaitIsWritten() bool {
	return !env.disk.present || env.disk.written.StartupWait >= env.timing.startupWait
}
