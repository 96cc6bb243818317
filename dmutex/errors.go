package dmutex

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
)

// The errors of this package, for errors.Is. Those that carry facts are also
// types, for errors.As: [BusyError], [NoQuorumError], [LostError],
// [PeersDifferError], and [QuarantineError] and [UnreachedError] of [Node.Ready].
var (
	// ErrBusy says that somebody else has the lock, or stands before this
	// caller in its queue.
	ErrBusy = errors.New("dmutex: lock is busy")
	// ErrNoQuorum says that too few members answer for anybody to get a lock.
	ErrNoQuorum = errors.New("dmutex: no quorum of members answers")
	// ErrLost says that the lease ended before it was unlocked.
	ErrLost = errors.New("dmutex: lock was lost")
	// ErrNotHeld says that the lock is not held: the lease was unlocked before, or
	// [Node.ForceUnlock] found no such hold.
	ErrNotHeld = errors.New("dmutex: lock is not held")
	// ErrDeadlock means that Lock was called with the context of a lease of the same lock on the
	// same node. Locks are not reentrant, so the call would wait for its own caller.
	ErrDeadlock = errors.New("dmutex: deadlock")
	// ErrClosed says that the node is closed, or had to stop.
	ErrClosed = errors.New("dmutex: node is closed")
	// ErrSuspended ends a lease that Close has passed on to the next process, see [WithTicket]. It matches ErrClosed.
	ErrSuspended = fmt.Errorf("%w, and has left the lock to its next process", ErrClosed)
	// ErrPeersDiffer says that other members run with a different configuration.
	// Granting locks together with them would not be safe.
	ErrPeersDiffer = errors.New("dmutex: peers have a different configuration")
	// ErrOverloaded means that a limit has been reached, and that the caller should try again
	// later. At most 10,000 calls of one node can hold or wait for locks, and at most 4,096 nodes
	// can wait for one lock.
	ErrOverloaded = errors.New("dmutex: overloaded")
	// ErrInvalidName says that the name of a lock, a node, a peer or a cluster, or a
	// label, cannot be used.
	ErrInvalidName = errors.New("dmutex: invalid name")
	// ErrReplaced is the reason in [Node.Err] when another process runs under
	// this node's name.
	ErrReplaced = errors.New("dmutex: another process runs under this node name; stop one of the two")
	// ErrUnlocked is the cause of a lease's context after Unlock.
	ErrUnlocked = errors.New("dmutex: lock was unlocked")
)

// BusyError tells who has the lock. It matches ErrBusy, and the context's error
// when a context ended the wait.
type BusyError struct {
	Waiting // what was known at the end of the wait

	cause error
}

// Error says who has the lock, or who is first in line.
func (e *BusyError) Error() string {
	who := firstInLine(e.Holder, e.Label, e.PID)
	if e.Holds {
		who = fmt.Sprintf("%s has had it for %v%s", e.Holder, roughly(e.Since), inBrackets(e.Label, e.PID))
	}
	return withCause(fmt.Sprintf("dmutex: lock %q is busy: %s", e.Lock, who), e.cause)
}

func firstInLine(holder, label string, pid int) string {
	return cmp.Or(holder, "another caller") + " is first in line" + inBrackets(label, pid)
}

// inBrackets names the caller on a node, as far as it told of itself.
func inBrackets(label string, pid int) string {
	switch {
	case pid == 0 && label == "":
		return ""
	case pid == 0:
		return " (" + label + ")"
	case label == "":
		return fmt.Sprintf(" (pid %d)", pid)
	}
	return fmt.Sprintf(" (%s, pid %d)", label, pid)
}

// roughly cuts digits that people do not need.
func roughly(d time.Duration) time.Duration {
	if d >= 10*time.Second {
		return d.Round(time.Second)
	}
	return d.Round(time.Millisecond)
}

// Is reports whether target is ErrBusy.
func (e *BusyError) Is(target error) bool { return target == ErrBusy }

// Unwrap returns the context's error, when one ended the wait.
func (e *BusyError) Unwrap() error { return e.cause }

// NoQuorumError tells which members do not answer. It matches ErrNoQuorum, and
// the context's error when a context ended the wait. From [Lease.Token] it says that the
// lock is held, but has no fencing token yet.
type NoQuorumError struct {
	Lock     string
	Missing  []string // members that do not answer, sorted
	Starting []string // members that answer, but were started too recently to grant, sorted
	Members  int      // how many members the cluster has
	held     bool     // only the fencing token is missing
	cause    error
}

// tokenWait says why members that do not answer can keep a lease from its fencing token.
const tokenWait = "members that were restarted must first ask the others which tokens were given; start those that are down"

