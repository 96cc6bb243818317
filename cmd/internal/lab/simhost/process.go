package simhost

import (
	"context"
	"net/netip"
	"sync/atomic"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Process is one run of the dmutex program. Set its fields before Run.
type Process struct {
	*lab.Process

	// OnEvent, if set, receives the events of the agent's node.
	OnEvent func(status.Event)

	machine  string
	maxConns int
	node     atomic.Pointer[dmutex.Node]
	started  chan struct{}
	exited   chan struct{}
	status   int
}

var _ agent.Host = (*Process)(nil)

// Run runs a command until it exits, and returns its exit status. It then kills the process, which
// closes its sockets. Run must be called only once.
func (p *Process) Run(ctx context.Context, streams cli.Streams, args ...string) int {
	defer close(p.exited)
	defer p.Kill()
	streams.Host = p
	p.status = cli.Run(ctx, args, streams)
	return p.status
}

// Started returns a channel that is closed when the agent has started its node.
func (p *Process) Started() <-chan struct{} { return p.started }

// Exited returns a channel that is closed when the command has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Status waits until the command has exited, and returns its exit status.
func (p *Process) Status() int {
	<-p.exited
	return p.status
}

// Node returns the node of the agent, or nil if it has not started one.
func (p *Process) Node() *dmutex.Node { return p.node.Load() }

// Reserve implements [agent.Host].
func (*Process) Reserve() error { return nil }

// LockMemory implements [agent.Host].
func (*Process) LockMemory() {}

// HasSockets implements [agent.Host]. A simulated machine has only ports.
func (*Process) HasSockets() bool { return false }

// IsOwnIP implements [agent.Host]. A machine has only the address that its callers dial.
func (*Process) IsOwnIP(netip.Addr) bool { return false }

// MaxConns implements [agent.Host].
func (p *Process) MaxConns() int { return p.maxConns }

// Configure implements [agent.Host].
func (p *Process) Configure(cfg *dmutex.Config) { p.Process.Configure(cfg) }

// Start implements [agent.Host].
func (p *Process) Start(cfg dmutex.Config) (*dmutex.Node, error) {
	if p.OnEvent != nil {
		cfg.OnEvent = p.OnEvent
	}
	n, err := dmutex.Start(cfg)
	if err == nil && p.node.Swap(n) == nil {
		close(p.started)
	}
	return n, err
}
