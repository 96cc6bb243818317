package server

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// An agent stops in one of two ways. It first tries to save its leases for the next agent process,
// and then exits at once. If that fails for any reason, its stop is final: it asks the holders to
// finish, and waits for them. The stop of an embedded node's server is always final, and the node does the waiting.

// stopTime is how long a stopping agent continues to renew leases while it waits for their holders
// to finish.
const stopTime = 25 * time.Second

// stopMode records how a server is stopping.
type stopMode struct {
	isFinal    bool
	renewUntil time.Duration // The reading of Config.Clock at which a final stop ceases renewing leases.
}

func (s *Server) isClosing() bool { return s.stop.Load() != nil }

func (s *Server) isRestarting() bool { return s.isClosing() && !s.stop.Load().isFinal }

func (s *Server) isStopFinal() bool { return s.isClosing() && s.stop.Load().isFinal }

func (s *Server) stopIsOver() bool {
	return s.isStopFinal() && s.cfg.Clock() >= s.stop.Load().renewUntil
}

// Stop makes the server ask the holders to finish, even if its node could save their leases for
// the next agent. Call it before Shutdown if the agent will not be restarted. It does not block.
func (s *Server) Stop() { s.beginStop(stopMode{isFinal: true, renewUntil: s.cfg.Clock() + stopTime}) }

// beginStop stops admitting callers and prepares each lease for the restart or the stop. A restart
// can become a final stop, but not the reverse.
func (s *Server) beginStop(mode stopMode) {
	before := s.stop.Load()
	if s.isStopFinal() || !s.stop.CompareAndSwap(before, &mode) {
		return
	}
	if before == nil {
		close(s.closing)
		s.cfg.Node.AnnounceStop()
	}
	for _, l := range s.leases.close() {
		l.prepareStop(mode.isFinal)
	}
}

func (l *lease) prepareStop(isFinal bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	canRetry := !isFinal && l.wait.retriable
	switch {
	case l.ended != nil:
	case !l.hold.reported && !canRetry:
		// Either no agent follows, or this waiter cannot repeat its acquire call there. Its request
		// would only block other waiters.
		l.refuse(errClosing())
	case isFinal:
		l.shorten(l.ttl())
		l.scheduleCheck()
		l.notify()
	default:
		l.saveIfStopping()
	}
}

// Shutdown stops the server. If the node cannot save its leases, or Stop was called, Shutdown
// first waits until all leases have ended. It then calls closeNode and closes all connections.
//
// If ctx is done while leases remain, Shutdown does not call closeNode, because that would release
// locks that may still be in use.
func (s *Server) Shutdown(ctx context.Context, closeNode func() error) error {
	if s.cfg.Node.Suspends() {
		s.beginStop(stopMode{})
	} else {
		s.Stop()
	}
	if s.isRestarting() {
		s.awaitStorageCalls()
		if err := s.cfg.Node.Suspend(); err != nil {
			problem.Log(s.cfg.Log.WithError(err), problem.UncleanRestart,
				"cannot save the leases for the next agent, so this agent waits for their holders to finish")
			s.cfg.Node.MarkUnclean("it ended its leases because it could not save them")
			s.Stop()
		}
	}
	var err error
	responseTime := 100 * time.Millisecond // It is short because running commands are waiting for the next agent.
	if s.isStopFinal() {
		responseTime = time.Second
		select {
		case <-s.leases.empty:
		case <-ctx.Done():
			err = fmt.Errorf("the agent stopped while commands were still running (%w); "+
				"their locks remain held until the leases expire", ctx.Err())
		}
	}
	if err == nil {
		err = closeNode()
	}
	s.closeConns(responseTime)
	return err
}

// FollowNode stops the server with a node that its program closes. It replaces ProbeNode and
// Shutdown, and has the arguments that proxy.Target.Go passes. While the node closes, the server asks
// the holders to finish, and renews their leases for as long as the node does.
func (s *Server) FollowNode(closing, stopped <-chan struct{}) {
	const responseTime = 750 * time.Millisecond // The node waits a second for this function.
	ctx, cancel := context.WithCancel(context.Background())
	var probes sync.WaitGroup
	probes.Go(func() { s.ProbeNode(ctx) })
	select {
	case <-closing:
	case <-stopped:
	}
	s.beginStop(stopMode{isFinal: true, renewUntil: math.MaxInt64})
	<-stopped
	s.nodeStopped.Store(true)
	cancel()
	probes.Wait()
	s.closeConns(responseTime)
}

// closeConns closes the listeners, waits for the last responses, and closes all connections.
func (s *Server) closeConns(responseTime time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), responseTime)
	defer cancel()
	if s.http.server.Shutdown(ctx) != nil { // A client is not reading its response.
		_ = s.http.server.Close()
	}
}

// awaitStorageCalls waits briefly for the storage calls that are running. A restart in the middle
// of a write would leave its caller unable to tell whether the write has taken effect.
func (s *Server) awaitStorageCalls() {
	timeout := time.After(s.pace() / 4)
	for _, l := range s.leases.close() {
		select {
		case l.writes.storing <- struct{}{}:
			<-l.writes.storing
		case <-timeout:
			return
		}
	}
}

// saveIfStopping passes the lease's TTL, expiry, token and processes (l.terms) to the node if the
// agent is restarting. The node saves them for the next agent when it closes. The caller must hold
// l.mu.
func (l *lease) saveIfStopping() {
	if l.held == nil || !l.server.isRestarting() {
		return
	}
	if l.seesCaller() {
		l.terms.InitStart = l.server.cfg.Processes.StartTime(1)
	}
	l.terms.APIToken = l.server.tokens.Save(l.token.caller)
	l.terms.RunsJob = l.held.RunsJob()
	note, _ := json.Marshal(l.terms) // Plain fields cannot fail to encode.
	l.held.SetNote(note)
}

// restoreLeases resumes the leases of the previous agent. It skips a lease that was granted too
// late for its TTL and expiry to be saved. Such a lease expires unless its caller repeats the
// acquire call.
func (s *Server) restoreLeases() {
	for _, saved := range s.cfg.Node.Unclaimed() {
		var t terms
		if json.Unmarshal(saved.Note, &t) != nil || t.TTL <= 0 {
			continue
		}
		held, err := s.cfg.Node.Claim(context.Background(), saved.Lock, saved.Ticket)
		if err != nil {
			continue // The lease has expired.
		}
		held.SetRunsJob(t.Job || t.RunsJob)
		l := s.newLease(saved.Lock, saved.Ticket, t)
		if l.seesCaller() && t.InitStart != s.cfg.Processes.StartTime(1) {
			l.terms.Caller = wire.Process{} // This agent runs in another PID namespace.
		}
		token := s.tokens.Restore(t.APIToken, saved.Lock)
		l.prefix = token.Scope.Prefix
		l.mu.Lock()
		l.hold.reported = true
		// The saved expiry may be earlier than what the caller was promised, because the previous
		// agent may have responded again after it saved the lease. No such promise exceeds the
		// TTL of the lease.
		l.extend(held.TTL())
		s.leases.restore(l)
		l.followToken(token)
		l.adopt(held)
		l.scheduleCheck()
		l.mu.Unlock()
	}
}
