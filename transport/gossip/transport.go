package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
)

// Every node advertises this address, which is reserved for documentation and never
// dialed: the transport goes by names.
const (
	placeholderIP   = "192.0.2.1"
	placeholderPort = 7946
)

const (
	maxPacket    = 64 << 10
	recentPings  = 256 // more than one member can have open: its own and one for each other member
	readBackoff  = 10 * time.Millisecond
	maxBackoff   = time.Second
	injectPeriod = 100 * time.Millisecond // for memberlist to take the acks at shutdown
)

var errShutdown = errors.New("gossip: closed")

// netTransport lets memberlist talk over the shared port, to peers by name.
type netTransport struct {
	label   string
	ring    *ring             // nil: plain packets
	tls     *mtls.Credentials // nil: plain or sealed streams
	watch   *mtls.Watcher
	packets net.PacketConn
	inbound <-chan net.Conn
	view    *view
	hosts   *transport.Resolver
	dial    func(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	log     *logWriter

	packetCh chan *memberlist.Packet // unbuffered: a packet sent has been taken
	streamCh chan net.Conn

	ctx    context.Context //nolint:containedctx // memberlist's calls bring none; it ends at Shutdown
	cancel context.CancelFunc
	wg     sync.WaitGroup

	refused atomic.Uint64 // packets dropped by the guard

	mu      sync.Mutex // leaf
	closed  bool
	streams map[*stream]struct{}
	inCount int                 // inbound among streams
	pings   [recentPings]uint32 // the numbers of the last ones sent; 0: none
	pingAt  int
}

var _ memberlist.NodeAwareTransport = (*netTransport)(nil)

func newTransport(cfg *Config, v *view, logTo *logWriter) *netTransport {
	ctx, cancel := context.WithCancel(context.Background())
	dial := cfg.dial
	if dial == nil {
		dial = transport.DialTCP
	}
	return &netTransport{
		label: cfg.Cluster, tls: cfg.TLS, watch: cfg.Watch, packets: cfg.Packets, inbound: cfg.Conns, view: v,
		hosts: cfg.Resolver, dial: dial, log: logTo,
		packetCh: make(chan *memberlist.Packet), streamCh: make(chan net.Conn),
		ctx: ctx, cancel: cancel, streams: make(map[*stream]struct{}),
	}
}

// start begins to read.
func (t *netTransport) start() {
	t.wg.Go(t.readPackets)
	t.wg.Go(t.takeStreams)
}

// FinalAdvertiseAddr returns the placeholder.
func (t *netTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.ParseIP(placeholderIP).To4(), placeholderPort, nil
}

// PacketCh brings packets that passed the guard.
func (t *netTransport) PacketCh() <-chan *memberlist.Packet { return t.packetCh }

// StreamCh brings inbound connections.
func (t *netTransport) StreamCh() <-chan net.Conn { return t.streamCh }

// WriteTo has no name to go by and refuses.
func (t *netTransport) WriteTo([]byte, string) (time.Time, error) {
	return time.Time{}, remoteFault("write", "udp", errNotListed)
}

// DialTimeout has no name to go by and refuses.
func (t *netTransport) DialTimeout(string, time.Duration) (net.Conn, error) {
	return nil, remoteFault("dial", "tcp", errNotListed)
}

// aliasMark begins the name under which memberlist is asked to join a peer. It reads a node name up
// to the first slash, and ours may contain slashes; a control character cannot be part of a peer's
// own name.
const aliasMark = "\x00"

func joinAlias(name string) string { return aliasMark + url.PathEscape(name) }

var errNotListed = errors.New("gossip: name is not on the list of peers")

// find returns a peer's own name and its address.
func (t *netTransport) find(name string) (own, addr string, err error) {
	if alias, ok := strings.CutPrefix(name, aliasMark); ok {
		name, _ = url.PathUnescape(alias)
	}
	addr, err = t.view.addr(name)
	return name, addr, err
}

// remoteFault dresses an error so that memberlist counts it as a fault of the
// other side. It then asks other members to probe, instead of ending the probe with
// no result.
func remoteFault(op, network string, err error) error {
	return &net.OpError{Op: op, Net: network, Err: err}
}

// WriteToAddress sends a packet to a name, without waiting for a name server.
func (t *netTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if !t.notePing(b) {
		return time.Time{}, errShutdown
	}
	_, host, err := t.find(to.Name)
	if err != nil {
		return time.Time{}, remoteFault("write", "udp", err)
	}
	addr, err := t.hosts.Packets(host)
	if err != nil {
		return time.Time{}, remoteFault("write", "udp", err)
	}
	_, err = t.packets.WriteTo(t.ring.sealPacket(b, t.label), net.UDPAddrFromAddrPort(addr))
	return time.Now(), err
}

// DialAddressTimeout connects to a name. It takes at most timeout or 2 s, and the moment
// that a look-up of the host may take.
func (t *netTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	name, host, err := t.find(to.Name)
	if err != nil {
		return nil, remoteFault("dial", "tcp", err)
	}
	conn, err := t.hosts.Dial(t.ctx, host, min(timeout, dialTimeout), func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
		return t.dialOne(ctx, name, to)
	})
	if err != nil {
		return nil, err
	}
	return t.adopt(conn, false)
}

