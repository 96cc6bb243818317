package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// closeGrace is how long Close waits for goroutines once every connection is
	// closed: only a Handler that blocks can keep one.
	closeGrace = 2 * time.Second
	// redial is for how long after the last Send to a peer a connection that
	// ended is dialed again, without waiting for the next Send, so that answers can
	// come in.
	redial = 10 * time.Second
	// connsPerPeer is how many accepted connections may give the same node name.
	// Beyond, the oldest is closed: it is the likeliest to be dead.
	connsPerPeer = 8
	// backoffMin bounds the first wait before a peer is dialed again.
	backoffMin = 20 * time.Millisecond
)

// Limits bound what a TCP transport keeps and how long it waits. A zero field
// takes the default.
type Limits struct {
	// QueueMessages and QueueBytes bound what waits for one connection (default
	// 1,024 messages, 1 MiB). Beyond, the oldest message is lost. Each connection
	// may hold 64 KiB more while they are being written.
	QueueMessages int
	QueueBytes    int
	// QueueAge is how old a message may be when it is written (default 2 s). What
	// has waited longer, for a connection or a slow receiver, is lost instead of
	// late: the rules have repeated it by then.
	QueueAge time.Duration
	// Dial bounds one attempt to connect, once it is known where to (default 5 s). A lost
	// SYN is repeated by the kernel after 1, 3 and 7 s: shorter means a fresh attempt sooner
	// after a cut has healed.
	Dial time.Duration
	// Handshake bounds the TLS handshake and the exchange of hellos with a node that is
	// dialed, both together (default 5 s). The Port bounds the same for accepted ones.
	Handshake time.Duration
	// Recheck is how often the certificates behind live connections are looked at
	// again (default 1 minute), besides each time when the credentials are replaced.
	Recheck time.Duration
	// Read bounds how long the rest of a started frame may take, Write how long
	// one write may (default 5 s each). The connection is closed then.
	Read, Write time.Duration
	// Silence is how long the other end may leave what is sent unanswered before another
	// connection is dialed beside (default 5 s). The first that brings an answer goes on: after a
	// cut TCP may repeat later than that, and a firewall may have forgotten the connection.
	Silence time.Duration
	// BackoffMax bounds the wait before a peer is dialed again: a random time of up to
	// 20 ms at first, and up to twice as much with each failure (default 1 s). A connection
	// that lived for BackoffMax sets the failures back to none.
	BackoffMax time.Duration
	// Drain bounds how long Close sends what is queued (default 500 ms).
	Drain time.Duration
}

// withDefaults fills the fields that are not set.
func (l Limits) withDefaults() Limits {
	setDefault(&l.QueueMessages, 1024)
	setDefault(&l.QueueBytes, 1<<20)
	setDefault(&l.QueueAge, 2*time.Second)
	setDefault(&l.Dial, 5*time.Second)
	setDefault(&l.Handshake, defaultHandshake)
	setDefault(&l.Recheck, time.Minute)
	setDefault(&l.Read, 5*time.Second)
	setDefault(&l.Write, 5*time.Second)
	setDefault(&l.Silence, 5*time.Second)
	setDefault(&l.BackoffMax, time.Second)
	setDefault(&l.Drain, 500*time.Millisecond)
	return l
}

func setDefault[T int | time.Duration](v *T, d T) {
	if *v <= 0 {
		*v = d
	}
}

// TCPConfig says who a TCP transport is and whom it can reach. Package dmutex has checked its names and
// addresses.
type TCPConfig struct {
	// Name is this node's name. Messages that it sends carry it as From.
	Name string
	// Cluster must be the same text at both ends of a connection; it may be empty.
	Cluster string
	// Peers gives the address ("host:port") of each node that can be dialed. NewTCP
	// copies the map, SetPeers replaces it. A name that is not listed can only be answered.
	Peers map[string]string
	// Resolver knows where the host names of peers lead. Its owner closes it, after the
	// transport. Nil: peers must have IP addresses.
	Resolver *Resolver
	// Port is where members accept connections. The transport does not close it;
	// its owner does, after the transport. Nil: this node is a client, and answers nobody.
	Port *Port
	// Seed drives the jitter of reconnects. Nodes should differ in it, or they
	// dial a restarted peer in step.
	Seed uint64
	// TLS makes every connection one that proves who is at both ends. Its identity is
	// that of this node; the Port has the same. Nil: plain connections.
	TLS *mtls.Credentials
	// Watch hears of connections that are refused because of TLS. Nil: nobody does.
	Watch *mtls.Watcher
	// Limits; the zero value takes the defaults.
	Limits Limits
}

