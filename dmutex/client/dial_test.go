package client

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// connTo is a connection that only has a remote address.
type connTo struct {
	net.Conn
	addr string
}

func (c connTo) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.addr))
}
func (c connTo) Close() error { return nil }

func TestOnlyTheFirstDialWaitsForTheNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name, lookup = "agent.example:1", 3 * time.Second
		var agent atomic.Value
		d := &dialer{connect: func(_ context.Context, _, addr string) (net.Conn, error) {
			if addr == name {
				time.Sleep(lookup)
			} else if addr != agent.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return connTo{addr: agent.Load().(string)}, nil
		}}
		for _, step := range []struct {
			what, agent string
			fails       bool
			takes       time.Duration
		}{
			{"the first dial", "10.0.0.1:1", false, lookup},
			{"the second dial", "10.0.0.1:1", false, 0},
			{"the first dial after the agent has moved", "10.0.0.2:1", true, 0},
			{"a dial after the new answer", "10.0.0.2:1", false, 0},
		} {
			agent.Store(step.agent)
			began := time.Now()
			_, err := d.dial(t.Context(), "tcp", name)
			if took := time.Since(began); (err != nil) != step.fails || took != step.takes {
				t.Errorf("%s: got %v after %v; want an error: %v, after %v", step.what, err, took, step.fails, step.takes)
			}
			time.Sleep(2 * lookup)
		}
	})
}
