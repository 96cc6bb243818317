// Package mutant names deliberate faults of the protocol core. A test that
// breaks a rule shows that the checkers of the simulator would see it; a checker
// that never fails proves nothing. Only packages below node can import this one,
// and a Set with anything in it can be made only here, so no user of the core can
// switch a rule off.
package mutant

//go:generate go run golang.org/x/tools/cmd/stringer@v0.52.0 -type Mutant

// Mutant is one rule taken out, or done wrong.
type Mutant uint8

// The faults, in the order of the rules that they break (node's package comment).
const (
	ManyGrants            Mutant = iota + 1 // R1: a member grants whoever asks
	NoInquire                               // R6: a member never asks for a grant back
	LatestFirst                             // R2: the latest request is served first
	DeadServed                              // R2: the dead are served, too
	NoYieldNumbers                          // R7: a Yield with any number takes the grant back
	NoVoteSilence                           // R14: a member gives the other vote at once
	LongVotes                               // R14: a vote counts as long as a grant
	VoteFromOtherEcho                       // R14: a vote counts from the echo of any later answer
	QuarantineVotes                         // R14: a member votes in quarantine
	NoVotes                                 // R14, R19, R34: votes do not matter
	ReleaseEndsAny                          // R8: a Release ends whatever its sender has
	SilenceFrees                            // R9: a Validate that is not answered within T/4 frees
	ShortLease                              // R10: a member ends a session after 0.9 T
	NoSessionNumbers                        // R10, R11: grants of an ended session count again
	StaleIncarnation                        // R11: messages to a former incarnation are taken
	NoQuarantine                            // R13: a member that restarts grants at once
	ShortQuarantine                         // R13: the quarantine lasts 0.7 T
	QuarantineHolding                       // R13: a holder's Request is granted in quarantine
	OneRequest                              // R16: a Request is sent once only
	QueuedIsFinal                           // R16: a Request is not repeated once it was queued
	FreshFromReceipt                        // R17: a grant counts from when an answer came
	PreviousRenewed                         // R17: a restarted member renews what its former incarnation granted
	YieldForgotten                          // R18: a grant that was yielded counts when it comes again
	YieldOnlyNamed                          // R18: Inquire gives up only the grant of that very number
	YieldNotRepeated                        // R18: a grant that was yielded is ignored when it comes again
	MajorityOfGrants                        // R19: any majority of grants holds, no quorum of the tree is needed
	InputBeforeTime                         // R20: input is looked at before the deadline
	LossForgiven                            // R20: an answer up to T/4 after the deadline brings the lock back
	NoDetour                                // R21: who waits behind a dead one goes on waiting
	NoSilence                               // R22: a requester that hears nothing goes on talking
	NoProbes                                // R22: it never asks whether the member can be heard again
	NoWithdrawal                            // R23: a half-connected requester keeps its place
	HandoffForever                          // R25: local callers go first for ever
	RenewAfterUnlock                        // a holder keeps its grants after Unlock, and says that it holds
	PredecessorIsRival                      // R30: a member takes the past of a node for another process
	OwnTimeOnly                             // R31: timestamps do not follow those of others
	NotReplaced                             // R30: a node goes on though another process has its name
	NoReleaseOfReplaced                     // "to all that were asked": Release goes only to those wanted now
	TokenWithoutCommit                      // R27: the first proposal is the token
	TokenByOne                              // R27: one member that takes the token is enough
	TokenByGranters                         // R27: a token is fixed by the members that grant
	HighWaterNotRead                        // R28: a restarted member starts from its wall clock alone
	HighWaterInQuarantine                   // R28: floors are read at the start
	HighWaterOfOneFewer                     // R28: floors are read from one member too few
	ForceFrees                              // R35: a member takes its grant back from a hold that is to end by force
	AnyList                                 // R38: grants and votes count whatever lists their answers name
	VotesOfAnyList                          // R38: votes do
	AllListsOnly                            // R38: a lock is held only by all known lists together
	QuarantineRenews                        // R38: a first grant counts by answers from the quarantine
	NotTakenUp                              // R39: a member names its own list only
	TakenUpAtOnce                           // R39: it does not let the other one go first
	LeftByHalf                              // R40: half of a list drops it without hearing the other half
	LeftByFewer                             // R40: a list is dropped when one member too few has left it
	YoungHasLeft                            // R40: young members count as having left
	FloorsNotCarried                        // R41: a list is dropped without the floors of its members
	FloorsOfHalf                            // R41: the floors of half of a list suffice while lists change
	RecordIgnored                           // R42: a member that starts does not name the lists of its record
	HeirsNotRecorded                        // R42: a list leaves the record, and those that it was left for do not enter it
	FormerListForgotten                     // R43: a member that gets another list forgets the former one
	ClientsSilent                           // R44: a client does not say whom to ask
	OwnTTLOnly                              // R45: the quarantine goes by the own T alone
	GrantsNotSaved                          // R46: the Memory has no grants
	VotesNotSaved                           // R46: nor the latest vote
	HighWaterNotSaved                       // R46: nor the floors
	QuarantineNotSaved                      // R46: nor what is left of a quarantine
	IDsNotSaved                             // R46: request ids begin anew
	ProposalNotSaved                        // R46: the highest token proposed is forgotten
	ReleasedAndSaved                        // R46: a lease is released, and goes on in the next process
	CheckpointUsedTwice                     // R47: the driver does not remove a Memory that it uses
	OtherClock                              // R47: it uses one from before a reboot
	OldCheckpoint                           // R47: a Memory of any age is used
	EchoesFresh                             // R47: grants count as if no time had passed since the stop
	DowntimeIgnored                         // R47: so do deadlines
	ResumedWithNewList                      // R47: a member that resumes with another list forgets the former one
	NotDrained                              // R48: the driver stops without asking all members
	UnclaimedRenewed                        // R49: a lease whose caller is absent is renewed
	UnclaimedForced                         // R49: a Force ends it
	UnclaimedReleased                       // R49: a stop without a Memory releases it
	PlaceNotSaved                           // R50: who waited stands last
	CachedBlindly                           // R51: a caller gets a kept lock as if all members had just answered
	CachedForever                           // R51: a kept lock is released only when another node asks
	CachedUnderContention                   // R51: a lock is kept though another node waits
	CachedAsHeld                            // R51: a lock is kept though members were told that it is held
	CacheNotReleased                        // R52: a kept lock is released only when its time is up
	EndlessBackOff                          // R53: a queued waiter doubles its pause without end
	NoGrace                                 // R26: a TryLock fails at the first word that another holds
	DeadlineRetracted                       // R54: a deadline moves back when the answers behind it are discarded
	SuspectGranted                          // R2: a suspected node gets the grant if no other node waits
	WallClock                               // the driver tells the time of the wall clock, which jumps
	endOfMutants
)

