package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// bearerPrefix precedes the token in the Authorization header.
const bearerPrefix = "Bearer "

// firstLogInterval is the initial time between two log lines about refused requests. It doubles
// while the refusals continue, up to an hour.
const firstLogInterval = 10 * time.Second

type tokenHash = [sha256.Size]byte

// caller is what the user or the API token of a request permits. The zero value permits nothing.
type caller struct {
	scope    access.Scope
	validity *validity // The lifetime of the token, or nil if no token is required.
	hash     tokenHash // The hash of the token, or zero if no token is required.
	retired  bool      // The token is no longer in the list, and is valid only for existing leases.

	uid        string // The user ID of a caller on the socket, as the kernel reports it.
	addr       string // The host:port of a caller on a port.
	statusOnly bool   // The caller uses the port of an API that has a socket and no API tokens.
}

// usedToken is what a lease saves of its caller's API token. The next agent thus knows the share of
// the lease, and can retire or revoke a token that has been removed from the list.
type usedToken struct {
	Hash []byte `json:"hash"`
	// PrefixBytes is the length of the token's prefix, with which the name of the lock begins.
	PrefixBytes int `json:"prefix_bytes,omitempty"`
	// Until is when the token is or was revoked. It is zero if the token is in the list.
	Until time.Duration `json:"until_ns,omitempty"`
}

// callerKey is the context key of a request's caller.
type callerKey struct{}

// unrestricted is the caller that has every permission.
func unrestricted() caller { return caller{scope: access.Scope{Role: access.RoleAdmin}} }

// isCurrent reports whether the caller has a token that is in the agent's list, or needs none.
func (c caller) isCurrent() bool { return c.scope.Role != access.RoleNone && !c.retired }

// share returns the share of the agent's resources against which the caller's queries count.
func (c caller) share() string {
	if c.statusOnly {
		return statusOnlyShare
	}
	return c.scope.Prefix
}

// authorize returns an error unless the caller may use a route for the named lock.
func (c caller) authorize(to *route, name string) error {
	switch {
	case to.role == access.RoleNone:
		return nil
	case c.statusOnly:
		return authorizeStatusOnly(to)
	case c.scope.Role == access.RoleNone, c.retired && !to.isOfLease():
		return errUnauthorized()
	case to.reach == oneLock, to.reach == oneLease, to.reach == oneValue:
		return c.require(to.role, name)
	case to.reach == allLocks && c.scope.Prefix != "":
		return c.denied(to.role, "without a prefix, because the response can name any lock")
	}
	return c.require(to.role, c.scope.Prefix)
}

// require returns an error unless the caller has a role for the named lock.
func (c caller) require(role access.Role, name string) error {
	if c.scope.Role < role || !c.scope.Covers(name) {
		return c.denied(role, fmt.Sprintf("for the lock %.255q", name))
	}
	return nil
}

func (c caller) denied(role access.Role, where string) error {
	if c.validity == nil && c.uid != "" {
		return errNotAdministrator()
	}
	has := "the role " + c.scope.Role.String()
	if c.scope.Prefix != "" {
		has += fmt.Sprintf(" for names that begin with %q", c.scope.Prefix)
	}
	return status.CodePermissionDenied.Errorf(
		`this call needs the role %[1]v %[2]s, but the API token has %[3]s: `+
			`use another token, as created by "dmutex keygen --role %[1]v"`,
		role, where, has)
}

// attach stores c in the context of the request, where callerOf finds it.
func (c caller) attach(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), callerKey{}, c))
}

// callerOf returns the caller of the request that has this context. A context without a caller
// permits nothing.
func callerOf(ctx context.Context) caller {
	c, _ := ctx.Value(callerKey{}).(caller)
	return c
}

// authenticator checks API tokens. It is safe for concurrent use.
type authenticator struct {
	log   logrus.FieldLogger
	clock func() time.Duration

	hasSocket atomic.Bool // The API has a socket, so its port does not trust the local users.

	mu       sync.Mutex
	callers  map[tokenHash]caller // The listed and recently removed tokens, or none if no token is required.
	refused  int                  // The number of refused requests since the last log line.
	loggedAt time.Time            // The time of the last log line.
	interval time.Duration        // The time until the next log line is allowed.
}

// setTokens replaces the list of API tokens, and retires or revokes the removed ones. If the list
// is empty, no token is required, and none is revoked.
func (a *authenticator) setTokens(tokens []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := make(map[tokenHash]caller)
	added := make(map[tokenHash]caller)
	for _, token := range tokens {
		hash := sha256.Sum256([]byte(token))
		scope, _, _ := access.ParseToken(token) // The scope of a malformed token permits nothing.
		c := caller{scope: scope, hash: hash, validity: a.callers[hash].validity}
		if c.validity == nil || !c.validity.reinstate() {
			c.validity = newValidity()
			added[hash] = c
		}
		next[hash] = c
	}
	for hash, c := range a.callers {
		if _, listed := next[hash]; listed || len(tokens) == 0 {
			continue
		}
		if !c.retired {
			c.retired = true
			c.validity.endAt(a.revocationTime(c, added), a.clock())
		}
		if c.validity.check() == nil {
			next[hash] = c
		}
	}
	a.callers = next
}

