//go:build linux

package stack

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// delegateValue uses a value as the command of "dmutex lock" does: from several processes that
// share only the delegation, and that may outlive the lease.
func delegateValue(c *caller) {
	h, lease := c.lock(c.hotName(), c.options())
	if h == nil {
		return
	}
	d := lease.Delegate()
	c.hold(h, lease, func() {
		pick(c.random, c.delegateConcurrently, c.abandonDelegatedWrite, c.loseDelegatedResponse)(d)
	})
	if c.oneIn(2) {
		c.useDelegation(d, nil)
	}
}

func (c *caller) delegateConcurrently(d client.Delegation) {
	var processes sync.WaitGroup
	for range 1 + c.IntN(3) {
		p := c.child()
		processes.Go(func() { p.useDelegation(d, nil) })
	}
	processes.Wait()
}

// child returns a caller that stands for a process of c's command.
func (c *caller) child() *caller {
	p := *c
	p.name = c.unique()
	p.random = c.fork()
	p.seen = maps.Clone(c.seen)
	return &p
}

// useDelegation makes one call with a new client, as a new process would. It passes each connection
// through wrap, unless that is nil.
func (c *caller) useDelegation(d client.Delegation, wrap func(net.Conn) net.Conn) {
	process := c.process
	cfg := client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := process.Dial(ctx, network, addr)
		if err != nil || wrap == nil {
			return conn, err
		}
		return wrap(conn), nil
	}}
	c.useValue(d.Lock,
		func(ctx context.Context) (status.Value, error) { return d.Value(ctx, cfg) },
		func(ctx context.Context, w client.Write) (status.Value, error) { return d.SetValue(ctx, cfg, w) })
}

// abandonDelegatedWrite lets one process abandon a write that the network delivers only after a
// call of another process.
func (c *caller) abandonDelegatedWrite(d client.Delegation) {
	late := make(chan func(), 1)
	c.useDelegation(d, func(conn net.Conn) net.Conn { return &lateConn{Conn: conn, late: late} })
	if c.oneIn(2) {
		c.useDelegation(d, nil)
	} else {
		c.readDelegated(d)
	}
	if len(late) > 0 {
		c.notef("an abandoned write of %s is delivered", c.name)
		(<-late)()
	}
	c.readDelegated(d)
}

func (c *caller) readDelegated(d client.Delegation) {
	_ = c.record(d.Lock, &operation{}, func(ctx context.Context) (string, error) {
		v, err := d.Value(ctx, client.Config{Dial: c.process.Dial})
		return string(v.Data), err
	})
}

// loseDelegatedResponse breaks the connection after the agent has served a write, so that the
// client repeats the write.
func (c *caller) loseDelegatedResponse(d client.Delegation) {
	var broken atomic.Bool
	c.useDelegation(d, nil) // A compare-and-swap then expects the present value.
	c.useDelegation(d, func(conn net.Conn) net.Conn { return &breakingConn{Conn: conn, broken: &broken} })
}

// breakingConn fails when the response to a request with a sequence number arrives, unless an
// earlier connection has failed.
type breakingConn struct {
	net.Conn

	broken   *atomic.Bool
	numbered atomic.Bool
}

func (c *breakingConn) Write(data []byte) (int, error) {
	c.numbered.Store(isNumbered(data))
	return c.Conn.Write(data)
}

func (c *breakingConn) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	if c.numbered.Load() && !c.broken.Swap(true) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

func isNumbered(request []byte) bool { return bytes.Contains(request, []byte("Lease-Sequence")) }

// lateConn holds back the first request that has a sequence number. It sends a function that
// delivers the request to the channel late.
type lateConn struct {
	net.Conn

	late chan<- func()

	mu    sync.Mutex
	holds bool
}

func (c *lateConn) Write(data []byte) (int, error) {
	if !isNumbered(data) {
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
