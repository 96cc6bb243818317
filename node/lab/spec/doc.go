// Package spec is the specification of the dmutex protocol: the statement of why a lock has either
// one exclusive holder or only readers and slots, and why its fencing tokens rise.
//
// The specification is plain Go, and it is used in two ways. A test translates it to SMT-LIB, and
// the solvers z3 and cvc5 prove its theorems for any number of members, versions and steps. The
// simulator executes it beside the real protocol cores, and fails a run in which a core takes a
// step that the specification does not allow. The rules are therefore proved, and simulated runs
// are checked against them. The code of package node is not verified.
//
// The package exists to be read, and it is not part of the compatibility promise.
//
// # Reading the specification
//
//	lock.go     the state, the steps of members and requesters, and when a lock is held
//	token.go    the steps that commit a fencing token, and the ceilings that outlast a crash
//	version.go  the steps that change the members
//	move.go     the steps that move a grant from a waiter to a holder
//	proof.go    the assumptions, the theorems, and the invariants from which the theorems follow
//	run.go      the code that executes the specification; the solvers do not read this file
//
// A method of [Lock] without a result is a step. Any step may happen at any time and with any
// arguments, provided that each condition that it passes to require is true. A condition that
// corresponds to rules in the documentation of package node starts with their numbers.
//
// The specification allows more than the protocol does. Members grant and vote as they like, and
// requesters yield when they like, so queues, timestamps and Inquire do not appear. There is no
// network either. A message that was sent may be used at any later time, any number of times, or
// never, which covers loss, duplication, delay and reordering. A pause or a crash is simply the
// absence of steps.
//
// # What is not proved
//
// The specification says nothing about liveness, or about the values of locks. The Spin models in
// node/lab/model check the rules of values within bounds. The specification makes these
// assumptions:
//
//   - All nodes agree on the voters of each version, and consecutive versions differ by one voter.
//     The Spin models in node/lab/model check that within bounds.
//   - The lease TTL never changes.
//   - Only one process at a time uses a member's state directory. A snapshot rolls back only its
//     ceiling, and the member knows the agreed time before it accepts another token.
//   - Integers do not overflow.
//
// The simulator cannot see when a request begins to hold a lock, so it does not take the steps of
// move.go. It checks their consequence instead: no lease relies on a grant after its move.
//
// Nor does it take the step Restore. After a snapshot, it checks only the guarantees.
//
// The steps use true time. theoremDrift proves that drifting clocks can measure the intervals, but
// only the simulator checks that the nodes measure them in that way.
//
// The translator is part of this project and must be trusted. docs/internals/TESTING.md describes
// how it is tested.
package spec