// Error names the missing members.
func (e *NoQuorumError) Error() string {
	var why []string
	if len(e.Missing) > 0 {
		why = append(why, fmt.Sprintf("%s (%d of %d members)", noAnswerFrom(e.Missing), len(e.Missing), e.Members))
	}
	if len(e.Starting) > 0 {
		why = append(why, justStarted(e.Starting))
	}
	what, otherwise := "no quorum"+forLock(e.Lock), "all members are up, but too few answered in time"
	if e.held {
		what, otherwise = fmt.Sprintf("lock %q is held, but has no fencing token yet", e.Lock), "all members answer, but not in time"
	}
	switch {
	case len(why) == 0:
		why = append(why, otherwise)
	case e.held && len(e.Missing) > 0:
		why = append(why, tokenWait)
	}
	return withCause("dmutex: "+what+": "+strings.Join(why, "; "), e.cause)
}

// Is reports whether target is ErrNoQuorum.
func (e *NoQuorumError) Is(target error) bool { return target == ErrNoQuorum }

// Unwrap returns the context's error, when one ended the wait.
func (e *NoQuorumError) Unwrap() error { return e.cause }

// LossReason says why a lease ended before it was unlocked.
type LossReason string

// The reasons of a loss.
const (
	LossExpired  LossReason = "expired"  // the deadline passed while members answered, or while this process was paused
	LossCutOff   LossReason = "cut off"  // too few members could be reached to keep the lock
	LossGivenUp  LossReason = "given up" // its holder stopped working because the deadline was near, see Lease.GiveUp
	LossForced   LossReason = "forced"   // an operator ended the hold, see Node.ForceUnlock
	LossOverdue  LossReason = "overdue"  // it was held for longer than WithMaxHold allows
	LossClosed   LossReason = "closed"   // the node was closed
	LossReplaced LossReason = "replaced" // another process runs under this node's name
)

// LostError tells why a lease ended. It matches ErrLost.
type LostError struct {
	Lock    string
	ID      string // of the request, as Lease.ID
	Reason  LossReason
	Since   time.Duration // expired, cut off or given up: how long before the loss it was last renewed
	Missing []string      // members that did not answer then, sorted; as a rule none in a process that was paused
	By      string        // forced: who asked, in the words of the operator, at most 128 bytes
}

// Error says why the lock was lost.
func (e *LostError) Error() string {
	text := fmt.Sprintf("dmutex: lock %q was lost: %s", e.Lock, e.Reason)
	if e.By != "" {
		text += fmt.Sprintf(" by %q", e.By)
	}
	if e.Since > 0 {
		text += fmt.Sprintf(", not renewed for %v", e.Since.Round(time.Millisecond))
	}
	if len(e.Missing) > 0 {
		text += ", no answer from " + strings.Join(e.Missing, ", ")
	}
	return text
}

// Is reports whether target is ErrLost.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// PeersDifferError names members that run with another configuration. It
// matches ErrPeersDiffer, and the context's error when a context ended the wait.
type PeersDifferError struct {
	Peers []string // sorted
	cause error
}

// Error names the peers and says what to do.
func (e *PeersDifferError) Error() string {
	return withCause(fmt.Sprintf("dmutex: %s with another configuration than this node: cluster name, lease TTL, "+
		"clock drift, rotation and tree-only must be the same on every node, and with tree-only the peers", subject(e.Peers, "runs", "run")), e.cause)
}

// subject puts names before the words for one of them, or for several.
func subject(names []string, one, several string) string {
	if len(names) == 1 {
		return names[0] + " " + one
	}
	return commas(names) + " " + several
}

// Is reports whether target is ErrPeersDiffer.
func (e *PeersDifferError) Is(target error) bool { return target == ErrPeersDiffer }

// Unwrap returns the context's error, when one ended the wait.
func (e *PeersDifferError) Unwrap() error { return e.cause }

// QuarantineError says that this member was started recently and grants nothing yet:
// locks that its previous process granted may still be held, and it does not know of them.
// The quarantine ends by itself, and other members grant locks meanwhile. It counts as over once
// the member has asked the others which fencing tokens were given: a round trip later, T/8 at most.
type QuarantineError struct {
	For time.Duration // how long it still takes
}

// Error says for how long.
func (e *QuarantineError) Error() string {
	return fmt.Sprintf("dmutex: started just now, and grants nothing for another %v", e.For.Round(time.Millisecond))
}

func noAnswerFrom(members []string) string { return "no answer from " + strings.Join(members, ", ") }

func justStarted(members []string) string {
	return strings.Join(members, ", ") + " started just now and may not grant yet"
}

// UnreachedError says that most members, two at least, have had no answer from this one for
// T, though it hears them: it gets locks, and grants them none.
type UnreachedError struct {
	By   []string // sorted
	Addr string   // where they ask it; several, with commas, when they do not agree
}

// Error names the members and the address.
func (e *UnreachedError) Error() string {
	return fmt.Sprintf("dmutex: %s cannot reach this node at %s: compare that with its address, and see whether a firewall or NAT "+
		"lets TCP through to it", strings.Join(e.By, ", "), e.Addr)
}

func forLock(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" for lock %q", name)
}

func withCause(text string, cause error) string {
	if cause == nil {
		return text
	}
	return text + ": " + cause.Error()
}
