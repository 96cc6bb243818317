package auth

import (
	"context"
	"time"
)

// RetirementTime is how long a token is retired before it is revoked. Kubernetes takes up to 90
// seconds to update the file of a caller.
const RetirementTime = 5 * time.Minute

// Validity is the lifetime of one API token. A nil validity, which callers have if no token is
// required, never ends.
type Validity struct {
	ctx    context.Context //nolint:containedctx // It is done when the token has been revoked.
	revoke context.CancelFunc

	// The mutex of Tokens guards these fields.
	until time.Duration // When the token is or was revoked, or zero while it is in the list.
	timer *time.Timer   // It ends the retirement, or is nil.
}

func newValidity() *Validity {
	ctx, cancel := context.WithCancel(context.Background())
	return &Validity{ctx: ctx, revoke: cancel}
}

// Revoked returns a channel that is closed when the token has been revoked.
func (v *Validity) Revoked() <-chan struct{} {
	if v == nil {
		return nil
	}
	return v.ctx.Done()
}

// AfterRevocation calls f in its own goroutine once the token has been revoked, unless stop is called first.
func (v *Validity) AfterRevocation(f func()) (stop func() bool) { return context.AfterFunc(v.ctx, f) }

// Check returns an error if the token has been revoked.
func (v *Validity) Check() error {
	if v != nil && v.ctx.Err() != nil {
		return UnauthorizedError()
	}
	return nil
}

// endAt revokes the token at a reading of Tokens.Clock.
func (v *Validity) endAt(until, now time.Duration) {
	v.until = until
	if until <= now {
		v.revoke()
		return
	}
	v.timer = time.AfterFunc(until-now, v.revoke)
}

// reinstate cancels a retirement, and reports whether the token is still valid.
func (v *Validity) reinstate() bool {
	if v.timer != nil && v.timer.Stop() {
		v.timer = nil
		v.until = 0
	}
	return v.until == 0
}