// dialOne connects to one of a member's addresses, and has it say who it is.
func (t *netTransport) dialOne(ctx context.Context, name string, addr netip.AddrPort) (net.Conn, error) {
	conn, err := t.dial(ctx, addr)
	if err != nil || t.tls == nil {
		return conn, err
	}
	secure, err := t.prove(ctx, conn, name)
	if err != nil {
		_ = conn.Close() // it was never used
		t.watch.Refused(err, name, conn.RemoteAddr(), false)
		return nil, err
	}
	return secure, nil
}

// prove has a dialed member say who it is.
func (t *netTransport) prove(ctx context.Context, conn net.Conn, name string) (net.Conn, error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return nil, err
		}
	}
	want := mtls.Identity{Cluster: t.label, Role: mtls.RoleMember, Name: name}
	return t.tls.Client(ctx, conn, mtls.ProtocolGossip, want)
}

// adopt puts a connection on the books, so that Shutdown can close it, and gives
// it a deadline until memberlist sets one.
func (t *netTransport) adopt(conn net.Conn, inbound bool) (net.Conn, error) {
	if t.ring != nil && t.tls == nil {
		conn = &sealedConn{Conn: conn, ring: t.ring, label: t.label, inbound: inbound}
	}
	s := newStream(conn, t.label, inbound, t.release)
	s.pingedBy = t.view.pingedBy
	if err := t.book(s); err != nil {
		_ = conn.Close() // it was never used
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(streamTimeout)); err != nil {
		_ = s.Close()
		return nil, err
	}
	return s, nil
}

func (t *netTransport) book(s *stream) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return errShutdown
	}
	if s.inbound {
		if t.inCount >= maxStreams {
			return errors.New("gossip: too many streams at once")
		}
		t.inCount++
	}
	t.streams[s] = struct{}{}
	return nil
}

func (t *netTransport) release(s *stream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.streams[s]; !ok {
		return
	}
	delete(t.streams, s)
	if s.inbound {
		t.inCount--
	}
}

// takeStreams hands inbound connections on until the transport or the channel is
// closed.
func (t *netTransport) takeStreams() {
	for {
		var conn net.Conn
		var ok bool
		select {
		case conn, ok = <-t.inbound:
		case <-t.ctx.Done():
			return
		}
		if !ok {
			return
		}
		s, err := t.adopt(conn, true)
		if err != nil {
			t.log.debugf("gossip: connection from %v refused: %v", conn.RemoteAddr(), err)
			continue
		}
		select {
		case t.streamCh <- s:
		case <-t.ctx.Done():
			_ = s.Close() // nobody will serve it
			return
		}
	}
}

// Shutdown stops reading, closes every connection and ends what memberlist still
// waits for. It returns when all goroutines of the transport have ended. The
// packet socket stays open: it belongs to the owner of the port.
func (t *netTransport) Shutdown() error {
	if !t.close() {
		t.wg.Wait()
		return nil
	}
	t.cancel()
	// A deadline in the past ends the read that is under way.
	err := t.packets.SetReadDeadline(time.Unix(1, 0))
	t.wg.Wait()
	t.answerPings()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	if err := t.packets.SetReadDeadline(time.Time{}); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// close refuses everything new and closes all streams. It reports whether this
// was the first call.
func (t *netTransport) close() bool {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return false
	}
	t.closed = true
	open := slices.Collect(maps.Keys(t.streams))
	t.mu.Unlock()
	for _, s := range open {
		_ = s.Close() // the other side finds out by itself
	}
	return true
}

// answerPings answers the pings sent last in the name of whoever has not.
// memberlist's prober sleeps through Shutdown until its ping is answered or has timed
// out, which is up to 40 s with the WAN timing; so does the goroutine
// of a ping sent on behalf of another member. Nothing that they conclude gets out
// any more: the transport refuses to send, and no event is delivered.
func (t *netTransport) answerPings() {
	t.mu.Lock()
	pings := t.pings
	t.mu.Unlock()
	patience := time.NewTimer(injectPeriod)
	defer patience.Stop()
	from := net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(placeholderIP), placeholderPort))
	for _, ping := range pings {
		if ping == 0 {
			continue
		}
		packet := &memberlist.Packet{Buf: ackPacket(t.label, ping), From: from, Timestamp: time.Now()}
		select {
		case t.packetCh <- packet:
		case <-patience.C:
			return
		}
	}
}

// notePing remembers a ping about to be sent, for answerPings. It reports false when the
// transport is closed; a ping that was let through before is on record.
func (t *netTransport) notePing(b []byte) bool {
	number, isPing := pingNumber(b)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	if isPing {
		t.pings[t.pingAt] = number
		t.pingAt = (t.pingAt + 1) % recentPings
	}
	return true
}

