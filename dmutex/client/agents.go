package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// maxAgents limits the number of addresses, and the number of agents that a client uses.
	maxAgents = 64
	// lookupTimeout limits a lookup. Each name server that does not answer delays a lookup by 5 s.
	lookupTimeout = 30 * time.Second
	// lookupPatience is how long a slow lookup of one name delays the use of the other addresses.
	lookupPatience = time.Second
	// A name is looked up again when its answer is older than maxAnswerAge. After a failure of an
	// agent, the limit is minAnswerAge.
	maxAnswerAge = 30 * time.Second
	minAnswerAge = 500 * time.Millisecond
)

// agentList knows the agents of all addresses, and which of them receives the next call. Only the
// first calls wait for a name server. Later lookups run in the background, and the previous answer
// remains if they fail. It is safe for concurrent use.
type agentList struct {
	addresses []*address
	invalid   error // The reason why there are no addresses, or nil.
	lookup    func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu      sync.Mutex
	all     []agent // The agents of all addresses, in order. The slice is replaced, never modified.
	current agent   // The agent for the next call, or zero before the first call.
}

// choose returns the agent for the next call. If no agent is known yet, it waits for the lookups,
// for timeout at most.
func (l *agentList) choose(ctx context.Context, timeout time.Duration) (agent, error) {
	if l.invalid != nil {
		return agent{}, l.invalid
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refresh(ctx, maxAnswerAge)
	if l.current == (agent{}) {
		if err := l.awaitLookups(ctx, timeout); err != nil {
			return agent{}, err
		}
	}
	if !slices.Contains(l.all, l.current) {
		l.current = l.all[0]
	}
	return l.current, nil
}

// next makes the agent that follows a failed one the current agent. It returns that agent.
func (l *agentList) next(ctx context.Context, failed agent) agent {
	l.recheck(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = l.all[(slices.Index(l.all, failed)+1)%len(l.all)]
	return l.current
}

// recheck looks up the names again in the background, because an agent has failed.
func (l *agentList) recheck(ctx context.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refresh(ctx, minAnswerAge)
}

// known returns all agents. The caller must not modify the result.
func (l *agentList) known() []agent {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all
}

func (l *agentList) hasSeveral() bool { return len(l.known()) > 1 }

// awaitLookups waits for the running lookups, and returns an error if no agent is known then. The
// caller must hold l.mu, which awaitLookups releases while it blocks.
func (l *agentList) awaitLookups(ctx context.Context, timeout time.Duration) error {
	l.refresh(ctx, minAnswerAge)
	for began := time.Now(); ctx.Err() == nil; {
		i := slices.IndexFunc(l.addresses, func(a *address) bool { return a.lookingUp != nil })
		left := timeout - time.Since(began)
		if len(l.all) > 0 {
			left = min(timeout/2, lookupPatience) - time.Since(began)
		}
		if i < 0 || left <= 0 {
			break
		}
		done := l.addresses[i].lookingUp
		l.mu.Unlock()
		select {
		case <-done:
		case <-time.After(min(left, lookupPatience)):
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	if len(l.all) > 0 {
		return nil
	}
	first := l.addresses[0]
	slow := &net.DNSError{Name: first.host, Err: "the name server does not answer", IsTimeout: true}
	return cmp.Or[error](context.Cause(ctx), &UnreachableError{Addr: first.hostPort, Err: cmp.Or[error](first.lookupErr, slow)})
}

// refresh starts a lookup of each name whose answer has reached the given age. The caller must hold
// l.mu.
func (l *agentList) refresh(ctx context.Context, age time.Duration) {
	for _, a := range l.addresses {
		if a.isName && a.lookingUp == nil && time.Since(a.lookedUp) >= age {
			a.lookingUp = make(chan struct{})
			go l.lookUp(context.WithoutCancel(ctx), a)
		}
	}
}

// lookUp resolves the host of an address, and replaces its agents if the lookup succeeds.
func (l *agentList) lookUp(ctx context.Context, a *address) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := l.lookup(ctx, "ip", a.host)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && len(ips) > 0 {
		a.agents = nil
		for _, ip := range ips[:min(len(ips), maxAgents)] {
			a.agents = append(a.agents, a.agentAt(ip))
		}
		// A name server may rotate its answer. The order must not change during a round of attempts,
		// so the agents that are already known keep their order.
		slices.SortStableFunc(a.agents, func(x, y agent) int { return slices.Index(l.all, x) - slices.Index(l.all, y) })
		l.collect()
	}
	close(a.lookingUp)
	a.lookingUp = nil
	a.lookedUp = time.Now()
	a.lookupErr = err
}

// collect rebuilds l.all. The caller must hold l.mu.
func (l *agentList) collect() {
	l.all = nil
	for _, a := range l.addresses {
		for _, found := range a.agents {
			if len(l.all) < maxAgents && !slices.Contains(l.all, found) {
				l.all = append(l.all, found)
			}
		}
	}
}

// attempt is a call that has failed at one agent.
type attempt struct {
	agent agent
	err   error
}

// endsRound reports whether all agents have failed, given the agent that would be next.
func endsRound(failed []attempt, next agent) bool {
	return len(failed) >= maxAgents || slices.ContainsFunc(failed, func(a attempt) bool { return a.agent == next })
}

// mostInformative returns the first attempt to which an agent has responded in any way. If no agent
// has responded, it returns the first attempt.
//
// An attempt that failed with [ErrTLS] is returned only if all attempts failed with ErrTLS, because
// a retry may succeed with another agent. If another attempt is returned, the text of the first TLS
// error is appended to its error.
func mostInformative(attempts []attempt) attempt {
	failedTLS := func(a attempt) bool { return errors.Is(a.err, ErrTLS) }
	others := slices.DeleteFunc(slices.Clone(attempts), failedTLS)
	if len(others) == 0 {
		return attempts[0]
	}
	reported := others[max(0, slices.IndexFunc(others, func(a attempt) bool {
		unreachable, ok := errors.AsType[*UnreachableError](a.err)
		return !ok || errors.Is(unreachable, errUnexpectedResponse)
	}))]
	if i := slices.IndexFunc(attempts, failedTLS); i >= 0 {
		reported.err = fmt.Errorf("%w; %s", reported.err, attempts[i].err.Error())
	}
	return reported
}

// tryEach calls f for one agent after another, until f succeeds or fails for a reason that another
// agent would share. If all agents fail, tryEach returns the most informative attempt.
func (l *agentList) tryEach(ctx context.Context, f func(agent) error) (agent, error) {
	to, err := l.choose(ctx, dialTimeout)
	if err != nil {
		return to, err
	}
	var failed []attempt
	for {
		if err = f(to); !isAgentFault(err) || ctx.Err() != nil {
			return to, err
		}
		failed = append(failed, attempt{to, err})
		to = l.next(ctx, to)
		if endsRound(failed, to) {
			reported := mostInformative(failed)
			return reported.agent, reported.err
		}
	}
}
