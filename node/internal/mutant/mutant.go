// Package mutant names deliberate bugs in the protocol core. A checker that never fails proves
// nothing, so tests enable each mutant and require that some checker catches it.
//
// Only packages below node can import this package, and only this package can construct a [Set]
// that is not empty. Users of the core therefore cannot enable a mutant.
package mutant

//go:generate go run golang.org/x/tools/cmd/stringer@v0.52.0 -type Mutant

// Mutant is one rule that is omitted or implemented incorrectly.
type Mutant uint8

// The mutants, with the rules of package node that they violate.
const (
	ManyGrants        Mutant = iota + 1 // R1: A member grants every request.
	NoInquire                           // R6: A member never sends Inquire.
	LatestFirst                         // R2: The latest request is served first.
	DeadServed                          // R2: Suspected nodes are not skipped.
	NoYieldNumbers                      // R7: A Yield with any number revokes the grant.
	NoVoteSilence                       // R14: A member changes its vote without a gap.
	LongVotes                           // R14: A vote is valid for as long as a grant.
	VoteFromOtherEcho                   // R14: Any reply renews a vote.
	QuarantineVotes                     // R14: A member votes in quarantine.
	NoVotes                             // R19, R34: Votes are ignored.
	ReleaseEndsAny                      // R8: A Release ends any request of its sender.
	SilenceFrees                        // R9: An unanswered Validate frees the grant.
	ShortLease                          // R10: A session times out too early.
	NoSessionNumbers                    // R11: Grants of an ended session count again.
	StaleIncarnation                    // R11: Messages of stale incarnations are accepted.
	NoQuarantine                        // R13: A restarted member grants at once.
	ShortQuarantine                     // R13: The quarantine is too short.
	QuarantineHolding                   // R13: A holder's Request is granted in quarantine.
	OneRequest                          // R16: A Request is never repeated.
	QueuedIsFinal                       // R16: A queued Request is never repeated.
	// R17: Validity is measured from the receipt of a reply.
	FreshFromReceipt
	PreviousRenewed       // R17: A member renews its predecessor's grants.
	YieldForgotten        // R18: A duplicate of a yielded grant counts.
	YieldOnlyNamed        // R18: Only a grant that has arrived is yielded.
	YieldNotRepeated      // R18: A lost Yield is never repeated.
	MajorityOfGrants      // R19: Any majority of grants satisfies the tree rule.
	InputBeforeTime       // R20: Input is handled before deadlines are checked.
	LossForgiven          // R20: A late reply revives a lease.
	NoDetour              // R21: A waiter does not route around a dead owner.
	NoSilence             // R22: A silent member is never suspected.
	NoProbes              // R22: A suspected member is never probed.
	NoWithdrawal          // R23: A request without a majority is not withdrawn.
	HandoffForever        // R25: Local handoffs are unbounded.
	RenewAfterUnlock      // A node keeps its grants after Unlock.
	PredecessorIsRival    // R30: A dead process is reported as a duplicate.
	OwnTimeOnly           // R31: Timestamps ignore those of other nodes.
	NotReplaced           // R30: A replaced node keeps running.
	NoReleaseOfReplaced   // Substituted members get no Release.
	TokenWithoutCommit    // R27: The first proposal becomes the token.
	TokenByOne            // R27: One acceptance commits a token.
	TokenByGranters       // R27: A tree quorum commits a token.
	HighWaterNotRead      // R28: A restarted member skips recovery.
	HighWaterInQuarantine // R28: Recovery runs during the quarantine.
	HighWaterOfOneFewer   // R28: Recovery uses one member too few.
	ForceFrees            // R35: A member revokes the grant of a forced lease.
	// R38: grants and votes count whatever lists their answers name
	AnyList
	VotesOfAnyList // R38: votes do
	AllListsOnly   // R38: a lock is held only by all known lists together
	// R38: a first grant counts by answers from the quarantine
	QuarantineRenews
	NotTakenUp    // R39: a member names its own list only
	TakenUpAtOnce // R39: it does not let the other one go first
	// R40: half of a list drops it without hearing the other half
	LeftByHalf
	// R40: a list is dropped when one member too few has left it
	LeftByFewer
	YoungHasLeft // R40: young members count as having left
	// R41: a list is dropped without the floors of its members
	FloorsNotCarried
	// R41: the floors of half of a list suffice while lists change
	FloorsOfHalf
	// R42: a member that starts does not name the lists of its record
	RecordIgnored
	// R42: a list leaves the record, and those that it was left for do not enter it
	HeirsNotRecorded
	// R43: a member that gets another list forgets the former one
	FormerListForgotten
	ClientsSilent       // R44: a client does not say whom to ask
	OwnTTLOnly          // R45: The quarantine ignores other lease TTLs.
	GrantsNotSaved      // R46: The checkpoint lacks the grants.
	VotesNotSaved       // R46: The checkpoint lacks the latest vote.
	HighWaterNotSaved   // R46: The checkpoint lacks the high-water mark.
	QuarantineNotSaved  // R46: The checkpoint lacks the remaining quarantine.
	IDsNotSaved         // R46: Request IDs restart from zero.
	ProposalNotSaved    // R46: The checkpoint lacks the latest proposed token.
	ReleasedAndSaved    // R46: A saved lease is also released.
	CheckpointUsedTwice // R47: The driver does not remove a used checkpoint.
	OtherClock          // R47: A checkpoint is used after a reboot.
	OldCheckpoint       // R47: A checkpoint of any age is used.
	EchoesFresh         // R47: The downtime does not count against grants.
	DowntimeIgnored     // R47: The downtime does not count against deadlines.
	ResumedWithNewList  // R47: A member that resumes forgets its previous list.
	NotDrained          // R48: The driver stops without draining.
	UnclaimedRenewed    // R49: An unclaimed lease is renewed.
	UnclaimedForced     // R49: A Force ends an unclaimed lease.
	UnclaimedReleased   // R49: Shutdown releases an unclaimed lease.
	PlaceNotSaved       // R50: A resumed waiter loses its place.
	// R51: A cached lock is reused without a validity check.
	CachedBlindly
	CachedForever         // R51: A cached lock never expires.
	CachedUnderContention // R51: A lock is cached while another node waits.
	CachedAsHeld          // R51: A lock is cached that members consider held.
	CacheNotReleased      // R52: Contention does not release a cached lock.
	EndlessBackOff        // R53: The retry interval grows without bound.
	NoGrace               // R26: A TryLock does not wait for a Release in flight.
	DeadlineRetracted     // R54: A deadline can move back.
	SuspectGranted        // R2: A suspected node is granted if it waits alone.
	// The driver uses the wall clock as the monotonic clock.
	WallClock
	endOfMutants
)