// readPackets passes packets on until the transport or the socket is closed.
func (t *netTransport) readPackets() {
	buf := make([]byte, maxPacket)
	backoff := readBackoff
	for t.ctx.Err() == nil {
		n, from, err := t.packets.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && t.ctx.Err() != nil {
			return
		}
		if err != nil {
			t.log.debugf("gossip: read packet: %v", err)
			if !pause(t.ctx, backoff) {
				return
			}
			backoff = min(2*backoff, maxBackoff)
			continue
		}
		backoff = readBackoff
		t.takePacket(buf[:n], from)
	}
}

// pause waits and reports whether to go on.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (t *netTransport) takePacket(sealed []byte, from net.Addr) {
	b, err := t.ring.openPacket(sealed, t.label)
	if err == nil {
		err = checkPacket(b, t.label)
	}
	if err != nil {
		t.refused.Add(1)
		if errors.Is(err, errSealed) { // either members have different keys, or strangers send
			t.log.trouble(TroubleKeys, from.String())
		}
		t.log.debugf("gossip: packet from %v dropped: %v", from, err)
		return
	}
	packet := &memberlist.Packet{Buf: append([]byte(nil), b...), From: from, Timestamp: time.Now()}
	select {
	case t.packetCh <- packet:
	case <-t.ctx.Done():
	}
}

// stream is a TCP connection in memberlist's hands. It looks at the head of what
// comes in before memberlist does, limits how much may come, and makes sure that
// the connection is closed and forgotten once.
//
// Only one goroutine reads; Close may be called at any time by others.
type stream struct {
	net.Conn
	label    string // inbound: the label that must come first
	inbound  bool
	release  func(*stream)
	pingedBy func(name string) // hears who sent an inbound ping; may be nil
	once     sync.Once

	checked bool
	failed  error
	head    []byte // read and looked at, not yet handed out
	left    int    // bytes that may still be read
}

func newStream(conn net.Conn, label string, inbound bool, release func(*stream)) *stream {
	return &stream{Conn: conn, label: label, inbound: inbound, release: release, left: maxStreamBytes}
}

// Close closes the connection and takes it off the transport's books.
func (s *stream) Close() error {
	err := net.ErrClosed
	s.once.Do(func() {
		err = s.Conn.Close()
		s.release(s)
	})
	return err
}

// Write closes the connection when it fails: memberlist drops a connection whose
// label it could not write without closing it.
func (s *stream) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	if err != nil {
		_ = s.Close() // the error of the write is the one that matters
	}
	return n, err
}

// Read hands out the head once it has passed, then the rest up to the limit.
func (s *stream) Read(b []byte) (int, error) {
	if !s.checked {
		s.checked = true
		s.failed = s.checkHead()
	}
	if s.failed != nil {
		return 0, s.failed
	}
	if len(s.head) > 0 {
		n := copy(b, s.head)
		s.head = s.head[n:]
		return n, nil
	}
	if s.left == 0 {
		return 0, fmt.Errorf("%w: more than %d bytes on one stream", errTooBig, maxStreamBytes)
	}
	n, err := s.Conn.Read(b[:min(len(b), s.left)])
	s.left -= n
	return n, err
}

// take reads the next n bytes into the head.
func (s *stream) take(n int) ([]byte, error) {
	at := len(s.head)
	s.head = slices.Grow(s.head, n)[:at+n]
	got, err := io.ReadFull(s.Conn, s.head[at:])
	s.left -= got
	if at > 0 && errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return s.head[at:], err
}

// checkHead reads up to the point where memberlist would begin to trust numbers:
// it makes room for as many nodes, and as many bytes of user state, as the head of a
// push/pull claims, which is tens of megabytes for a few bytes sent.
func (s *stream) checkHead() error {
	if s.inbound && s.label != "" {
		if err := s.checkLabel(); err != nil {
			return err
		}
	}
	kind, err := s.take(1)
	if err != nil {
		return err
	}
	switch {
	case kind[0] == msgPushPull:
		return s.checkPushPull()
	case s.inbound && kind[0] == msgPing:
		return s.checkPing()
	case !s.inbound && (kind[0] == msgAck || kind[0] == msgError):
		return nil
	}
	return fmt.Errorf("%w: stream type %d", errRefused, kind[0])
}

func (s *stream) checkLabel() error {
	head, err := s.take(2)
	if err != nil {
		return err
	}
	if head[0] != msgLabel || int(head[1]) != len(s.label) {
		return errLabel
	}
	got, err := s.take(len(s.label))
	if err != nil {
		return err
	}
	if string(got) != s.label {
		return errLabel
	}
	return nil
}

func (s *stream) checkPing() error {
	return scanner{next: s.take}.fields(func(key string, _ int64, text string) error {
		if key == "SourceNode" && s.pingedBy != nil {
			s.pingedBy(text)
		}
		return nil
	})
}

func (s *stream) checkPushPull() error {
	return scanner{next: s.take}.fields(func(key string, value int64, _ string) error {
		switch {
		case key == "Nodes" && (value < 0 || value > maxNodes):
			return fmt.Errorf("%w: push/pull of %d nodes, at most %d are allowed", errTooBig, value, maxNodes)
		case key == "UserStateLen" && value != 0:
			return fmt.Errorf("%w: push/pull with user state", errRefused)
		}
		return nil
	})
}
