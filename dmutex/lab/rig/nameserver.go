package rig

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// NameServer resolves the hosts of a table. While it is down, it does not answer.
type NameServer struct {
	Hosts   atomic.Pointer[map[string]string]
	Down    atomic.Bool
	Longest atomic.Int64 // The longest timeout among the lookups that waited until their deadline.
}

// NewNameServer returns a name server with a map from host names to IP addresses.
func NewNameServer(hosts map[string]string) *NameServer {
	s := new(NameServer)
	s.Hosts.Store(&hosts)
	return s
}

// Lookup is the input Lookup of a node.
func (s *NameServer) Lookup(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	if to, err := netip.ParseAddrPort(addr); err == nil {
		return []netip.AddrPort{to}, nil
	}
	if s.Down.Load() {
		deadline, _ := ctx.Deadline()
		timeout := time.Until(deadline)
		<-ctx.Done()
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			s.Longest.Store(max(s.Longest.Load(), int64(timeout)))
		}
		return nil, ctx.Err()
	}
	host, port, _ := net.SplitHostPort(addr)
	ip, ok := (*s.Hosts.Load())[host]
	if !ok {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return []netip.AddrPort{netip.MustParseAddrPort(net.JoinHostPort(ip, port))}, nil
}

// RestartNode closes a node, and starts it again with cfg.
func RestartNode(t *testing.T, n *dmutex.Node, cfg dmutex.Config) *dmutex.Node {
	t.Helper()
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