// EagerCaching breaks no promise: nodes keep a lock from its first Unlock on, and for T/4 (R51), so that
// tests meet kept locks all the time.
const EagerCaching = endOfMutants

// All returns every fault.
func All() []Mutant {
	faults := make([]Mutant, 0, endOfMutants-1)
	for f := Mutant(1); f < endOfMutants; f++ {
		faults = append(faults, f)
	}
	return faults
}

// Named returns the fault of that name, false when there is none.
func Named(name string) (Mutant, bool) {
	for _, f := range All() {
		if f.String() == name {
			return f, true
		}
	}
	return 0, false
}

// Set is a set of faults. The zero Set breaks nothing.
type Set struct{ bits [2]uint64 }

// Of returns the set of the given faults.
func Of(faults ...Mutant) Set { return new(Set).With(faults...) }

// With returns s and the given faults.
func (s *Set) With(faults ...Mutant) Set {
	more := *s
	for _, f := range faults {
		more.bits[f/64] |= 1 << (f % 64)
	}
	return more
}

// Has reports whether f is in s.
func (s *Set) Has(f Mutant) bool { return s.bits[f/64]&(1<<(f%64)) != 0 }

// Override sets *condition to value if m is in s. It lets the core compute a condition as the rule
// states it, and apply the mutant in a separate statement that a reader can skip.
func (s *Set) Override(m Mutant, condition *bool, value bool) {
	if s.Has(m) {
		*condition = value
	}
}
