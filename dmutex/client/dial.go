package client

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"time"
)

const (
	dialTimeout    = 5 * time.Second
	refreshTimeout = 30 * time.Second // A lookup takes 5 s longer for each dead name server.
)

// dialer dials the agent at the IP address at which it was last found. A holder has only seconds
// to reconnect after a restart of the agent, so it must not wait for a name server.
type dialer struct {
	connect    func(ctx context.Context, network, addr string) (net.Conn, error)
	known      atomic.Pointer[string] // The IP address and port of the agent, or nil.
	refreshing atomic.Bool            // A dial by name is running in the background.
}

func newDialer(cfg *Config) *dialer {
	d := &dialer{connect: cfg.Dial}
	if d.connect == nil {
		d.connect = new(net.Dialer).DialContext
	}
	if cfg.ResolvedAddr != "" {
		d.known.Store(new(cfg.ResolvedAddr))
	}
	return d
}

// dial connects to the agent. If the known address fails, dial resolves the name again in the
// background, and a later call uses the result.
func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	known := d.known.Load()
	if _, err := netip.ParseAddrPort(addr); err == nil || known == nil {
		return d.dialName(ctx, network, addr)
	}
	conn, err := d.connect(ctx, network, *known)
	if err != nil && d.refreshing.CompareAndSwap(false, true) {
		go d.refresh(context.WithoutCancel(ctx), network, addr)
	}
	return conn, err
}

// dialName connects to addr and remembers the address that answered.
func (d *dialer) dialName(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := d.connect(ctx, network, addr)
	if err == nil {
		d.known.Store(new(conn.RemoteAddr().String()))
	}
	return conn, err
}

// refresh replaces the known address if the agent answers at its name.
func (d *dialer) refresh(ctx context.Context, network, addr string) {
	defer d.refreshing.Store(false)
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if conn, err := d.dialName(ctx, network, addr); err == nil {
		_ = conn.Close()
	}
}