// revocationTime returns when a token that is removed now is revoked. The token is revoked at once,
// unless one of the added tokens replaces it.
func (a *authenticator) revocationTime(removed caller, added map[tokenHash]caller) time.Duration {
	for _, c := range added {
		bothMayLock := min(c.scope.Role, removed.scope.Role) >= access.RoleLock
		if c.isCurrent() && c.scope.Prefix == removed.scope.Prefix && bothMayLock {
			return a.clock() + retirementTime
		}
	}
	return a.clock()
}

// save returns what the next agent needs to know about the token of a lease.
func (a *authenticator) save(c caller) usedToken {
	if c.validity == nil {
		return usedToken{}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return usedToken{Hash: c.hash[:], PrefixBytes: len(c.scope.Prefix), Until: c.validity.until}
}

// restore returns the token of a lease that the previous agent has saved. A token that is no longer
// in the list is retired or revoked. For that decision, all listed tokens count as added.
func (a *authenticator) restore(token usedToken, lock string) caller {
	if len(token.Hash) != sha256.Size || token.PrefixBytes < 0 || token.PrefixBytes > len(lock) {
		return caller{}
	}
	hash := tokenHash(token.Hash)
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.callers[hash]; !known && len(a.callers) > 0 {
		scope := access.Scope{Role: access.RoleLock, Prefix: lock[:token.PrefixBytes]}
		c := caller{scope: scope, hash: hash, validity: newValidity(), retired: true}
		c.validity.endAt(cmp.Or(token.Until, a.revocationTime(c, a.callers)), a.clock())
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

// identify returns what the user or the token of a request permits.
func (a *authenticator) identify(r *http.Request) caller {
	var user caller
	if c := connOf(r); c != nil {
		user = c.user
	}
	from := a.permissionsOf(user, r)
	from.uid = user.uid
	from.addr = r.RemoteAddr
	return from
}

// permissionsOf chooses between the token of a request and the user of its connection.
func (a *authenticator) permissionsOf(user caller, r *http.Request) caller {
	switch {
	case user.scope.Role == access.RoleAdmin && r.Header["Authorization"] == nil:
		return user
	case a.requiresToken(), mountOf(r.Context()) != nil:
		return a.identifyToken(hashOf(r))
	case user.scope.Role != access.RoleNone:
		return user
	case a.hasSocket.Load():
		return statusOnlyCaller()
	}
	return unrestricted()
}

func (a *authenticator) identifyToken(hash tokenHash) caller {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.callers[hash]; c.validity.check() == nil {
		return c
	}
	return caller{}
}

func (a *authenticator) requiresToken() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.callers) > 0
}

// refuse responds to a request that reaches no handler.
func (a *authenticator) refuse(w http.ResponseWriter, r *http.Request, err error) {
	code := status.CodeOf(err)
	if code == status.CodeUnauthorized {
		w.Header().Set("WWW-Authenticate", strings.TrimSpace(bearerPrefix))
	}
	denied := code == status.CodeUnauthorized || code == status.CodePermissionDenied
	if denied && !a.isRoutineRead(r) {
		a.logRefusal(a.identify(r))
	}
	if code == status.CodeUnauthorized && !a.requiresToken() {
		err = errNoTokens()
	}
	writeError(w, err)
}

// isRoutineRead reports whether a request only reads, and carries either no token or a valid one.
// Its refusal is routine: that is how the status page learns that it needs a token, and what its
// token permits.
func (a *authenticator) isRoutineRead(r *http.Request) bool {
	reads := slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions}, r.Method)
	wrongToken := len(r.Header.Values("Authorization")) > 0 && !a.identify(r).isCurrent()
	return reads && !wrongToken
}

func errUnauthorized() error {
	return status.CodeUnauthorized.Errorf(
		"this agent requires its API token: pass --api-token-file or set DMUTEX_API_TOKEN_FILE, " +
			`or send the header "Authorization: Bearer TOKEN"`)
}

// logRefusal counts a refused request, and logs the count at increasing intervals.
func (a *authenticator) logRefusal(from caller) {
	a.mu.Lock()
	a.refused++
	now := time.Now()
	count := a.refused
	elapsed := now.Sub(a.loggedAt)
	due := elapsed >= a.interval
	if due {
		if elapsed >= 2*a.interval { // The refusals had stopped, so the backoff starts again.
			a.interval = firstLogInterval / 2
		}
		a.loggedAt = now
		a.refused = 0
		a.interval = min(2*a.interval, time.Hour)
	}
	a.mu.Unlock()
	if due {
		log := from.addTo(a.log).WithField(logging.RequestsKey, count)
		problem.Log(log, problem.Unauthorized, "the API refused requests without a valid API token or permission")
	}
}
