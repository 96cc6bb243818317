package server

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file serves the delegated calls, which read or write a value with the value secret of a
// lease. They come from processes that share no counter, so the agent issues their sequence
// numbers. A write without a number receives one, and takes effect only if no other delegated call
// has run since then. The holder's own numbers are separate, so no delegated call can overtake its
// calls for a job.

// maxUnused limits issuer.Unused.
const maxUnused = 64

// issuer issues the sequence numbers of the delegated calls of one lease.
type issuer struct {
	// Latest is the number of the latest delegated call, or 0 if there was none.
	Latest uint64 `json:"latest"`
	// Unused has the most recent numbers that were issued for writes and have not come back.
	Unused []uint64 `json:"unused,omitempty"`
}

// admit returns nil if a call may run now. A write that certainly has not taken effect receives a
// new number in the error.
func (i *issuer) admit(sequence uint64, mode storageMode) error {
	if mode&writes == 0 {
		i.Latest++
		return nil
	}
	unused := slices.Contains(i.Unused, sequence)
	i.Unused = slices.DeleteFunc(i.Unused, func(n uint64) bool { return n == sequence })
	switch {
	case sequence != 0 && !unused:
		return status.CodeOutOfOrder.Errorf("this write was ignored, because its number is used up or unknown: " +
			"read the value to see whether a copy of the write took effect")
	case unused && sequence == i.Latest:
		return nil
	}
	i.Latest++
	i.Unused = append(i.Unused[max(0, len(i.Unused)+1-maxUnused):], i.Latest)
	return &status.Error{
		Code:     status.CodeSequenceNeeded,
		Sequence: i.Latest,
		Message: "this write has not taken effect: repeat it with the field sequence in the header " +
			wire.SequenceHeader,
	}
}

func isDelegated(r *http.Request) bool { return r.Header[wire.ValueSecretHeader] != nil }

// withValueSecret returns the handler of a delegated call. The handler finds the lease before it
// reads the body, because the request has not been authenticated.
func withValueSecret[B any](s *Server, mode storageMode, validate func(*B) error, call storageFunc[B]) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) {
		l, err := s.leases.find(ticketOfValueSecret(name, r.Header.Get(wire.ValueSecretHeader)))
		if err != nil {
			writeError(w, err)
			return
		}
		authenticateConn(w, r, l.prefix)
		serveCall(w, r, name, new(B), validate, func(ctx context.Context, name string, body *B) (any, error) {
			return l.serveDelegated(ctx, r.Header, mode, func(ctx context.Context, held proxy.Lease) (any, error) {
				return call(ctx, name, held, body)
			})
		})
	}
}

// serveDelegated is [Server.inOrder] for a delegated call. These calls first wait for each other,
// so a call of the holder waits behind one of them at most.
func (l *lease) serveDelegated(
	ctx context.Context,
	header http.Header,
	mode storageMode,
	work storageWork,
) (any, error) {
	sequence, err := strconv.ParseUint(header.Get(wire.SequenceHeader), 10, 64)
	if err != nil && header.Get(wire.SequenceHeader) != "" {
		return nil, badRequest("the header %s is not a number: omit it, or send the number that the agent has issued",
			wire.SequenceHeader)
	}
	ctx, cancel := withStorageTimeout(ctx, l.server.storageTimeout())
	defer cancel()
	if err := l.acquireGate(ctx, sequence); err != nil {
		return nil, err
	}
	admit := func() error { return l.admitDelegated(header.Get(wire.ValueSecretHeader), sequence, mode) }
	result, err := l.store(ctx, admit, work)
	l.releaseGate(status.CodeOf(err) == status.CodeSequenceNeeded)
	return result, err
}

// admitDelegated returns nil if a delegated call may run now. A restarting agent admits none,
// because it may already have saved its numbers for the next agent. The caller must hold l.mu.
func (l *lease) admitDelegated(secret string, sequence uint64, mode storageMode) error {
	l.sync()
	switch {
	case !l.hasSuffix(secret):
		return errUnknownLease()
	case l.ended != nil:
		return l.ended
	case l.server.isRestarting():
		return errClosing()
	}
	return l.terms.Delegated.admit(sequence, mode)
}

// acquireGate blocks until no other delegated call runs, or takes the gate that is reserved for
// this sequence number. It leaves the call at least a fifth of its timeout.
func (l *lease) acquireGate(ctx context.Context, sequence uint64) error {
	if l.claimReservation(sequence) {
		return nil
	}
	select {
	case l.writes.gate <- struct{}{}:
		return nil
	default:
	}
	if err := l.server.leases.takeSpareConn(l.prefix); err != nil {
		return err
	}
	defer l.server.leases.freeSpareConn(l.prefix)
	select {
	case l.writes.gate <- struct{}{}:
		return nil
	case <-time.After(l.server.storageTimeout() - l.server.pace()):
		return status.CodeOverloaded.Errorf(
			"too many calls under this lease are waiting for its value: try again later")
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *lease) claimReservation(sequence uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writes.reservation != nil && sequence == l.terms.Delegated.Latest && l.writes.reservation.Stop()
}

// releaseGate lets the next delegated call run. If a number has just been issued, the gate is first
// reserved for that number for a short time. Otherwise concurrent calls could overtake a write
// again and again. Safety does not depend on the reservation.
func (l *lease) releaseGate(issued bool) {
	if !issued {
		<-l.writes.gate
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes.reservation = time.AfterFunc(l.server.pace()/4, func() { <-l.writes.gate })
}
