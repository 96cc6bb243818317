package fleet

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/treequorum/dmutex/cmd/internal/freeport"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// Network says how the members of a fleet reach each other.
type Network int

// The networks.
const (
	Direct Network = iota // on loopback, without faults
	Relays                // on loopback, over relays that delay, lose, cut and garble
	Hosts                 // in network namespaces, which the kernel cuts off; it needs Linux, root, and the programs ip (iproute2) and nft (nftables)
)

// network is what the agents run on.
type network interface {
	// choose gives the agents addresses that are free.
	choose() error
	// peers is the list of members as one agent is to know it.
	peers(name string) []dmutex.Peer
	// api is the address of an agent's HTTP API, which dial reaches.
	api(name string) string
	dial(name string) func(ctx context.Context, network, addr string) (net.Conn, error)
	// on turns a command into one that runs on an agent's host.
	on(name string, command []string) []string
	// move has a member listen at another address from its next start.
	move(member string) error
	// faults is nil when there can be none.
	faults() dmutextest.Faults
	close() error
}

func newNetwork(cfg *Config) (network, error) {
	switch cfg.Network {
	case Hosts:
		return newHosts(cfg)
	case Relays:
		links, err := dmutextest.NewLinks(dmutextest.LinksConfig{Members: cfg.Members, Seed: cfg.Seed})
		return &loopback{cfg: cfg, links: links}, err
	default:
		return &loopback{cfg: cfg}, nil
	}
}

// loopback is the network of this machine.
type loopback struct {
	cfg   *Config
	links *dmutextest.Links // relays between the members; nil: there are none

	mu      sync.Mutex
	apis    map[string]string
	members map[string]string // where they listen
}

func (l *loopback) choose() error {
	all := slices.Concat(l.cfg.Members, l.cfg.Others)
	addrs, err := freeport.Addrs(len(all) + len(l.cfg.Members))
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.apis, l.members = make(map[string]string), make(map[string]string)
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

// listen has a member listen at an address from its next start.
func (l *loopback) listen(member, addr string) error {
	l.members[member] = addr
	if l.links == nil {
		return nil
	}
	if err := l.links.SetTarget(member, addr); err != nil {
		return fmt.Errorf("lead the relays to %s at %s: %w", member, addr, err)
	}
	return nil
}

func (l *loopback) move(member string) error {
	addrs, err := freeport.Addrs(1)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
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

func (l *loopback) faults() dmutextest.Faults {
	if l.links == nil {
		return nil // a nil *Links would be no nil Faults
	}
	return l.links
}

func (l *loopback) close() error {
	if l.links == nil {
		return nil
	}
	return l.links.Close()
}
