package node

import (
	"slices"
	"strconv"
	"strings"
)

// These constants limit semaphores and shared locks (R32).
const (
	MaxSlots  = 256  // The highest limit of a semaphore.
	MaxShares = 1024 // The number of calls on one node that can share one lock.
)

// separator precedes the suffix of an internal name. It is a control character, so no user's name
// contains it, and the internal names of a lock sort directly after the lock's own name.
const separator = "\x1f"

// MaxNameSuffix is the most bytes by which an internal name is longer than the user's name.
const MaxNameSuffix = len(separator + "share 1024")

// Role is the purpose of a name in the protocol.
type Role uint8

// The roles of a name.
const (
	RoleLock  Role = iota // The lock itself, which an exclusive caller requests.
	RoleShare             // One reader's share of the lock (R57).
	RoleSlot              // One slot of a semaphore (R59).
	RoleTurn              // The lock at which the callers of a semaphore wait for their turn (R59).
)

// String returns the word that stands for the role in an internal name.
func (r Role) String() string {
	return nameOf(r, []string{RoleLock: "lock", RoleShare: "share", RoleSlot: "slot", RoleTurn: "queue"})
}

// LockName is the structure of a name in a [Message], an [Event] or a [LockReport]. Shared locks
// and semaphores consist of several locks, whose internal names are derived from the user's name.
type LockName struct {
	Lock   string // The name that the user gave.
	Role   Role
	Number int // A share's number from 1 to MaxShares, a slot's from 1 to MaxSlots, or else zero.
}

// Encode returns the name in the form that the protocol uses. For [RoleLock] that is the user's
// name.
func (n LockName) Encode() string {
	if n.Role == RoleLock {
		return n.Lock
	}
	return n.Lock + separator + n.Role.String() + " " + strconv.Itoa(n.Number)
}

// Slot returns the slot of a semaphore that the name stands for, or zero if it stands for none.
func (n LockName) Slot() int {
	if n.Role == RoleSlot {
		return n.Number
	}
	return 0
}

// Conflicts reports whether requests for two names exclude each other (R1). The lock itself
// conflicts with its shares and slots. Each name except that of a share also conflicts with itself.
func (n LockName) Conflicts(other LockName) bool {
	switch {
	case n.Lock != other.Lock:
		return false
	case n.Role == RoleTurn, other.Role == RoleTurn:
		return n.Role == other.Role
	case n.Role == RoleLock, other.Role == RoleLock:
		return true
	}
	return n.Role == RoleSlot && n == other
}

// PartOf returns the part of a lock that a caller holds: a share if it is a reader, the given slot
// if that is not zero, and otherwise the whole lock. The share has no number.
func PartOf(lock string, shared bool, slot int) LockName {
	switch {
	case shared:
		return LockName{Lock: lock, Role: RoleShare}
	case slot > 0:
		return LockName{Lock: lock, Role: RoleSlot, Number: slot}
	}
	return LockName{Lock: lock}
}

// ParseLockName is the inverse of [LockName.Encode]. It does not check the user's part of the name.
// If the suffix is malformed, it returns false and treats the whole name as that of a plain lock.
func ParseLockName(name string) (LockName, bool) {
	// Each Lock call parses its name several times, and IndexByte costs half as much as Cut.
	if strings.IndexByte(name, separator[0]) < 0 {
		return LockName{Lock: name}, true
	}
	lock, suffix, _ := strings.Cut(name, separator)
	role, digits, _ := strings.Cut(suffix, " ")
	n := LockName{Lock: lock}
	n.Number, _ = strconv.Atoi(digits)
	switch {
	case role == RoleShare.String() && 1 <= n.Number && n.Number <= MaxShares:
		n.Role = RoleShare
	case role == RoleSlot.String() && 1 <= n.Number && n.Number <= MaxSlots:
		n.Role = RoleSlot
	case role == RoleTurn.String() && n.Number == 0:
		n.Role = RoleTurn
	}
	if n.Role == RoleLock || strconv.Itoa(n.Number) != digits {
		return LockName{Lock: name}, false
	}
	return n, true
}

// parseName is ParseLockName for the core, in which a malformed name is harmless.
func parseName(name string) LockName {
	n, _ := ParseLockName(name)
	return n
}

// slotName returns the name of a semaphore's slot. Slots are numbered from 1.
func slotName(lock string, slot int) string { return LockName{lock, RoleSlot, slot}.Encode() }

// grantedAs returns the lock that members grant to a request for the given name. The lock differs
// from the name only for a share (R57).
func grantedAs(name string) string {
	if n := parseName(name); n.Role == RoleShare {
		return n.Lock
	}
	return name
}

// nameIndex lists the internal names that are in use, in sorted order, by the user's name.
type nameIndex map[string][]string

// add lists a new name, unless it is a user's name.
func (x nameIndex) add(n LockName) {
	if n.Role != RoleLock {
		name := n.Encode()
		i, _ := slices.BinarySearch(x[n.Lock], name)
		x[n.Lock] = slices.Insert(x[n.Lock], i, name)
	}
}

// remove deletes a name that add has listed.
func (x nameIndex) remove(n LockName) {
	switch {
	case n.Role == RoleLock:
	case len(x[n.Lock]) == 1:
		delete(x, n.Lock)
	default:
		i, _ := slices.BinarySearch(x[n.Lock], n.Encode())
		x[n.Lock] = slices.Delete(x[n.Lock], i, i+1)
	}
}

// namesOf returns a user's name, followed by its internal names.
func (x nameIndex) namesOf(lock string) []string { return append([]string{lock}, x[lock]...) }
