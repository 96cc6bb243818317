package server

import (
	"context"
	"time"
)

// A token that is removed from the agent's list is revoked. Its blocking calls then fail, and its
// leases end within one lease TTL, unless a valid token renews them.
//
// A token that is replaced by a new one with the same prefix is retired first, because its callers
// may receive the new token later than the agent. A retired token is valid only for existing
// leases.

// retirementTime is how long a token is retired before it is revoked. Kubernetes takes up to 90
// seconds to update the file of a caller.
const retirementTime = 5 * time.Minute

// validity is the lifetime of one API token. A nil validity, which callers have if no token is
// required, never ends.
type validity struct {
	ctx    context.Context //nolint:containedctx // It is done when the token has been revoked.
	revoke context.CancelFunc

	// The mutex of the authenticator guards these fields.
	until time.Duration // When the token is or was revoked, or zero while it is in the list.
	timer *time.Timer   // It ends the retirement, or is nil.
}

func newValidity() *validity {
	ctx, cancel := context.WithCancel(context.Background())
	return &validity{ctx: ctx, revoke: cancel}
}

// revoked returns a channel that is closed when the token has been revoked.
func (v *validity) revoked() <-chan struct{} {
	if v == nil {
		return nil
	}
	return v.ctx.Done()
}

// check returns an error if the token has been revoked.
func (v *validity) check() error {
	if v != nil && v.ctx.Err() != nil {
		return errUnauthorized()
	}
	return nil
}

// endAt revokes the token at a reading of Config.Clock.
func (v *validity) endAt(until, now time.Duration) {
	v.until = until
	if until <= now {
		v.revoke()
		return
	}
	v.timer = time.AfterFunc(until-now, v.revoke)
}

// reinstate cancels a retirement, and reports whether the token is still valid.
func (v *validity) reinstate() bool {
	if v.timer != nil && v.timer.Stop() {
		v.timer = nil
		v.until = 0
	}
	return v.until == 0
}

// useToken makes the lease depend on the API token of a call that acquires or renews it. If that
// token has been revoked since the call arrived, useToken returns an error instead. The caller must
// hold l.mu.
func (l *lease) useToken(from caller) error {
	if err := from.validity.check(); err != nil {
		return err
	}
	l.followToken(from)
	return nil
}

// followToken arranges for the lease to expire when a token is revoked. The caller must hold l.mu.
func (l *lease) followToken(from caller) {
	if from.validity == l.token.validity || l.ended != nil {
		return
	}
	l.stopFollowing()
	l.token = from
	l.revoked = false
	if from.validity == nil {
		return
	}
	l.stopTokenMonitor = context.AfterFunc(from.validity.ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.token.validity == from.validity {
			l.onRevoked()
		}
	})
}

func (l *lease) stopFollowing() {
	if l.stopTokenMonitor != nil {
		l.stopTokenMonitor()
	}
}

// onRevoked leaves the caller one TTL of its lease to renew with another token. No response has
// promised the lock for longer. The caller must hold l.mu.
func (l *lease) onRevoked() {
	l.revoked = true
	l.shorten(l.ttl())
	if l.supervisesCommand() { // The caller may be suspended, so that only its command has kept the lease.
		l.extend(l.ttl())
	}
	l.saveIfStopping()
	l.scheduleCheck()
}
