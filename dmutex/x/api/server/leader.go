package server

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file decides whether the holder of a lock runs on the agent's host. If the holder has its
// lease from another agent, it keeps a confirm call open here. Each check of /leaderz ends that
// call, and passes only if the holder repeats it. No answer is stored, so none can outlast the
// lease.

const (
	// confirmPollTime is how long a confirm call waits for a check.
	confirmPollTime = 2 * time.Second
	// confirmTimeout is how long a holder may take to repeat its confirm call.
	confirmTimeout = 250 * time.Millisecond
)

// leader serves /leaderz?lock=NAME. It responds with 200 if this process or a caller on this host
// holds the lock exclusively, and with 503 otherwise. It needs no API token, because a load
// balancer should not have the right to unlock. It therefore reveals nothing else, not even whether
// the lock is in use, and it sends no message to other nodes.
func (s *Server) leader(w http.ResponseWriter, r *http.Request, _ string) {
	name := r.URL.Query().Get("lock")
	switch l := s.leases.findExclusive(name); {
	case name == "":
		writeError(w, badRequest("the name of the lock is missing: use %s?lock=NAME", leaderPath))
	case l != nil && l.isLocalLeader(), s.cfg.Node.Leads(name), s.confirmers.check(name, s.cfg.Clock()):
		writeJSON(w, http.StatusOK, readiness{Status: "leader"})
	default:
		writeJSON(w, http.StatusServiceUnavailable, readiness{Status: "not the leader"})
	}
}

// isLocalLeader reports whether the lease is valid, and its caller runs on the agent's host.
func (l *lease) isLocalLeader() bool {
	l.mu.Lock()
	remote := l.terms.Remote
	l.mu.Unlock()
	return !remote && l.isValid()
}

// serveConfirm serves POST /v1/locks/{name}/confirm.
func (s *Server) serveConfirm(w http.ResponseWriter, r *http.Request, name string) {
	if s.isRemote(r) {
		writeError(w, badRequest("this call comes from another host: send it to the agent on the holder's host"))
		return
	}
	withBody(validateNothing, s.confirm)(w, r, name)
}

// confirm answers the checks up to request.Check, and waits for a later one.
func (s *Server) confirm(ctx context.Context, name string, request *wire.Confirmation) (any, error) {
	prefix := callerOf(ctx).Prefix
	if err := s.leases.takeSpareConn(prefix); err != nil {
		return nil, err
	}
	defer s.leases.freeSpareConn(prefix)
	if callerOf(ctx).retired && !s.isHeldOnThisHost(ctx, name) {
		return nil, errUnauthorized()
	}
	free, err := s.pools.confirmations.take(claim{prefix, name, 1})
	if err != nil {
		return nil, err
	}
	free() // The claim lingers for as long as the confirmer exists.
	asked, err := s.confirmers.answer(name, time.Duration(request.Check), s.limits().leases)
	if err != nil {
		return nil, err
	}
	select {
	case <-asked:
	case <-time.After(confirmPollTime):
	case <-ctx.Done():
	case <-s.closing:
		return nil, errClosing()
	}
	return &wire.Confirmation{Check: int64(s.confirmers.latestCheck(name))}, nil
}

// isHeldOnThisHost reports whether the members know an exclusive holder on the agent's host, whose
// confirmations have not paused. The agent has no record of a remote lease, so this is its evidence
// that a retired token is used for an existing lease. Only a current token can begin the
// confirmations, so a retired one cannot make the agent watch arbitrary locks.
func (s *Server) isHeldOnThisHost(ctx context.Context, name string) bool {
	if !s.confirmers.has(name) {
		return false
	}
	response, err := s.awaitHolders(ctx, name, "", 0)
	return err == nil && slices.ContainsFunc(response.Holders, func(h status.Holder) bool {
		return h.Host == s.cfg.Hostname && h.Exclusive()
	})
}

// confirmers has the locks for which a confirm call is open or about to be repeated. It is safe for
// concurrent use.
type confirmers struct {
	mu    sync.Mutex
	locks map[string]*confirmer
}

// confirmer is the exchange between the checks of one lock and its holder. The number of a check is
// the reading of Config.Clock at which it began.
type confirmer struct {
	latest    time.Duration // The number of the latest check.
	confirmed time.Duration // The highest number that a holder has sent back.
	asked     chan struct{} // Closed and replaced when latest rises.
	answered  chan struct{} // Closed and replaced when confirmed rises.
	expiry    *time.Timer   // It removes the confirmer.
}

// answer records that the holder has held the lock since a check began. It returns a channel that
// is closed when there is a later check. The limit applies to the number of locks.
func (cs *confirmers) answer(name string, check time.Duration, limit int) (<-chan struct{}, error) {
	const lifetime = confirmPollTime + confirmTimeout
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.locks[name]
	switch {
	case c != nil && c.expiry.Stop():
		c.expiry.Reset(lifetime)
	case len(cs.locks) >= limit:
		return nil, status.CodeOverloaded.Errorf("the agent has reached its limit of confirmed locks; try again later")
	default:
		c = &confirmer{asked: make(chan struct{}), answered: make(chan struct{})}
		c.expiry = time.AfterFunc(lifetime, func() { cs.remove(name, c) })
		cs.locks[name] = c
	}
	if c.confirmed < check && check <= c.latest {
		c.confirmed = check
		close(c.answered)
		c.answered = make(chan struct{})
	}
	if check < c.latest { // A later check is already waiting.
		closed := make(chan struct{})
		close(closed)
		return closed, nil
	}
	return c.asked, nil
}

func (cs *confirmers) remove(name string, c *confirmer) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.locks[name] == c {
		delete(cs.locks, name)
	}
}

func (cs *confirmers) has(name string) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.locks[name] != nil
}

func (cs *confirmers) latestCheck(name string) time.Duration {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c := cs.locks[name]; c != nil {
		return c.latest
	}
	return 0
}

// check reports whether a holder confirms that it has held the lock at or after now. It blocks for
// confirmTimeout at most.
func (cs *confirmers) check(name string, now time.Duration) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.locks[name]
	if c == nil {
		return false
	}
	if now > c.latest {
		c.latest = now
		close(c.asked)
		c.asked = make(chan struct{})
	}
	timeout := time.After(confirmTimeout)
	for waiting := true; waiting && c.confirmed < now; {
		answered := c.answered
		cs.mu.Unlock()
		select {
		case <-answered:
		case <-timeout:
			waiting = false
		}
		cs.mu.Lock()
	}
	return c.confirmed >= now
}
