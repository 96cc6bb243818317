package client

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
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

// agentNames remembers which node has last responded at each address. It is safe for concurrent
// use.
type agentNames struct {
	mu   sync.Mutex
	last map[agent]string
}

// update records a name, and reports whether it replaces another one.
func (n *agentNames) update(at agent, name string) (changed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	previous, known := n.last[at]
	isFull := !known && len(n.last) >= 2*maxAgents // Addresses leave as agents are replaced.
	if n.last == nil || isFull {
		n.last = map[agent]string{}
	}
	n.last[at] = name
	return known && previous != name
}

// sendToOneAgent is like send, for a call that must reach the same agent as the earlier calls for
// the lock. It fails with [ErrLoadBalancer] if several agents turn out to share the address.
func (c *Client) sendToOneAgent(
	ctx context.Context,
	to agent,
	lock string,
	request *http.Request,
	result any,
	timeout time.Duration,
) error {
	response := namedResult{body: result}
	err := c.send(ctx, to, request, &response, timeout)
	if response.agent != "" && c.names.update(to, response.agent) && c.alternates(ctx, to, lock, response.agent) {
		return status.CodeBadRequest.Errorf("%v %w, but a lease must stay with one agent: "+
			"list the address of each agent instead, separated by commas", to, ErrLoadBalancer)
	}
	return err
}

// alternates reports whether the agent's name at an address changes twice in a few calls, counted
// from the given name. One change proves nothing, because an agent may restart under a new name.
func (c *Client) alternates(ctx context.Context, to agent, lock, name string) bool {
	// The agent refuses a renewal without a secret, but names itself.
	request, err := newRequest(to, http.MethodPost, lockPath(lock)+"/renew", struct{}{})
	if err != nil {
		return false
	}
	request.Close = true // A load balancer may choose the agent once for each connection.
	changes := 0
	for range balancerProbes {
		response := namedResult{body: &struct{}{}}
		_ = c.send(ctx, to, request, &response, acquireTimeout)
		if response.agent == "" {
			return false
		}
		if response.agent != name {
			name = response.agent
			changes++
		}
		if changes == 2 {
			return true
		}
	}
	return false
}
