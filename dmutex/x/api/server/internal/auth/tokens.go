package auth

import (
	"cmp"
	"crypto/sha256"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

// bearerPrefix precedes the token in the Authorization header.
const bearerPrefix = "Bearer "

type tokenHash = [sha256.Size]byte

// UsedToken is what a lease saves of its caller's API token. The next agent thus knows the share of
// the lease, and can retire or revoke a token that has been removed from the list.
type UsedToken struct {
	Hash []byte `json:"hash"`
	// PrefixBytes is the length of the token's prefix, with which the name of the lock begins.
	PrefixBytes int `json:"prefix_bytes,omitempty"`
	// Until is when the token is or was revoked. It is zero if the token is in the list.
	Until time.Duration `json:"until_ns,omitempty"`
}

// Tokens checks API tokens. It is safe for concurrent use.
type Tokens struct {
	Clock func() time.Duration

	HasSocket atomic.Bool // The API has a socket, so its port does not trust the local users.

	mu      sync.Mutex
	callers map[tokenHash]Caller // The listed and recently removed tokens, or none if no token is required.
}

// Set replaces the list of API tokens, and retires or revokes the removed ones. If the list
// is empty, no token is required, and none is revoked.
func (a *Tokens) Set(tokens []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := make(map[tokenHash]Caller)
	added := make(map[tokenHash]Caller)
	for _, token := range tokens {
		hash := sha256.Sum256([]byte(token))
		scope, _, _ := access.ParseToken(token) // The scope of a malformed token permits nothing.
		c := Caller{Scope: scope, hash: hash, Validity: a.callers[hash].Validity}
		if c.Validity == nil || !c.Validity.reinstate() {
			c.Validity = newValidity()
			added[hash] = c
		}
		next[hash] = c
	}
	for hash, c := range a.callers {
		if _, listed := next[hash]; listed || len(tokens) == 0 {
			continue
		}
		if !c.IsRetired {
			c.IsRetired = true
			c.Validity.endAt(a.revocationTime(c, added), a.Clock())
		}
		if c.Validity.Check() == nil {
			next[hash] = c
		}
	}
	a.callers = next
}

// revocationTime returns when a token that is removed now is revoked. The token is revoked at once,
// unless one of the added tokens replaces it.
func (a *Tokens) revocationTime(removed Caller, added map[tokenHash]Caller) time.Duration {
	for _, c := range added {
		bothMayLock := min(c.Scope.Role, removed.Scope.Role) >= access.RoleLock
		if c.IsCurrent() && c.Scope.Prefix == removed.Scope.Prefix && bothMayLock {
			return a.Clock() + RetirementTime
		}
	}
	return a.Clock()
}

// Save returns what the next agent needs to know about the token of a lease.
func (a *Tokens) Save(c Caller) UsedToken {
	if c.Validity == nil {
		return UsedToken{}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return UsedToken{Hash: c.hash[:], PrefixBytes: len(c.Scope.Prefix), Until: c.Validity.until}
}

// Restore returns the token of a lease that the previous agent has saved. A token that is no longer
// in the list is retired or revoked. For that decision, all listed tokens count as added.
func (a *Tokens) Restore(token UsedToken, lock string) Caller {
	if len(token.Hash) != sha256.Size || token.PrefixBytes < 0 || token.PrefixBytes > len(lock) {
		return Caller{}
	}
	hash := tokenHash(token.Hash)
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.callers[hash]; !known && len(a.callers) > 0 {
		scope := access.Scope{Role: access.RoleLock, Prefix: lock[:token.PrefixBytes]}
		c := Caller{Scope: scope, hash: hash, Validity: newValidity(), IsRetired: true}
		c.Validity.endAt(cmp.Or(token.Until, a.revocationTime(c, a.callers)), a.Clock())
		a.callers[hash] = c
	}
	return a.callers[hash]
}

// hashOf returns the hash of the request's API token. A malformed Authorization header counts as an
// empty token. Comparing hashes keeps the timing independent of the correct token.
func hashOf(r *http.Request) tokenHash {
	values := r.Header.Values("Authorization")
	if len(values) != 1 || len(values[0]) < len(bearerPrefix) ||
		!strings.EqualFold(values[0][:len(bearerPrefix)], bearerPrefix) {
		return sha256.Sum256(nil)
	}
	return sha256.Sum256([]byte(strings.TrimSpace(values[0][len(bearerPrefix):])))
}

// Identify returns what the token of a request permits, or else the user of its connection, which may be
// zero. A request on a program's own server always needs a token.
func (a *Tokens) Identify(r *http.Request, user Caller, needsToken bool) (from Caller) {
	switch {
	case user.Scope.Role == access.RoleAdmin && r.Header["Authorization"] == nil:
		from = user
	case needsToken, a.AreRequired():
		from = a.identifyToken(hashOf(r))
	case user.Scope.Role != access.RoleNone:
		from = user
	case a.HasSocket.Load():
		from = Caller{Scope: access.Scope{Role: access.RoleRead}, IsStatusOnly: true}
	default:
		from = Caller{Scope: access.Scope{Role: access.RoleAdmin}}
	}
	from.uid = user.uid
	from.addr = r.RemoteAddr
	return from
}

func (a *Tokens) identifyToken(hash tokenHash) Caller {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.callers[hash]; c.Validity.Check() == nil {
		return c
	}
	return Caller{}
}

// AreRequired reports whether the agent has API tokens.
func (a *Tokens) AreRequired() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.callers) > 0
}
