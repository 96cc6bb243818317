package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// closeGrace is how long Close waits for goroutines after it has closed all connections. Only a
	// blocked Handler can delay a goroutine for that long.
	closeGrace = 2 * time.Second
	// connsPerPeer limits the inbound connections with the same node name. Beyond the limit the
	// oldest one is closed, because it is the most likely to be dead.
	connsPerPeer = 8
)

// TCP is the transport of real clusters. The package documentation describes its connections.
type TCP struct {
	cfg    TCPConfig
	limits atomic.Pointer[Limits]
	own    hello
	count  counters
	wg     sync.WaitGroup
	idle   atomic.Bool               // see SetIdle
	lateAt atomic.Pointer[time.Time] // when a second connection last proved needless, or nil

	closing chan struct{}   // closed when Close starts; queues are then flushed
	ctx     context.Context //nolint:containedctx // It lasts as long as the transport.
	cancel  context.CancelFunc

	mu      sync.RWMutex
	handler Handler               // nil before Start
	addrs   map[string]string     // member addresses by name; empty if unknown
	dialers map[string]*dialer    // outbound side, by peer name
	inbound map[string][]*link    // by peer name, oldest first
	links   map[*link]struct{}    // all open connections
	pending map[net.Conn]struct{} // inbound connections that are still in the handshake
}

var _ Transport = (*TCP)(nil)

// NewTCP returns a transport that is idle until Start is called. It copies cfg.
func NewTCP(cfg TCPConfig) *TCP {
	if cfg.Dial == nil {
		cfg.Dial = DialTCP
	}
	t := &TCP{
		cfg:     cfg,
		addrs:   maps.Clone(cfg.Peers),
		own:     hello{version: node.ProtocolVersion, role: roleMember, cluster: cfg.Cluster, name: cfg.Name},
		closing: make(chan struct{}),
		dialers: make(map[string]*dialer),
		inbound: make(map[string][]*link),
		links:   make(map[*link]struct{}),
		pending: make(map[net.Conn]struct{}),
	}
	if cfg.Port == nil {
		t.own.role = roleClient
	}
	t.SetLimits(cfg.Limits)
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Start implements [Transport]. From now on the transport serves the connections of its Port.
func (t *TCP) Start(h Handler) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case async.IsClosed(t.closing):
		return fmt.Errorf("%w: create a new transport to start again", ErrClosed)
	case t.handler != nil:
		return ErrStarted
	case t.cfg.Port != nil && !t.cfg.Port.setAcceptor(t.accepted):
		return errors.New("transport: the Port is closed or already used by another transport")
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
		t.count.add(&t.count.total.DroppedNoRoute, 1)
		return
	}
	q.put(&m, time.Now())
}

// Flush blocks until the requests that have been sent so far are written to their connections, for
// timeout at most. The kernel then delivers them even if this process is frozen. Flush does not
// wait for a member that has no connection or is silent.
func (t *TCP) Flush(timeout time.Duration) {
	type backlog struct {
		link   *link
		frames int
	}
	var backlogs []backlog
	t.mu.RLock()
	for _, d := range t.dialers {
		if l := d.link.Load(); l != nil && !l.silent() {
			backlogs = append(backlogs, backlog{l, l.q.total()})
		}
	}
	t.mu.RUnlock()
	expiry := time.NewTimer(timeout)
	defer expiry.Stop()
	for _, b := range backlogs {
		if !b.link.awaitWritten(b.frames, expiry.C) {
			return
		}
	}
}

// queueFor returns the queue of the connection that carries m, or nil if there is no route.
func (t *TCP) queueFor(m *node.Message) *queue {
	t.mu.RLock()
	d, known := t.dialers[m.To]
	links := t.inbound[m.To]
	open := t.handler != nil && !async.IsClosed(t.closing)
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
		return d.q
	}
	return t.queueForNewPeer(m.To)
}

// linkTo returns the newest connection on which the given incarnation has sent a message, or else
// the newest connection. Two processes can run under one name, for example during a restart. A
// reply must reach the process that asked, especially a reply that says it has been replaced.
func linkTo(links []*link, process node.Incarnation) *link {
	for _, l := range slices.Backward(links) {
		if p := l.process.Load(); p != nil && *p == process {
			return l
		}
	}
	return links[len(links)-1]
}

// queueForNewPeer starts a dialer for name and returns its queue. It returns nil if name has no
// address.
func (t *TCP) queueForNewPeer(name string) *queue {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.addrs[name] == "" || async.IsClosed(t.closing) {
		return nil
	}
	if t.dialers[name] == nil {
		t.startDialer(name, newQueue(t.limits.Load(), &t.count))
	}
	return t.dialers[name].q
}

// startDialer starts the goroutine that sends q to a listed member. t.mu must be held.
func (t *TCP) startDialer(name string, q *queue) {
	d := newDialer(t, name, t.addrs[name], q)
	t.dialers[name] = d
	t.wg.Go(d.run)
}

// SetPeers implements [Transport].
func (t *TCP) SetPeers(addrs map[string]string) {
	t.setAddrs(addrs)
	for _, l := range t.allLinks() {
		t.recheckName(l)
	}
}

