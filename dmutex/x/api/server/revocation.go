package server

import "github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"

// leaseToken is the API token on which a lease depends. Package auth says when a token is revoked.
type leaseToken struct {
	caller      auth.Caller // The caller that has acquired or renewed the lease last.
	isRevoked   bool
	stopMonitor func() bool // It cancels the callback that sets isRevoked. It may be nil.
}

// useToken makes the lease depend on the API token of a call that acquires or renews it. If that
// token has been revoked since the call arrived, useToken returns an error instead. The caller must
// hold l.mu.
func (l *lease) useToken(from auth.Caller) error {
	if err := from.Validity.Check(); err != nil {
		return err
	}
	l.followToken(from)
	return nil
}

// followToken arranges for the lease to expire when a token is revoked. The caller must hold l.mu.
func (l *lease) followToken(from auth.Caller) {
	if from.Validity == l.token.caller.Validity || l.ended != nil {
		return
	}
	l.stopFollowing()
	l.token.caller = from
	l.token.isRevoked = false
	if from.Validity == nil {
		return
	}
	l.token.stopMonitor = from.Validity.AfterRevocation(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.token.caller.Validity == from.Validity {
			l.onRevoked()
		}
	})
}

func (l *lease) stopFollowing() {
	if l.token.stopMonitor != nil {
		l.token.stopMonitor()
	}
}

// onRevoked leaves the caller one TTL of its lease to renew with another token. No response has
// promised the lock for longer. The caller must hold l.mu.
func (l *lease) onRevoked() {
	l.token.isRevoked = true
	l.shorten(l.ttl())
	if l.supervisesCommand() { // The caller may be suspended, so that only its command has kept the lease.
		l.extend(l.ttl())
	}
	l.saveIfStopping()
	l.scheduleCheck()
}
