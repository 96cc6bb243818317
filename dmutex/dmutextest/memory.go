package dmutextest

import (
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport"
)

// memory injects faults into an in-memory network.
type memory struct {
	*matrix
	net *transport.Network
}

var _ Faults = (*memory)(nil)

func newMemory(cfg LinksConfig) *memory {
	m := &memory{matrix: newMatrix(cfg.names(), cfg.Seed, cfg.linked)}
	m.inMemory = true
	m.net = transport.NewNetwork(func(from, to string) []time.Time { return m.dir(from, to).message(time.Now()) })
	return m
}

// peers returns the members with placeholder addresses, which are never dialed.
func (m *memory) peers(members []string) []dmutex.Peer {
	peers := make([]dmutex.Peer, 0, len(members))
	for _, name := range members {
		peers = append(peers, dmutex.Peer{Name: name, Addr: name + ":1"})
	}
	return peers
}

// Break implements [Faults]. It only checks the names.
func (m *memory) Break(a, b string) { m.dir(a, b) }
