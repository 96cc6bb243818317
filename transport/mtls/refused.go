package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"syscall"
)

// Reason says why a connection was refused, in words.
type Reason string

// The reasons.
const (
	ReasonNoCertificate Reason = "no certificate"                       // the other end showed none
	ReasonUnknownCA     Reason = "certificate of an unknown authority"  // its chain leads to none of the authorities given
	ReasonExpired       Reason = "certificate expired or not valid yet" // or one above it
	ReasonWrongName     Reason = "certificate of another node"          // of another cluster, or of no node
	ReasonWrongRole     Reason = "certificate for another role"         // a client's where a member is wanted, or without the key usage
	ReasonPlain         Reason = "plain connection where TLS is wanted"
	ReasonTLS           Reason = "TLS connection where none is wanted"
	ReasonByPeer        Reason = "refused by the other end" // which was dialed, and broke off
	ReasonOther         Reason = "TLS handshake failed"     // not TLS 1.3, no protocol in common, an alert, a timeout
)

// maxText bounds the text of an Error that is told, in bytes: strangers have a say in it.
const maxText = 512

// Error tells why a connection was refused, and what to do.
type Error struct {
	Reason Reason
	Text   string // more of it, and what to do; texts of the other end in it are quoted
}

// Error says why.
func (e *Error) Error() string { return string(e.Reason) + ": " + e.Text }

// Refusalf makes an [Error].
func Refusalf(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Text: fmt.Sprintf(format, args...)}
}

// Watcher counts and reports refusals. The nil Watcher does nothing. It may be
// used by several goroutines.
type Watcher struct {
	tell func(e Error, peer string, addr net.Addr, inbound bool)

	mu     sync.Mutex // leaf
	counts map[Reason]uint64
}

// NewWatcher returns a Watcher that calls tell, unless that is nil, for each refusal. peer is the
// name that was dialed, or that who dialed (inbound) gave, which may be none.
// The calls come from the goroutines of connections, several at a time and as often as
// strangers like: tell must not block, and limits what it logs.
func NewWatcher(tell func(e Error, peer string, addr net.Addr, inbound bool)) *Watcher {
	return &Watcher{tell: tell, counts: make(map[Reason]uint64)}
}

// Refused counts a connection that ended with err, if that is an [Error].
func (w *Watcher) Refused(err error, peer string, addr net.Addr, inbound bool) {
	found, ok := errors.AsType[*Error](err)
	if w == nil || !ok {
		return
	}
	e := *found
	if len(e.Text) > maxText {
		e.Text = strings.ToValidUTF8(e.Text[:maxText], "") + " ..."
	}
	w.mu.Lock()
	w.counts[e.Reason]++
	w.mu.Unlock()
	if w.tell != nil {
		w.tell(e, peer, addr, inbound)
	}
}

// Stats returns how many connections were refused so far, by reason. It does not block.
func (w *Watcher) Stats() map[Reason]uint64 {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.counts)
}

// chainError sorts what the standard library says of a chain.
func chainError(err error, id string) *Error {
	reason := ReasonUnknownCA
	todo := "its authority is not among those given to this node: compare the CA files of both"
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok {
		switch invalid.Reason {
		case x509.Expired:
			reason, todo = ReasonExpired, "issue a new one, or set the clock right"
		case x509.IncompatibleUsage:
			reason, todo = ReasonWrongRole, "it lacks the extended key usage: members need server and client authentication, clients client authentication"
		default:
		}
	}
	return Refusalf(reason, "%s: %v; %s", id, err, todo)
}

// handshakeError classifies the error of a handshake. It returns an [Error] only if the error
// indicates a problem with TLS. The errors of crypto/tls contain no text that the peer chose.
func handshakeError(err error, dialed bool) error {
	if dialed {
		err = LateError(err)
	}
	if _, ok := errors.AsType[*Error](err); ok {
		return err
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return Refusalf(ReasonPlain, "the other end does not speak TLS: set it on both ends or on none")
	}
	// A node that stops or cancels a dial closes the connection without an alert. A node that
	// rejects a certificate sends an alert first.
	if errors.Is(err, net.ErrClosed) || errors.Is(err, context.Canceled) || closedByPeer(err) {
		return err
	}
	return Refusalf(ReasonOther, "%v", err)
}

// LateError returns an [Error] if err means that a dialed node sent an alert or closed the
// connection. It returns any other error unchanged.
func LateError(err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	alert := ok && op.Op == "remote error" // This is how crypto/tls reports an alert.
	if alert || closedByPeer(err) {
		return Refusalf(ReasonByPeer, "%v: it is stopping, does not accept this node's certificate, or has no TLS set: see its log", err)
	}
	return err
}

// closedByPeer reports whether err means that the other end closed the connection.
func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
