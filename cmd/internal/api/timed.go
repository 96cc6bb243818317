package api

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// maxEnded is for how many ended holds the agent can still say why they ended.
const maxEnded = 1000

// Why a timed hold is over, beside the reasons of the library.
const (
	reasonTTL      = "ttl"
	reasonReleased = "released"
	reasonUnknown  = "unknown"
)

// timedHold is a hold without a connection: the node keeps it for ttl after each renewal. As ttl
// never changes, no renewal can take back what another has promised, in whatever order they come.
type timedHold struct {
	lease Lease
	ttl   time.Duration

	mu     sync.Mutex
	reason string // why the server unlocked it; empty: it has not
}

// timedHolds are the timed holds of a server, and those that ended last.
type timedHolds struct {
	byTicket sync.Map // of *timedHold

	mu    sync.Mutex // also held for a claim, which succeeds only once
	ended []string   // tickets, the oldest first
}

// newSecret puts the ttl into the secret, where the next agent finds it after a restart. A
// caller that changes it has the secret of no hold.
func newSecret(ttlMS int64) string { return fmt.Sprintf("%s-%d", rand.Text(), ttlMS) }

// ttlOf returns the ttl in a secret, 0 when the text is no secret.
func ttlOf(secret string) time.Duration {
	_, text, _ := strings.Cut(secret, "-")
	ms, err := strconv.Atoi(text)
	if err != nil || ms < minTTLMS || ms > maxTTLMS {
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}

// newTimed makes a hold of the lease that get returns, if the server has room for one.
func (s *Server) newTimed(name, secret string, claiming bool, get func() (Lease, error)) (*timedHold, error) {
	if err := s.enter(claiming); err != nil {
		return nil, err
	}
	done, err := s.admit(s.cfg.Suspends)
	if err != nil {
		s.leave()
		return nil, err
	}
	free := func() { s.leave(); done() }
	lease, err := get()
	if err != nil {
		free()
		return nil, err
	}
	h, ticket := &timedHold{lease: lease, ttl: ttlOf(secret)}, ticketOf(name, Hello{Secret: secret})
	s.timed.byTicket.Store(ticket, h)
	s.countDetached(+1)
	go func() {
		s.awaitEnd(h)
		s.countDetached(-1)
		free()
		s.timed.retire(ticket)
		if h.whyOver().Reason == reasonTTL { // to the node that is an unlock like any other
			s.cfg.Log.WithFields(logrus.Fields{
				logfield.Lock: name, logfield.ID: lease.ID(), logfield.Reason: "not renewed for " + h.ttl.String(),
			}).Info("hold ended")
		}
	}()
	return h, nil
}

// awaitEnd blocks until the lease has ended in this process. A server that stops and cannot pass it
// on sits out what it may have promised: the next process of a standalone node would grant at once.
func (s *Server) awaitEnd(h *timedHold) {
	ended := h.lease.Context().Done()
	select {
	case <-ended:
	case <-s.closing:
		if !s.cfg.Suspends {
			defer time.AfterFunc(h.lease.Remaining(), func() { h.unlock(ReasonClosed) }).Stop()
		}
		<-ended
	}
}

// retire notes that a hold has ended, and forgets the oldest of too many.
func (t *timedHolds) retire(ticket string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended = append(t.ended, ticket); len(t.ended) > maxEnded {
		t.byTicket.Delete(t.ended[0])
		t.ended = t.ended[1:]
	}
}

// findTimed returns the hold of a secret, which may be over, or come from the former agent.
func (s *Server) findTimed(ctx context.Context, name, secret string) (*timedHold, error) {
	ticket := ticketOf(name, Hello{Secret: secret})
	s.timed.mu.Lock()
	defer s.timed.mu.Unlock()
	found, _ := s.timed.byTicket.Load(ticket)
	if h, ok := found.(*timedHold); ok {
		return h, nil
	}
	h, err := s.newTimed(name, secret, true, func() (Lease, error) { return s.claim(ctx, name, ticket) })
	if errors.Is(err, dmutex.ErrNotHeld) {
		return nil, &Error{
			Code: CodeNotHeld, Reason: reasonUnknown,
			Message: "this agent knows no such hold: it is over, or the secret is for another lock or another agent",
		}
	}
	return h, err
}

// extend renews a hold, and returns for how many milliseconds its caller may rely on it.
func (s *Server) extend(h *timedHold) (int64, error) {
	err := h.lease.Keep(h.ttl)
	left := min(h.ttl, h.lease.Remaining())
	switch {
	case err != nil, h.lease.Context().Err() != nil:
		return 0, h.whyOver()
	case !s.cfg.Suspends && s.isClosing(): // checked last, so that awaitEnd reads no earlier deadline
		return 0, errClosing()
	}
	// This machine's clock may run fast while the caller's runs slow.
	return int64(float64(left.Milliseconds()) * (1 - s.cfg.Drift) / (1 + s.cfg.Drift)), nil
}

// token waits for the fencing token, for tokenTime at most.
func (h *timedHold) token(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTime)
	defer cancel()
	token, err := h.lease.Token(ctx)
	if err != nil {
		return 0, &Error{
			Code: CodeNoQuorum, Facts: ErrorOf(err).Facts,
			Message: "the lock was given back, since too few members answered for a fencing token; try again, and see dmutex members",
		}
	}
	return token, nil
}

func (h *timedHold) release() error {
	if !h.unlock(reasonReleased) {
		return h.whyOver()
	}
	return nil
}

// unlock reports whether the lock was held until now.
func (h *timedHold) unlock(reason string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	held := h.lease.Unlock() == nil
	if held {
		h.reason = reason
	}
	return held
}

// whyOver says why this agent can do no more for the hold.
func (h *timedHold) whyOver() *Error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch cause := context.Cause(h.lease.Context()); {
	case h.reason != "":
		return &Error{Code: CodeNotHeld, Reason: h.reason, Message: "the hold is over: " + h.reason}
	case errors.Is(cause, dmutex.ErrUnlocked):
		return &Error{Code: CodeNotHeld, Reason: reasonTTL, Message: "the hold is over: it was not renewed for " + h.ttl.String()}
	case errors.Is(cause, dmutex.ErrLost):
		lost := lostState(h.lease)
		return &Error{Code: CodeNotHeld, Reason: lost.Reason, Message: cause.Error(), Facts: Facts{Missing: lost.Missing}}
	}
	return errClosing() // the next agent may have it
}
