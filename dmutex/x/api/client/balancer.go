package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file recognizes a load balancer. Only the agent that has granted a lease knows it, so a
// caller behind a load balancer would otherwise lose each lease and acquire the lock again.

// balancerProbes is the number of calls that test whether an address has several agents.
const balancerProbes = 8

// namedResult receives a response together with the name of the agent that has sent it.
type namedResult struct {
	body  any
	agent string // It is empty if no agent has accepted the call.
}

// responder is what a client knows about the agents behind one address.
type responder struct {
	name     string // The node that has responded last, or "" if none has.
	balanced bool   // The latest probes have found several agents.
}

// responders records the responder of each address. It is safe for concurrent use.
type responders struct {
	mu  sync.Mutex
	all map[agent]responder

	probed map[agent]probeHistory
}

// probeHistory summarizes the responses to the probes of all calls at one address.
type probeHistory struct {
	name    string // The node that has responded last.
	changes int
}

func (r *responders) get(at agent) responder {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all[at]
}

func (r *responders) set(at agent, latest responder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil || len(r.all) > 2*maxAgents { // Addresses leave as agents are replaced.
		r.all = map[agent]responder{}
	}
	r.all[at] = latest
}

// countChanges records the response to a probe, and returns how often the name has changed so far.
func (r *responders) countChanges(at agent, name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probed == nil || len(r.probed) > 2*maxAgents {
		r.probed = map[agent]probeHistory{}
	}
	history := r.probed[at]
	if name != history.name {
		history = probeHistory{name: name, changes: history.changes + 1}
		r.probed[at] = history
	}
	return history.changes
}

// sendToOneAgent is like send, for a call that must reach the same agent as the earlier calls for
// the lock. It fails with [ErrLoadBalancer] if several agents share the address. Once it knows
// that, it probes before each call, so that no further lock is acquired in vain.
func (c *Client) sendToOneAgent(
	ctx context.Context,
	to agent,
	lock string,
	request *http.Request,
	result any,
	timeout time.Duration,
) error {
	if known := c.responders.get(to); known.balanced {
		if err := c.probeBalancer(ctx, to, lock, known.name); err != nil {
			return err
		}
	}
	response := namedResult{body: result}
	err := c.send(ctx, to, request, &response, timeout)
	previous := c.responders.get(to)
	switch {
	case response.agent == "", previous == responder{name: response.agent}:
		return err
	case previous.name == "":
		c.responders.set(to, responder{name: response.agent})
		return err
	}
	if balanced := c.probeBalancer(ctx, to, lock, response.agent); balanced != nil {
		return balanced
	}
	// The probes of another call may have ended the lease, and thereby interrupted ours.
	return cmp.Or(c.balancerError(to), err)
}

// balancerError returns an error if the latest probes have found several agents at an address.
func (c *Client) balancerError(to agent) error {
	if !c.responders.get(to).balanced {
		return nil
	}
	return status.CodeBadRequest.Errorf("%v %w, but a lease must stay with one agent: "+
		"list the address of each agent instead, separated by commas", to, ErrLoadBalancer)
}

// probeBalancer returns an error if the agent's name at an address changes twice in a few calls,
// starting from the given name. One change proves nothing, because an agent may restart under a new
// name. The responder is recorded only after the last probe, so concurrent calls probe too.
// Their probes count as well, because two calls that take turns would each see only one agent.
func (c *Client) probeBalancer(ctx context.Context, to agent, lock, name string) error {
	calls := []string{"renew", "watch", "release"} // A load balancer may choose the agent by the path.
	changes := 0
	baseline := 0 // The changes at this address that precede our probes.
	for i := 0; i < balancerProbes && changes < 2; i++ {
		next := c.askName(ctx, to, lockPath(lock)+"/"+calls[i%len(calls)])
		if next == "" {
			return nil
		}
		total := c.responders.countChanges(to, next)
		if i == 0 {
			baseline = total
			if next != name {
				baseline-- // The first probe has already seen a change.
			}
		}
		name = next
		changes = total - baseline
	}
	c.responders.set(to, responder{name: name, balanced: changes >= 2})
	return c.balancerError(to)
}

// askName makes a call without a secret, which an agent refuses. It returns the name of that agent,
// or "" if none has responded.
func (c *Client) askName(ctx context.Context, to agent, path string) string {
	request, err := newRequest(to, http.MethodPost, path, struct{}{})
	if err != nil {
		return ""
	}
	request.Close = true // A load balancer may choose the agent once for each connection.
	response := namedResult{body: &struct{}{}}
	_ = c.send(ctx, to, request, &response, acquireTimeout)
	return response.agent
}

// checkBeforeAttempt fails with [ErrLoadBalancer] if two new connections reach different agents. A command
// needs further connections, so its job could not start, and no release would remove its attempt.
func (a *acquisition) checkBeforeAttempt(ctx context.Context) error {
	if a.opts.Job == nil || a.opts.Process == (wire.Process{}) || a.agent.address.isSocket() {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, min(a.timeout(), tryPatience))
	defer cancel()
	var names [2]string
	var calls sync.WaitGroup
	for i := range names {
		calls.Go(func() { names[i] = a.client.askName(limited, a.agent, lockPath(a.name)+"/renew") })
	}
	calls.Wait()
	if names[0] == "" || names[1] == "" || names[0] == names[1] {
		return nil
	}
	return a.client.probeBalancer(ctx, a.agent, a.name, names[0])
}

// ErrOtherAgent means that a renewal has reached another agent than the one that has granted the lease. A load
// balancer may have turned to its backup server, and may turn back before the deadline.
var ErrOtherAgent = errors.New("if that address is a load balancer, list the address of each agent instead")

// checkAgentName returns [ErrOtherAgent] if the latest response at the lease's address came from another node.
func (l *Lease) checkAgentName() error {
	if name := l.client.responders.get(l.agent).name; l.agentName != "" && name != l.agentName {
		return fmt.Errorf("%.64s answers at %v in place of %.64s: %w", name, l.agent, l.agentName, ErrOtherAgent)
	}
	return nil
}

// checkName returns an error if a response is about another lock than the requested one.
func checkName(at any, name, received string) error {
	if received == "" || received == name {
		return nil
	}
	return status.CodeBadRequest.Errorf("the proxy at %v has changed the lock name %q to %q: "+
		"make it pass the path without decoding it", at, name, received)
}
