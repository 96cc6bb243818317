package transport

import (
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// stage describes what a Port knows about an inbound connection. Each stage has its own limit, so
// that clients never take the place of a member, whatever their addresses are.
type stage uint8

const (
	stageAnonymous       stage = iota // The peer has not named its role yet.
	stageClientHandshake              // The peer claims to be a client.
	stageMemberHandshake              // The peer claims to be a member, but has not proved it.
	stageClient                       // The peer is an established client.
	stageMember                       // The peer is a member. Only connsPerPeer limits this stage.
	stageNew                          // The connection has just been accepted.
	stageClosed
)

const (
	// minPending is the lowest limit of each stage of the handshake, even with few open files.
	minPending = 8
	// busyTimeout bounds the write that reports to a peer that this member is busy.
	busyTimeout = 10 * time.Millisecond
)

// pendingSet holds the connections in one stage of the handshake.
type pendingSet struct {
	conns    []*portConn // oldest first
	fromAddr map[netip.Addr]int
}

func (s *pendingSet) add(c *portConn) {
	if s.fromAddr == nil {
		s.fromAddr = make(map[netip.Addr]int)
	}
	s.conns = append(s.conns, c)
	s.fromAddr[c.addr]++
}

func (s *pendingSet) remove(c *portConn) {
	i := slices.Index(s.conns, c)
	s.conns = slices.Delete(s.conns, i, i+1)
	s.fromAddr[c.addr]--
	if s.fromAddr[c.addr] == 0 {
		delete(s.fromAddr, c.addr)
	}
}

// surplus returns the connection that must leave a set that the newcomer has overfilled. That is
// the oldest one from the address that has the most, so a peer cannot keep a place by stalling.
//
// Clients connect in bursts, and would displace each other before any handshake is complete. A
// client therefore displaces only a connection from an address that has more than its own.
func (s *pendingSet) surplus(newcomer *portConn) *portConn {
	surplus := s.conns[0]
	if newcomer.stage == stageClientHandshake {
		surplus = newcomer
	}
	most := s.fromAddr[surplus.addr]
	for _, c := range s.conns {
		if count := s.fromAddr[c.addr]; count > most {
			surplus = c
			most = count
		}
	}
	return surplus
}

// clientLimit returns how many clients may be connected.
func (p *Port) clientLimit() int { return min(p.cfg.MaxClients, sockets.MaxPeers()/4*3) }

// pendingLimit returns how many connections may be in a stage of the handshake.
func (p *Port) pendingLimit(s stage) int {
	share := min(p.cfg.MaxPending, sockets.MaxPeers()/4) / 4
	if s == stageAnonymous {
		share *= 2
	}
	return max(minPending, share)
}

// advance moves a connection to a stage, and reports whether it is still open. If the stage is
// full, advance turns away this connection or another one.
func (c *portConn) advance(to stage) bool {
	p := c.port
	p.mu.Lock()
	surplus := p.makeRoom(c, to)
	if surplus != nil {
		p.setStage(surplus, stageClosed)
	}
	open := c.stage != stageClosed
	p.mu.Unlock()
	if surplus != nil {
		turnAway(surplus, mtls.Busy)
	}
	return open
}

// makeRoom moves a connection to a stage if the limits allow that. It counts and returns the
// connection that must be turned away, or returns nil. p.mu must be held.
func (p *Port) makeRoom(c *portConn, to stage) *portConn {
	isClient := to == stageClient || to == stageClientHandshake
	switch {
	case c.stage == stageClosed:
		return nil
	case isClient && p.stats.Clients >= p.clientLimit():
		p.stats.TooManyClients++
		p.stats.LastOverload = time.Now()
		return c
	case c.stage == to:
		return nil
	}
	p.setStage(c, to)
	if to >= stageClient || len(p.pending[to].conns) <= p.pendingLimit(to) {
		return nil
	}
	p.stats.TooManyPending++
	p.stats.LastFlood = time.Now()
	return p.pending[to].surplus(c)
}

// setStage moves a connection from the count of its stage to that of another. p.mu must be held.
func (p *Port) setStage(c *portConn, to stage) {
	switch {
	case c.stage < stageClient:
		p.pending[c.stage].remove(c)
	case c.stage == stageClient:
		p.stats.Clients--
	}
	c.stage = to
	switch {
	case to < stageClient:
		p.pending[to].add(c)
	case to == stageClient:
		p.stats.Clients++
	}
}

// beginHandshake admits a connection to the expensive part of the TLS handshake.
func (c *portConn) beginHandshake(claimsMember bool) bool {
	if claimsMember {
		return c.advance(stageMemberHandshake)
	}
	return c.advance(stageClientHandshake) && c.awaitTurn()
}

// establish ends the handshake of a connection. It returns false if the connection has been turned
// away.
func (c *portConn) establish(member bool) bool {
	if member {
		return c.advance(stageMember)
	}
	return c.advance(stageClient)
}

// turnAway sends a short reply that names the reason for a refusal, and closes the connection.
func turnAway(c *portConn, reply string) {
	if c.SetWriteDeadline(time.Now().Add(busyTimeout)) == nil {
		_, _ = io.WriteString(c, reply) // Without it, the peer sees a closed connection.
	}
	_ = c.Close()
}
