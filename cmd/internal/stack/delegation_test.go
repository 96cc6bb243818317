//go:build linux

package stack

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// delegateValue uses a value as the command of "dmutex lock" does: from several processes that share
// only the delegation, and that may outlive the lease.
func delegateValue(c *caller) {
	h, lease := c.lock(c.hotName(), c.options())
	if h == nil {
		return
	}
	d := lease.Delegate()
	c.hold(h, lease, func() {
		if c.oneIn(3) {
			c.abandonDelegatedWrite(d)
			return
		}
		var processes sync.WaitGroup
		for range 1 + c.IntN(3) {
			p := c.child()
			processes.Go(func() { p.useDelegation(d, client.Config{Dial: c.process.Dial}) })
		}
		processes.Wait()
	})
	if c.oneIn(2) {
		c.child().useDelegation(d, client.Config{Dial: c.process.Dial})
	}
}

// child returns a caller that stands for a process of c's command.
func (c *caller) child() *caller {
	p := *c
	p.name = c.unique()
	p.random = c.fork()
	p.seen = maps.Clone(c.seen)
	return &p
}

func (c *caller) useDelegation(d client.Delegation, cfg client.Config) {
	c.useValue(d.Lock,
		func(ctx context.Context) (status.Value, error) { return d.Value(ctx, cfg) },
		func(ctx context.Context, w client.Write) (status.Value, error) { return d.SetValue(ctx, cfg, w) })
}

// abandonDelegatedWrite lets one process abandon a write that the network delivers only after a call
// of another process.
func (c *caller) abandonDelegatedWrite(d client.Delegation) {
	late := make(chan func(), 1)
	c.child().useDelegation(d, client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.process.Dial(ctx, network, addr)
		return &lateConn{Conn: conn, late: late}, err
	}})
	c.child().useDelegation(d, client.Config{Dial: c.process.Dial})
	if len(late) > 0 {
		c.notef("an abandoned write of %s is delivered", c.name)
		(<-late)()
	}
	c.child().useDelegation(d, client.Config{Dial: c.process.Dial})
}

// lateConn holds back the first request that has a sequence number. It sends a function that
// delivers the request to the channel late.
type lateConn struct {
	net.Conn

	late chan<- func()

	mu    sync.Mutex
	holds bool
}

func (c *lateConn) Write(data []byte) (int, error) {
	if !bytes.Contains(data, []byte("Lease-Sequence")) {
		return c.Conn.Write(data)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	request := string(data)
	select {
	case c.late <- func() {
		_, _ = fmt.Fprint(c.Conn, request)
		time.Sleep(ttl / 10)
		_ = c.Conn.Close()
	}:
		c.holds = true
	default:
	}
	return len(data), nil
}

// Close withdraws no request.
func (c *lateConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holds {
		return c.SetReadDeadline(time.Now())
	}
	return c.Conn.Close()
}
