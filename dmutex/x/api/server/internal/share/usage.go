package share

import (
	"fmt"

	"github.com/treequorum/dmutex/dmutex/status"
)

// StatusOnly is the share of all callers that may only see the status. No prefix of a token has a control
// character.
const StatusOnly = "\x00"

// Usage counts the units of a resource that are in use. The zero value is ready to use. It is not
// safe for concurrent use.
type Usage struct {
	total    int
	byPrefix map[string]int
}

// Total returns the number of units that are in use.
func (u *Usage) Total() int { return u.total }

// Allows reports whether n more units are within the share of a prefix.
func (u *Usage) Allows(prefix string, n, limit int) bool {
	return prefix == "" || u.byPrefix[prefix]+n <= limit-u.total-n
}

// Add counts n more units for a prefix. A negative n returns units.
func (u *Usage) Add(prefix string, n int) {
	if u.byPrefix == nil {
		u.byPrefix = make(map[string]int)
	}
	u.total += n
	u.byPrefix[prefix] += n
	if u.byPrefix[prefix] == 0 {
		delete(u.byPrefix, prefix)
	}
}

// UsedUpError returns the error of a call whose prefix has no room in a resource.
func UsedUpError(prefix, resource string) *status.Error {
	users := fmt.Sprintf("the API tokens with the prefix %q", prefix)
	if prefix == StatusOnly {
		users = "the callers of this port"
	}
	return status.CodeOverloaded.Errorf(
		"%s have used up their share of the agent's %s: use fewer at a time, or try again later", users, resource)
}
