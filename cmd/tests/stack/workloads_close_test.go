//go:build linux

package stack

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// closingProgram is a program that closes its Locker while its holders work.
type closingProgram struct {
	*caller

	locks    *dmutex.Locker
	running  *lab.Process
	clock    *lab.Machine
	patience time.Duration // The time that Close gives the holders.
	gaveUp   atomic.Bool   // The context of Close has ended.
}

// closeWhileHolding runs a closingProgram that embeds a client node, or that uses the agents.
func closeWhileHolding(c *caller) {
	p := &closingProgram{caller: c, locks: lab.Connect(c.client), running: c.process, clock: c.machine}
	p.patience = c.between(time.Millisecond, 2*ttl)
	if c.oneIn(2) {
		node := p.startNode()
		if node == nil {
			return
		}
		defer func() {
			<-node.Done()
			p.running.Kill()
		}()
	}
	var holders sync.WaitGroup
	defer holders.Wait()
	for range 1 + c.IntN(3) {
		holders.Go(p.newHolder())
	}
	time.Sleep(c.between(time.Millisecond, ttl))
	p.close()
}

// clientConfig returns the configuration of a client node that a process embeds.
func (sim *simulation) clientConfig(name string, p *lab.Process) dmutex.Config {
	cfg := dmutex.Config{Name: name, Role: dmutex.RoleClient, Credentials: dmutex.Insecure(), OnEvent: sim.leases.observe}
	for _, name := range sim.members {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: name, Addr: sim.Net.Machine(name).Addr(simhost.PeerPort)})
	}
	p.Configure(&cfg)
	if sim.enables("tls") {
		cfg.Credentials = dmutex.KeyDir(sim.Path("keys/client"))
	}
	return cfg
}

// startNode makes the program embed a node. It returns nil after a failure.
func (p *closingProgram) startNode() *dmutex.Node {
	p.clock = p.Net.Machine(p.name)
	p.running = p.clock.Start()
	cfg := p.clientConfig(p.name+"-node-"+p.unique(), p.running)
	node, err := dmutex.Start(cfg)
	if err != nil {
		p.foundf("calls: an embedded node does not start", "%s: %v", p.name, err)
		return nil
	}
	p.notef("%s embeds the node %s", p.name, cfg.Name)
	p.locks = node.Locker
	return node
}

// newHolder returns a function that holds a random lock in a random way, until some time after
// Close.
func (p *closingProgram) newHolder() func() {
	opts := p.anyKind()
	opts.Label = "closing" // A node shows its own name as the host.
	name := p.hotName()
	if opts.Limit > 0 {
		name = "pool"
	}
	m := mutexOf(p.locks, name, opts)
	hold := pick(p.random, m.Do, m.Lead)
	cleanup := p.between(time.Millisecond, 2*ttl)
	return func() {
		err := hold(p.ctx, func(ctx context.Context, lease *dmutex.Lease) error {
			p.work(ctx, lease, opts, cleanup)
			return nil
		})
		p.notef("a holder of %s returns: %v", p.name, err)
	}
}

// work continues for the time cleanup after ctx has ended. If Close gives up before that, the work
// counts on the last deadline of the lease, because Close must not have freed the lock.
func (p *closingProgram) work(ctx context.Context, lease *dmutex.Lease, opts client.Options, cleanup time.Duration) {
	var deadline atomic.Int64 // The checkers must not call a node.
	readDeadline := func() {
		if now, left := p.running.Now(), lease.Remaining(); left > 0 {
			deadline.Store(int64(now + left))
		}
	}
	readDeadline()
	held := lease.Context()
	h := p.leases.begin(&holding{
		caller: p.caller, agent: p.agents[0], name: lease.Name(), id: lease.ID(),
		slot: lease.Slot(), limit: opts.Limit, shared: opts.Shared, ttl: opts.TTL,
		remaining: func() time.Duration {
			if held.Err() != nil && !wasClosed(held) {
				return 0
			}
			return time.Duration(deadline.Load()) - p.clock.Now()
		},
	})
	const step = shortTTL / 20
	for cleanup > 0 && held.Err() == nil {
		time.Sleep(step)
		readDeadline()
		if ctx.Err() != nil {
			cleanup -= step
		}
	}
	switch {
	case !wasClosed(held):
		h.releasing.Store(true)
	case !p.gaveUp.Load() && p.running != p.process: // An agent that stops reports the same reason.
		p.foundf("calls: Close ends a lease before its context has ended", "%s", h.id)
	}
}

// wasClosed reports whether the context of a lease has ended because its Locker was closed.
func wasClosed(held context.Context) bool {
	lost, ok := errors.AsType[*dmutex.Error](context.Cause(held))
	return ok && lost.Reason == status.ReasonClosed
}

// close closes the Locker, and checks that Close ends with its context.
func (p *closingProgram) close() {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	defer time.AfterFunc(p.patience, func() {
		p.gaveUp.Store(true)
		cancel()
	}).Stop()
	began := time.Now()
	err := p.locks.Close(ctx)
	took := time.Since(began)
	p.notef("%s has closed its Locker after %v: %v", p.name, took, err)
	if took > p.patience+ttl/10 {
		p.foundf("calls: a call outlasts its context", "%s closes for %v instead of %v", p.name, took, p.patience)
	}
}