// EagerCaching violates no guarantee. It makes nodes cache a lock from its first Unlock on and for
// longer (R51), so that tests encounter cached locks frequently.
const EagerCaching = endOfMutants

// All returns every mutant.
func All() []Mutant {
	mutants := make([]Mutant, 0, endOfMutants-1)
	for m := Mutant(1); m < endOfMutants; m++ {
		mutants = append(mutants, m)
	}
	return mutants
}

// Named returns the mutant with the given name, or false if there is none.
func Named(name string) (Mutant, bool) {
	for _, m := range All() {
		if m.String() == name {
			return m, true
		}
	}
	return 0, false
}

// Set is a set of mutants. The zero value enables none.
type Set struct{ bits [2]uint64 }

// Of returns the set of the given mutants.
func Of(mutants ...Mutant) Set { return new(Set).With(mutants...) }

// With returns the union of s and the given mutants.
func (s *Set) With(mutants ...Mutant) Set {
	result := *s
	for _, m := range mutants {
		result.bits[m/64] |= 1 << (m % 64)
	}
	return result
}

// Has reports whether m is in s.
func (s *Set) Has(m Mutant) bool { return s.bits[m/64]&(1<<(m%64)) != 0 }

// Override sets *condition to value if m is in s. It lets the core compute a condition as the rule
// states it, and apply the mutant in a separate statement that a reader can skip.
func (s *Set) Override(m Mutant, condition *bool, value bool) {
	if s.Has(m) {
		*condition = value
	}
}