// TCP is the transport of real clusters: see the package comment.
type TCP struct {
	cfg     TCPConfig
	limits  Limits
	connect func(ctx context.Context, to netip.AddrPort) (net.Conn, error) // DialTCP, but in virtual time
	own     hello
	count   counters
	wg      sync.WaitGroup

	closing    chan struct{}   // closed when Close starts: send what is queued, take nothing new
	hard       context.Context //nolint:containedctx // ends with the transport, not with a call
	hardCancel context.CancelFunc

	mu      sync.RWMutex
	handler Handler            // nil before Start
	addrs   map[string]string  // of the members
	peers   map[string]*peer   // dialed by this node
	inbound map[string][]*link // accepted, by the name of their hello; the newest last
	links   map[*link]struct{} // all live ones
	pending map[net.Conn]struct{}
}

var _ Transport = (*TCP)(nil)

// NewTCP returns a transport that does nothing until Start. It copies cfg.
func NewTCP(cfg TCPConfig) *TCP {
	t := &TCP{
		cfg: cfg, limits: cfg.Limits.withDefaults(), connect: DialTCP,
		addrs:   maps.Clone(cfg.Peers),
		own:     hello{version: node.ProtocolVersion, role: roleMember, cluster: cfg.Cluster, name: cfg.Name},
		closing: make(chan struct{}),
		peers:   make(map[string]*peer),
		inbound: make(map[string][]*link),
		links:   make(map[*link]struct{}),
		pending: make(map[net.Conn]struct{}),
	}
	if cfg.Port == nil {
		t.own.role = roleClient
	}
	t.hard, t.hardCancel = context.WithCancel(context.Background())
	return t
}

// Start accepts lock connections on the Port from now on. See [Transport].
func (t *TCP) Start(h Handler) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case isClosed(t.closing):
		return fmt.Errorf("%w: make a new one to start again", ErrClosed)
	case t.handler != nil:
		return ErrStarted
	case t.cfg.Port != nil && !t.cfg.Port.setLocks(t.accepted):
		return errors.New("transport: the Port is closed or another transport takes its connections")
	}
	t.handler = h
	if t.cfg.TLS != nil {
		t.wg.Go(t.recheckAll)
	}
	return nil
}

// Send implements [Transport].
func (t *TCP) Send(m node.Message) {
	q := t.queueFor(&m)
	if q == nil {
		t.count.add(&t.count.DroppedNoRoute, 1)
		return
	}
	q.put(&m, time.Now())
}

// queueFor finds the connection that m goes to.
func (t *TCP) queueFor(m *node.Message) *queue {
	t.mu.RLock()
	p, known := t.peers[m.To]
	links := t.inbound[m.To]
	open := t.handler != nil && !isClosed(t.closing)
	var back *link
	if len(links) > 0 && m.Type.FromMember() {
		back = linkTo(links, m.ToIncarnation)
	}
	t.mu.RUnlock()
	switch {
	case !open || m.From != t.cfg.Name || m.To == t.cfg.Name:
		return nil
	case m.Type.FromMember():
		if back == nil {
			return nil
		}
		return back.q
	case known:
		return p.q
	}
	return t.newPeer(m.To)
}

// linkTo returns the newest connection that this process of the node has spoken
// on, or the newest of all. Two processes may run under one name, or the former may
// not have ended: what answers one must not go to the other, least of all the word
// that it was replaced.
func linkTo(links []*link, process node.Incarnation) *link {
	for _, l := range slices.Backward(links) {
		if p := l.process.Load(); p != nil && *p == process {
			return l
		}
	}
	return links[len(links)-1]
}

