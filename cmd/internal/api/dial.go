package api

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/transport/addrcache"
)

const (
	dialTimeout    = 5 * time.Second
	refreshTimeout = 30 * time.Second // A lookup takes 5 s longer for each dead name server.
)

// agentDialer dials the agent at the IP address at which it was last found. A holder has only
// seconds to reconnect after a restart of the agent, so it must not wait for a name server.
// It does not use transport.Resolver, because commands do not import package transport.
type agentDialer struct {
	connect    func(ctx context.Context, network, addr string) (net.Conn, error)
	known      atomic.Pointer[string] // The IP address and port of the agent, or nil.
	refreshing atomic.Bool            // A dial by name is running in the background.
}

// dial connects to the agent. If the known address fails, dial resolves the name again in the
// background, and a later call uses the result.
func (d *agentDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	known := d.known.Load()
	if known == nil || !addrcache.NeedsLookup(addr) {
		return d.dialName(ctx, network, addr)
	}
	conn, err := d.connect(ctx, network, *known)
	if err != nil && d.refreshing.CompareAndSwap(false, true) {
		go d.refresh(context.WithoutCancel(ctx), network, addr)
	}
	return conn, err
}

// dialName connects to addr and remembers the address that answered.
func (d *agentDialer) dialName(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := d.connect(ctx, network, addr)
	if err == nil {
		d.known.Store(new(conn.RemoteAddr().String()))
	}
	return conn, err
}

// refresh replaces the known address if the agent answers at its name.
func (d *agentDialer) refresh(ctx context.Context, network, addr string) {
	defer d.refreshing.Store(false)
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if conn, err := d.dialName(ctx, network, addr); err == nil {
		_ = conn.Close()
	}
}
