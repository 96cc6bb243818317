package lab

import (
	"github.com/treequorum/dmutex/dmutex"
)

// memory injects faults into an in-memory network.
type memory struct{ *matrix }

var _ Faults = (*memory)(nil)

func newMemory(cfg LinksConfig) *memory {
	m := &memory{matrix: newMatrix(cfg)}
	m.inMemory = true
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
func (m *memory) Break(a, b string) { m.check(a, b) }
