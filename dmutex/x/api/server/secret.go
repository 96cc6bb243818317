package server

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// The secret of a lease is the secret of its request, followed by a suffix that is derived from the
// lease's ID. A delayed acquire call can start a second lease for a request that the agent has
// forgotten. The suffix keeps the calls of the first lease from acting on the second.
//
// The value secret of a lease is a hash of the request's secret, followed by the same suffix. The
// ticket is in turn a hash of that hash. Both secrets therefore lead to the ticket, but the value
// secret does not reveal the secret of the lease.

// secretSeparator precedes the suffix.
const secretSeparator = "~"

// ticketOf returns the key of a request and of its lease, called the ticket. The ticket is a hash,
// because the node writes it to a file and it must not reveal the caller's secret.
func ticketOf(name, secret string) string {
	return ticketOfValueSecret(name, derive(name, secret))
}

// ticketOfValueSecret is like ticketOf, for a value secret.
func ticketOfValueSecret(name, secret string) string { return derive(name, secret) }

// derive returns a hash of the name and of a secret without its suffix.
func derive(name, secret string) string {
	stem, _, _ := strings.Cut(secret, secretSeparator)
	sum := sha256.Sum256([]byte(name + "\x00" + stem))
	return hex.EncodeToString(sum[:])
}

// secretSuffix returns the suffix of the lease's secret. The caller must hold l.mu, and the lock
// must have been acquired.
func (l *lease) secretSuffix() string {
	return fmt.Sprintf("%s%.8x", secretSeparator, sha256.Sum256([]byte(l.held.ID())))
}

// namesLease reports whether a secret is that of a lease, rather than that of a request.
func namesLease(secret string) bool { return strings.Contains(secret, secretSeparator) }

// checkSecret returns an error unless a response for this lease has carried the secret. The secret
// must have the lease's ticket. The caller must hold l.mu.
func (l *lease) checkSecret(secret string) error {
	switch {
	case !namesLease(secret):
		return badRequest("this secret names only a request: " +
			"repeat the acquire call until it returns 200, and use the secret of that response")
	case !l.hasSuffix(secret):
		return errUnknownLease()
	}
	return nil
}

// hasSuffix reports whether a response for this lease has carried the suffix of the secret. The
// caller must hold l.mu.
func (l *lease) hasSuffix(secret string) bool {
	return l.hold.reported && strings.HasSuffix(secret, l.secretSuffix())
}

func errUnknownLease() *status.Error {
	return &status.Error{
		Code:    status.CodeLost,
		Reason:  status.ReasonUnknown,
		Message: "this agent has no such lease: it has ended, or the secret belongs to another lock or another agent",
	}
}
