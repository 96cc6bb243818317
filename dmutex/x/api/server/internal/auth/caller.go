package auth

import (
	"context"
	"fmt"
	"net/http"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
)

// Caller is what the user or the API token of a request permits. The zero value permits nothing.
type Caller struct {
	Scope     access.Scope
	Validity  *Validity // The lifetime of the token, or nil if no token is required.
	hash      tokenHash // The hash of the token, or zero if no token is required.
	IsRetired bool      // The token is no longer in the list, and is valid only for existing leases.

	uid          string // The user ID of a caller on the socket, as the kernel reports it.
	addr         string // The host:port of a caller on a port.
	IsStatusOnly bool   // The caller uses the port of an API that has a socket and no API tokens.
}

// callerKey is the context key of a request's caller.
type callerKey struct{}

// IsCurrent reports whether the caller has a token that is in the agent's list, or needs none.
func (c Caller) IsCurrent() bool { return c.Scope.Role != access.RoleNone && !c.IsRetired }

// Share returns the share of the agent's resources against which the caller's queries count.
func (c Caller) Share() string {
	if c.IsStatusOnly {
		return share.StatusOnly
	}
	return c.Scope.Prefix
}

// IsLocal reports whether the caller uses the API's socket.
func (c Caller) IsLocal() bool { return c.uid != "" }

// Authorize returns an error unless the caller may use a route for the named lock.
func (c Caller) Authorize(need Need, name string) error {
	switch {
	case need.Role == access.RoleNone, c.IsStatusOnly && need.IsStatus:
		return nil
	case c.IsStatusOnly:
		return errStatusOnly()
	case c.Scope.Role == access.RoleNone, c.IsRetired && !need.Reach.IsOfLease():
		return UnauthorizedError()
	case need.Reach == OneLock, need.Reach == OneLease, need.Reach == OneValue:
		return c.Require(need.Role, name)
	case need.Reach == AllLocks && c.Scope.Prefix != "":
		return c.denied(need.Role, "without a prefix, because the response can name any lock")
	}
	return c.Require(need.Role, c.Scope.Prefix)
}

// Require returns an error unless the caller has a role for the named lock.
func (c Caller) Require(role access.Role, name string) error {
	if c.Scope.Role < role || !c.Scope.Covers(name) {
		return c.denied(role, fmt.Sprintf("for the lock %.255q", name))
	}
	return nil
}

func (c Caller) denied(role access.Role, where string) error {
	if c.Validity == nil && c.uid != "" {
		return errNotAdministrator()
	}
	has := "the role " + c.Scope.Role.String()
	if c.Scope.Prefix != "" {
		has += fmt.Sprintf(" for names that begin with %q", c.Scope.Prefix)
	}
	return status.CodePermissionDenied.Errorf(
		`this call needs the role %[1]v %[2]s, but the API token has %[3]s: `+
			`use another token, as created by "dmutex keygen --role %[1]v"`,
		role, where, has)
}

// Context returns a context in which [CallerOf] finds c.
func (c Caller) Context(parent context.Context) context.Context {
	return context.WithValue(parent, callerKey{}, c)
}

// Attach stores c in the context of a request.
func (c Caller) Attach(r *http.Request) *http.Request { return r.WithContext(c.Context(r.Context())) }

// CallerOf returns the caller of the request that has this context. A context without a caller
// permits nothing.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// UnauthorizedError returns the error of a call without a valid API token.
func UnauthorizedError() error {
	return status.CodeUnauthorized.Errorf(
		"this agent requires its API token: pass --api-token-file or set DMUTEX_API_TOKEN_FILE, " +
			`or send the header "Authorization: Bearer TOKEN"`)
}
