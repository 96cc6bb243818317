package fleet

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// Network selects how the members of a fleet are connected.
type Network int

// The networks.
const (
	// Direct connects the members over loopback, without faults.
	Direct Network = iota
	// Relays connects the members over loopback relays that can delay, drop and corrupt data.
	Relays
	// Hosts runs each member in a network namespace and injects faults in the kernel. It requires
	// Linux, root, and the programs ip (iproute2) and nft (nftables).
	Hosts
)

// network is the implementation of a [Network].
type network interface {
	// choose assigns free addresses to the agents.
	choose() error
	// peers returns the members as the named agent must see them.
	peers(name string) []dmutex.Peer
	// api returns the address of an agent's HTTP API, which is reachable through dial.
	api(name string) string
	dial(name string) func(ctx context.Context, network, addr string) (net.Conn, error)
	// on wraps a command so that it runs on an agent's host.
	on(name string, command []string) []string
	// move assigns a new address to a member, for its next start.
	move(member string) error
	// faults returns nil if the network cannot inject faults.
	faults() chaos.Network
	close() error
}

func newNetwork(cfg *Config) (network, error) {
	switch cfg.Network {
	case Hosts:
		return newHosts(cfg)
	case Relays:
		links, err := lab.NewLinks(lab.LinksConfig{Members: cfg.Members, Seed: cfg.Seed})
		return &loopback{cfg: cfg, links: links}, err
	default:
		return &loopback{cfg: cfg}, nil
	}
}

// loopback implements [Direct] and [Relays].
type loopback struct {
	cfg   *Config
	links *lab.Links // The relays between the members, or nil for Direct.

	mu      sync.Mutex
	ports   freeport.Reservation
	apis    map[string]string
	members map[string]string // The listen address of each member.
}

func (l *loopback) choose() error {
	all := slices.Concat(l.cfg.Members, l.cfg.Others)
	l.mu.Lock()
	defer l.mu.Unlock()
	addrs, err := l.ports.Addrs(len(all) + len(l.cfg.Members))
	if err != nil {
		return err
	}
	l.apis = make(map[string]string)
	l.members = make(map[string]string)
	for i, name := range all {
		l.apis[name] = addrs[i]
	}
	for i, name := range l.cfg.Members {
		if err := l.listen(name, addrs[len(all)+i]); err != nil {
			return err
		}
	}
	return nil
}

// listen sets the address on which a member listens from its next start.
func (l *loopback) listen(member, addr string) error {
	l.members[member] = addr
	if l.links == nil {
		return nil
	}
	if err := l.links.SetTarget(member, addr); err != nil {
		return fmt.Errorf("point the relays for %s to %s: %w", member, addr, err)
	}
	return nil
}

func (l *loopback) move(member string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	addrs, err := l.ports.Addrs(1)
	if err != nil {
		return err
	}
	return l.listen(member, addrs[0])
}

func (l *loopback) peers(name string) []dmutex.Peer {
	if l.links != nil {
		return l.links.Peers(name)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	peers := make([]dmutex.Peer, 0, len(l.members))
	for _, member := range l.cfg.Members {
		peers = append(peers, dmutex.Peer{Name: member, Addr: l.members[member]})
	}
	return peers
}

func (l *loopback) api(name string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.apis[name]
}

func (l *loopback) dial(string) func(context.Context, string, string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext
}

func (l *loopback) on(_ string, command []string) []string { return command }

func (l *loopback) faults() chaos.Network {
	if l.links == nil {
		return nil // An interface that holds a nil *Links would not be nil.
	}
	return l.links
}

func (l *loopback) close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ports.Release()
	if l.links == nil {
		return nil
	}
	return l.links.Close()
}
