package auth

import "github.com/treequorum/dmutex/dmutex/x/api/access"

// Need is the permission that a route needs.
type Need struct {
	Role     access.Role
	Reach    Reach
	IsStatus bool // The route only shows the status.
}

// Reach describes which locks a route can reveal or change.
type Reach int

// The reaches of routes.
const (
	AllLocks Reach = iota // The route is refused to a token with a prefix.
	Listing               // The handler omits the names that are outside the token's prefix.
	OneLock               // The name in the path must be within the token's prefix.
	OneLease              // Like OneLock, but a retired token is accepted for an existing lease.
	Leases                // Like OneLease, but the handler checks the names in the body.
	OneValue              // Like OneLease, but a value secret replaces the token. The handler checks that secret.
	NoLocks               // The route reveals no name of a lock.
)

// IsOfLease reports whether the route serves the holder of a lease.
func (r Reach) IsOfLease() bool { return r == OneLease || r == Leases || r == OneValue }