// newPeer starts to dial a name, when it has an address.
func (t *TCP) newPeer(name string) *queue {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, listed := t.addrs[name]; !listed || isClosed(t.closing) {
		return nil
	}
	if t.peers[name] == nil {
		t.startPeer(name, newQueue(&t.limits, &t.count))
	}
	return t.peers[name].q
}

// startPeer starts the goroutine that sends q to a listed name. t.mu is held.
func (t *TCP) startPeer(name string, q *queue) {
	p := newPeer(t, name, t.addrs[name], q)
	t.peers[name] = p
	t.wg.Go(p.run)
}

// SetPeers implements [Transport].
func (t *TCP) SetPeers(addrs map[string]string) {
	t.setAddrs(addrs)
	for _, l := range t.allLinks() {
		t.expel(l, t.checkName(l.peer, l.client))
	}
}

// setAddrs ends the peers whose address is no longer right. One that has moved starts afresh,
// so that no dial, back-off or write of the old address holds it up.
func (t *TCP) setAddrs(addrs map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isClosed(t.closing) {
		return
	}
	t.addrs = maps.Clone(addrs)
	for name, p := range t.peers {
		switch addr, listed := addrs[name]; {
		case !listed:
			delete(t.peers, name)
			p.retire()
		case addr != p.addr:
			t.startPeer(name, p.q.moveTo(newQueue(&t.limits, &t.count)))
			p.retire()
		}
	}
}

// Stats implements [Transport].
func (t *TCP) Stats() Stats {
	s := t.count.stats()
	t.mu.RLock()
	defer t.mu.RUnlock()
	for l := range t.links {
		if l.inbound {
			s.Inbound++
		} else {
			s.Outbound++
		}
	}
	return s
}

// Close implements [Transport]. It leaves the Port open, which refuses lock
// connections from then on. Messages that arrive during Close are not delivered.
func (t *TCP) Close(ctx context.Context) error {
	t.mu.Lock()
	if !isClosed(t.closing) {
		close(t.closing)
		if t.handler != nil && t.cfg.Port != nil {
			t.cfg.Port.setLocks(nil)
		}
		for conn := range t.pending { // these have nothing queued
			_ = conn.Close()
		}
	}
	t.mu.Unlock()
	done := make(chan struct{})
	go func() {
		t.wg.Wait()
		close(done)
	}()
	drain := time.NewTimer(t.limits.Drain)
	defer drain.Stop()
	select {
	case <-done:
	case <-ctx.Done():
	case <-drain.C:
	}
	t.closeHard()
	grace := time.NewTimer(closeGrace)
	defer grace.Stop()
	select {
	case <-done:
		return nil
	case <-grace.C:
		return errors.New("transport: close: a goroutine is still in a Handler call: Deliver must return once its owner closes")
	}
}

// closeHard ends dials and connections.
func (t *TCP) closeHard() {
	t.hardCancel()
	for _, l := range t.allLinks() {
		l.close()
	}
}

// allLinks returns the live connections.
func (t *TCP) allLinks() []*link {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Keys(t.links))
}

// addLink makes a connection known. It returns false when the transport is
// closing; the caller then closes the connection.
func (t *TCP) addLink(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if isClosed(t.closing) {
		return false
	}
	t.links[l] = struct{}{}
	if !l.inbound {
		return true
	}
	if p := t.peers[l.peer]; p != nil && !l.client {
		p.hurry()
	}
	same := append(t.inbound[l.peer], l)
	if len(same) > connsPerPeer {
		t.count.add(&t.count.Replaced, 1)
		same[0].close()
		same = slices.Delete(same, 0, 1)
	}
	t.inbound[l.peer] = same
	return true
}

// removeLink forgets a connection that ended. It reports whether it was the last one that its
// peer had dialed.
func (t *TCP) removeLink(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.links, l)
	if !l.inbound {
		return false
	}
	rest := slices.DeleteFunc(t.inbound[l.peer], func(other *link) bool { return other == l })
	if len(rest) == 0 {
		delete(t.inbound, l.peer)
		return !isClosed(t.closing)
	}
	t.inbound[l.peer] = rest
	return false
}
