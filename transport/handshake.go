package transport

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"net"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// preamble opens a lock connection. Its first byte tells it from a gossip
	// stream (0 to 13, 244) and from TLS (0x16); its last is the version of the
	// framing, which comes before any other.
	preamble = "DMX\x01"
	// helloKind stands where a message has its type, which is never 0.
	helloKind = 0
	// maxHello bounds what is read from somebody who has not said who it is.
	maxHello = 1 << 10
)

// role is what a node does for the others.
type role uint8

const (
	roleMember role = iota + 1
	roleClient
)

// hello is the first frame each way: who is there and whom it expects.
type hello struct {
	version  uint32
	role     role
	cluster  string
	name     string
	expected string // the other end's name; empty in the accepting side's hello
}

// greet says hello to a peer that was dialed and checks who answers. It ends the deadline that
// was set for that.
func (t *TCP) greet(conn net.Conn, br *bufio.Reader, peer string) error {
	own := t.own
	own.expected = peer
	out, err := own.appendFrame([]byte(preamble))
	if err != nil {
		return err
	}
	if _, err := conn.Write(out); err != nil {
		return fmt.Errorf("%w: with peer %q: %w", ErrHandshake, peer, t.lateError(err))
	}
	got, err := readHello(br)
	if err != nil {
		return fmt.Errorf("peer %q at %v: %w", peer, conn.RemoteAddr(), t.lateError(err))
	}
	if err := got.compare(&own, peer, conn.RemoteAddr()); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// lateError says that the other end has refused this node: its TLS handshake ends here
// before the other end has looked at the certificate, so it breaks off later.
func (t *TCP) lateError(err error) error {
	if t.cfg.TLS == nil {
		return err
	}
	return mtls.LateError(err)
}

// welcome reads the hello of a node that has dialed, and answers it. The answer goes out even
// when the two do not match, so that the other end can say what differs; but not to one whose
// certificate is for somebody else. It ends the deadline that was set for that. The hello is
// also returned with an error, once it was read.
func (t *TCP) welcome(conn net.Conn, br *bufio.Reader) (hello, error) {
	if err := readPreamble(br); err != nil {
		return hello{}, err
	}
	got, err := readHello(br)
	if err != nil {
		return hello{}, err
	}
	if got.name == t.cfg.Name {
		return hello{}, fmt.Errorf("%w: %v claims this node's own name", ErrHandshake, conn.RemoteAddr())
	}
	if err := t.checkClaim(conn, &got); err != nil {
		return got, err
	}
	out, err := t.own.appendFrame(nil)
	if err != nil {
		return hello{}, err
	}
	if _, err := conn.Write(out); err != nil {
		return hello{}, err
	}
	if err := got.compare(&t.own, "", conn.RemoteAddr()); err != nil {
		return got, err
	}
	return got, conn.SetDeadline(time.Time{})
}

// checkClaim compares what a node that dialed says of itself with what its
// certificate proves. Without it any client could speak as a member, and any member
// for another. A member need not be listed: a newcomer talks to members that have not heard of it.
func (t *TCP) checkClaim(conn net.Conn, h *hello) error {
	if t.cfg.TLS == nil {
		return nil
	}
	id := conn.(*mtls.Conn).Peer() // the Port has the same TLS, and passes on no other
	switch {
	case (h.role == roleMember) != (id.Role == mtls.RoleMember):
		return mtls.Refusalf(mtls.ReasonWrongRole, "it speaks as another than its certificate allows, which is for %s: "+
			"set Client on that node as the certificate has it", id)
	case id.Name != "" && id.Name != h.name:
		return mtls.Refusalf(mtls.ReasonWrongName, "it speaks as %.130q, and its certificate is for %s: give each node its own", h.name, id)
	}
	return t.checkName(h.name, h.role == roleClient)
}

// checkName refuses a client under a member's name. Without TLS a role proves nothing.
func (t *TCP) checkName(name string, client bool) error {
	if t.cfg.TLS == nil || !client {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if _, listed := t.addrs[name]; listed {
		return mtls.Refusalf(mtls.ReasonWrongName, "a client speaks as the member %.130q: give it another name", name)
	}
	return nil
}

// recheckAll looks at the certificates behind all connections again, each time when
// the credentials are replaced and at least each [Limits].Recheck, until the transport
// closes.
func (t *TCP) recheckAll() {
	tick := time.NewTicker(t.limits.Recheck)
	defer tick.Stop()
	for {
		changed := t.cfg.TLS.Changed() // taken before the look: a change during it is not missed
		now := time.Now()
		for _, l := range t.allLinks() {
			t.recheck(l, now)
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-t.closing:
			return
		}
	}
}

// recheck closes a connection whose certificate is over. New ones are looked at too,
// once recheckAll can see them: the credentials or the peers may have been replaced during
// their handshake.
func (t *TCP) recheck(l *link, now time.Time) {
	secure, ok := l.conn.(*mtls.Conn)
	if !ok {
		return
	}
	t.expel(l, secure.Recheck(now))
	t.expel(l, t.checkName(l.peer, l.client))
}

// expel closes a connection because of err, unless that is nil.
func (t *TCP) expel(l *link, err error) {
	if err != nil {
		l.once.Do(func() {
			t.count.add(&t.count.Revoked, 1)
			t.cfg.Watch.Refused(err, l.peer, l.conn.RemoteAddr(), l.inbound)
			l.end()
		})
	}
}

// compare returns what the two ends do not agree on, as a [MismatchError], or nil. dialed is
// the name that this node dialed, empty when it accepted.
func (h *hello) compare(own *hello, dialed string, remote net.Addr) error {
	m := MismatchError{Peer: dialed, Addr: remote.String(), Inbound: dialed == ""}
	if m.Inbound {
		m.Peer = h.name
	}
	switch {
	case h.version != own.version:
		m.Kind = MismatchVersion
		m.Want, m.Got = strconv.FormatUint(uint64(own.version), 10), strconv.FormatUint(uint64(h.version), 10)
	case h.cluster != own.cluster:
		m.Kind, m.Want, m.Got = MismatchCluster, own.cluster, h.cluster
	case m.Inbound && h.expected != own.name:
		m.Kind, m.Want, m.Got = MismatchName, own.name, h.expected
	case !m.Inbound && h.name != dialed:
		m.Kind, m.Want, m.Got = MismatchName, dialed, h.name
	default:
		return nil
	}
	return m
}

// readPreamble reads and compares the preamble.
func readPreamble(r io.Reader) error {
	var got [len(preamble)]byte
	if _, err := io.ReadFull(r, got[:]); err != nil {
		return fmt.Errorf("%w: no preamble: %w", ErrHandshake, err)
	}
	if string(got[:]) != preamble {
		return fmt.Errorf("%w: preamble %q, expected %q", ErrHandshake, got, preamble)
	}
	return nil
}

// readHello reads the other end's hello.
func readHello(br *bufio.Reader) (hello, error) {
	payload, err := readPayload(br, nil, maxHello)
	if err != nil {
		return hello{}, fmt.Errorf("%w: no hello: %w", ErrHandshake, err)
	}
	h, err := decodeHello(payload)
	if err != nil {
		return h, fmt.Errorf("%w: %w", ErrHandshake, err)
	}
	return h, nil
}

// decodeHello reads the payload of a hello.
func decodeHello(payload []byte) (hello, error) {
	var h hello
	var d decoder
	err := d.payload(payload, h.fields)
	return h, err
}

// appendFrame appends the hello as a frame.
func (h *hello) appendFrame(buf []byte) ([]byte, error) {
	var e encoder
	return e.frame(buf, h.fields)
}

// fields passes the hello in either direction. When the version read is another one the
// rest is left alone, because it may look different there: only kind and version have their
// places for ever.
func (h *hello) fields(c *coder) {
	outer := c.begin("hello")
	defer c.end(outer)
	kind := uint8(helloKind)
	num(c, "kind", &kind, helloKind, helloKind)
	num(c, "version", &h.version, 1, math.MaxUint32)
	if c.enc == nil && h.version != node.ProtocolVersion {
		return
	}
	num(c, "role", &h.role, uint64(roleMember), uint64(roleClient))
	c.text("cluster", &h.cluster, 0, MaxNodeName)
	c.text("name", &h.name, 1, MaxNodeName)
	c.text("expected name", &h.expected, 0, MaxNodeName)
}