// setAddrs stops the dialers whose address is out of date. A member that has moved gets a new
// dialer, so that no dial, backoff or write to the old address delays it.
func (t *TCP) setAddrs(addrs map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if async.IsClosed(t.closing) {
		return
	}
	t.addrs = maps.Clone(addrs)
	for name, d := range t.dialers {
		switch addr := addrs[name]; {
		case addr == "":
			delete(t.dialers, name)
			d.retire()
		case addr != d.addr:
			t.startDialer(name, d.q.moveTo(newQueue(t.limits.Load(), &t.count)))
			d.retire()
		}
	}
}

// SetLimits replaces [TCPConfig].Limits. Existing queues, and waits that have begun, keep the
// previous limits. SetLimits never blocks.
func (t *TCP) SetLimits(l Limits) { t.limits.Store(new(l.withDefaults())) }

// SetIdle reports whether this node is a client without work. A cluster may have thousands of such
// nodes. An idle node therefore dials at the pace of Limits.IdleBackoffMin, and dials no second
// connection. A new transport is not idle. SetIdle never blocks.
//
// When the node stops being idle, it dials the members without a working connection at once.
// SetIdle then returns their sorted names.
func (t *TCP) SetIdle(idle bool) (dialed []string) {
	if !t.idle.Swap(idle) || idle {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for name, d := range t.dialers {
		if l := d.link.Load(); l == nil || l.silent() {
			async.Signal(d.woken)
			dialed = append(dialed, name)
		}
	}
	slices.Sort(dialed)
	return dialed
}

// Redial ends an idle node's pause before it dials the named member, unless the two are connected.
// It returns false if the node is not idle or does not dial that member. Redial never blocks.
func (t *TCP) Redial(name string) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	d := t.dialers[name]
	if d == nil || !t.idle.Load() {
		return false
	}
	if d.link.Load() == nil {
		async.Signal(d.woken)
	}
	return true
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

// Close implements [Transport]. The Port stays open but refuses connections from now on. Messages
// that arrive during Close are not delivered.
func (t *TCP) Close(ctx context.Context) error {
	t.mu.Lock()
	if !async.IsClosed(t.closing) {
		close(t.closing)
		if t.handler != nil && t.cfg.Port != nil {
			t.cfg.Port.setAcceptor(nil)
		}
		for conn := range t.pending { // These connections have nothing to flush.
			_ = conn.Close()
		}
	}
	t.mu.Unlock()
	done := make(chan struct{})
	go func() {
		t.wg.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(t.limits.Load().Drain):
	}
	t.abort()
	if !async.Wait(closeGrace, done) {
		return errors.New(
			"transport: close: a Handler call is still blocked: Deliver must return when its owner shuts down")
	}
	return nil
}

// abort cancels all dials and closes all connections.
func (t *TCP) abort() {
	t.cancel()
	for _, l := range t.allLinks() {
		l.close()
	}
}

// allLinks returns the open connections.
func (t *TCP) allLinks() []*link {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Keys(t.links))
}

// addLink registers a connection. It returns false if the transport is closing, and the caller must
// then close the connection.
func (t *TCP) addLink(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if async.IsClosed(t.closing) {
		return false
	}
	t.links[l] = struct{}{}
	if !l.inbound {
		return true
	}
	if d := t.dialers[l.peer]; d != nil && !l.client {
		d.skipBackoff()
	}
	same := append(t.inbound[l.peer], l)
	if len(same) > connsPerPeer {
		t.count.add(&t.count.total.Replaced, 1)
		same[0].close()
		same = slices.Delete(same, 0, 1)
	}
	t.inbound[l.peer] = same
	return true
}

// removeLink unregisters a closed connection. It reports whether that was the last inbound
// connection of its peer.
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
		return !async.IsClosed(t.closing)
	}
	t.inbound[l.peer] = rest
	return false
}

// accepted takes over a connection from the Port and does not block. The handshake deadline that
// the Port has set still applies.
func (t *TCP) accepted(conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if async.IsClosed(t.closing) {
		_ = conn.Close()
		return
	}
	t.pending[conn] = struct{}{}
	t.wg.Go(func() { t.serveInbound(conn) })
}

// serveInbound completes the handshake of an inbound connection and then serves it.
func (t *TCP) serveInbound(conn net.Conn) {
	br := bufio.NewReaderSize(conn, readBuffer)
	got, err := t.greetInbound(conn, br)
	t.mu.Lock()
	delete(t.pending, conn)
	t.mu.Unlock()
	if err != nil {
		turnedAway := portConnOf(conn).isClosed()
		_ = conn.Close()
		if !turnedAway {
			t.inboundFailed(err, got.name, conn.RemoteAddr())
		}
		return
	}
	l := newLink(t, conn, br, got.name, true, newQueue(t.limits.Load(), &t.count))
	l.client = got.role == roleClient
	t.serve(l)
	t.count.add(&t.count.total.DroppedBroken, l.q.discard())
}

// inboundFailed counts an inbound connection whose handshake failed, and reports a mismatch to the
// handler.
func (t *TCP) inboundFailed(err error, name string, addr net.Addr) {
	if async.IsClosed(t.closing) {
		return
	}
	t.cfg.Refusals.Refused(err, name, addr, true)
	mismatch, isMismatch := errors.AsType[MismatchError](err)
	if !isMismatch {
		t.count.add(&t.count.total.HandshakesFailed, 1)
		return
	}
	t.count.add(&t.count.total.Mismatches, 1)
	t.handler.PeerMismatch(mismatch)
}
