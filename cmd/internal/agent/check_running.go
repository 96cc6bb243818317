package agent

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// runningTimeout is how long --check waits for the running agent.
const runningTimeout = time.Second

// runningAgent returns the status of this node's agent. It returns nil if no agent responds, or if
// the agent that responds is another node.
func (c *config) runningAgent(ctx context.Context) *status.Node {
	cfg := client.Config{Addr: c.endpoints.Socket, Token: cmp.Or(c.tokens...)}
	if cfg.Addr == "" && c.port != nil {
		cfg.Addr = dialAddr(c.port)
		cfg.TLS = c.apiCert.selfTLS(c.port.IP == nil || c.port.IP.IsLoopback() || c.port.IP.IsUnspecified())
	}
	if cfg.Addr == "" || c.options.Dev {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, runningTimeout)
	defer cancel()
	running, err := client.New(cfg).Status(ctx)
	if err != nil || explain.Host(running.Name) != explain.Host(c.node.Name) {
		return nil
	}
	return &running
}

// timingWarnings warns if the settings would change the lease TTL or the clock drift of the running
// agent.
func (c *config) timingWarnings(running *status.Node) []string {
	ttl := time.Duration(running.LeaseTTL)
	sameTTL := c.isClient() || c.node.LeaseTTL == ttl
	if sameTTL && c.node.MaxClockDrift == running.MaxClockDrift {
		return nil
	}
	return []string{fmt.Sprintf("the running agent has a lease TTL of %v and a clock drift of %v: "+
		"to change them, restart all agents one after the other; "+
		"locks may be lost until all have the same values", ttl, running.MaxClockDrift)}
}
