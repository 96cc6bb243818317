package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// This file chooses the agent for a call. Several agents may be asked at the same time whether they
// are ready. The call itself goes to one agent, so it cannot take effect twice.

const (
	// probeDelay is how long a silent agent delays the probe of the next agent.
	probeDelay = 200 * time.Millisecond
	// probeTimeout is how long an agent has to report that it is ready.
	probeTimeout = time.Second
)

// attempt is a call or a probe at one agent, and its error.
type attempt struct {
	agent agent
	err   error
}

// responded reports whether the agent has responded in any way.
func (a attempt) responded() bool {
	unreachable, ok := errors.AsType[*UnreachableError](a.err)
	return !ok || errors.Is(unreachable, errUnexpectedResponse) || errors.Is(unreachable, ErrRotating) ||
		errors.Is(unreachable, ErrTooSlow)
}

func (a attempt) timedOut() bool {
	unreachable, ok := errors.AsType[*UnreachableError](a.err)
	return ok && unreachable.Timeout > 0
}

// round lists the agents that have failed since a call began, or since it last paused.
type round []attempt

func (r round) has(to agent) bool {
	return slices.ContainsFunc(r, func(a attempt) bool { return a.agent == to })
}

// err returns the error of the first agent that has responded, or else the first error.
//
// The result matches [ErrTLS] only if all attempts failed with ErrTLS, because a retry may succeed
// with another agent. Otherwise the text of the first TLS error is appended to it.
func (r round) err() error {
	failedTLS := func(a attempt) bool { return errors.Is(a.err, ErrTLS) }
	others := slices.DeleteFunc(slices.Clone(r), failedTLS)
	if len(others) == 0 {
		return r[0].err
	}
	err := others[max(0, slices.IndexFunc(others, attempt.responded))].err
	if i := slices.IndexFunc(r, failedTLS); i >= 0 {
		return fmt.Errorf("%w; %s", err, r[i].err.Error())
	}
	return err
}

// choose returns the best agent that has not failed in this round. If no agent is ready, it prefers
// one that has responded, and then one that may only be slow. It adds the other agents that have
// not responded to the round. If no agent is left, it returns the error of the round.
//
// The timeout limits the wait for the first lookup of a host name.
func (c *Client) choose(ctx context.Context, failed *round, timeout time.Duration) (agent, error) {
	candidates, err := c.agents.ranked(ctx, timeout)
	if err != nil {
		return agent{}, err
	}
	candidates = slices.DeleteFunc(candidates, failed.has)
	switch {
	case len(candidates) == 0 || len(*failed) >= maxAgents:
		return agent{}, failed.err()
	case len(candidates) == 1:
		return candidates[0], nil
	}
	ready, probes := c.firstReady(ctx, candidates)
	if ready != (agent{}) || ctx.Err() != nil {
		return ready, context.Cause(ctx)
	}
	best := slices.IndexFunc(probes, attempt.responded)
	if best < 0 {
		best = slices.IndexFunc(probes, attempt.timedOut)
	}
	for i, probe := range probes {
		if i != best && !probe.responded() {
			*failed = append(*failed, probe)
		}
	}
	if best < 0 {
		return agent{}, failed.err()
	}
	return probes[best].agent, nil
}

// firstReady probes the candidates in order, and returns the first one to report that it is ready.
// A probe begins when an earlier one fails, or after probeDelay. If no agent is ready, firstReady
// returns the failed probes in the order of the candidates.
func (c *Client) firstReady(ctx context.Context, candidates []agent) (agent, []attempt) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	probes := make([]attempt, len(candidates))
	finished := make(chan int, len(candidates))
	started := 0
	for pending := len(candidates); pending > 0; {
		var delay <-chan time.Time
		if i := started; i < len(candidates) {
			started++
			delay = time.After(probeDelay)
			go func() {
				probes[i] = attempt{candidates[i], c.probe(ctx, candidates[i])}
				finished <- i
			}()
		}
		select {
		case i := <-finished:
			if probes[i].err == nil {
				c.agents.forgetSilence(candidates[i])
				return candidates[i], nil
			}
			pending--
		case <-delay:
			c.agents.noteSilence(candidates[started-1])
		case <-ctx.Done():
			return agent{}, nil
		}
	}
	return agent{}, probes
}

// probe returns nil if an agent is ready. The 503 response of /readyz has no code, so its error
// matches errUnexpectedResponse.
func (c *Client) probe(ctx context.Context, to agent) error {
	request, err := newRequest(to, http.MethodGet, "/readyz", nil)
	if err != nil {
		return err
	}
	return c.explainRotation(to, c.exchange(ctx, to, request, &struct{}{}, probeTimeout))
}

// tryEach calls f for one agent after another, until f succeeds or fails for a reason that another
// agent would share. It begins with the agent to, unless that is zero. It returns the agent that
// has succeeded, or zero.
func (c *Client) tryEach(ctx context.Context, to agent, f func(agent) error) (_ agent, err error) {
	var failed round
	for {
		if to == (agent{}) {
			if to, err = c.choose(ctx, &failed, dialTimeout); err != nil {
				return agent{}, err
			}
		}
		if err = f(to); err == nil {
			return to, nil
		}
		if !isAgentFault(err) || ctx.Err() != nil {
			return agent{}, err
		}
		c.agents.recheck(ctx)
		failed = append(failed, attempt{to, err})
		to = agent{}
	}
}
