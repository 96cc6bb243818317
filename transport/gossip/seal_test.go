package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/transporttest"
)

func testKey(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

func mustRing(t *testing.T, keys ...[]byte) *ring {
	t.Helper()
	r, err := newRing(keys)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestSealedPackets(t *testing.T) {
	plain := labeled("L", msgPing, 0x80)
	one, two, both := mustRing(t, testKey(1)), mustRing(t, testKey(2)), mustRing(t, testKey(2), testKey(1))
	for label, b := range map[string][]byte{"L": plain, "": {msgPing, 0x80}} {
		sealed := one.sealPacket(b, label)
		if bytes.Contains(sealed, b[len(b)-2:]) && len(sealed) != len(b)+1+sealedExtra {
			t.Errorf("sealed as %x", sealed)
		}
		for name, r := range map[string]*ring{"the same key": one, "the key among others": both} {
			if got, err := r.openPacket(sealed, label); err != nil || !bytes.Equal(got, b) {
				t.Errorf("label %q, %s: opened %x, %v; want %x", label, name, got, err, b)
			}
		}
		for name, r := range map[string]*ring{"another key": two, "no key": nil} {
			if got, err := r.openPacket(sealed, label); !errors.Is(err, errSealed) {
				t.Errorf("label %q, %s: opened %x, %v; want that it is sealed", label, name, got, err)
			}
		}
		if got, err := one.openPacket(b, label); !errors.Is(err, errSealed) {
			t.Errorf("label %q, plain where keys are: opened %x, %v", label, got, err)
		}
		for i := 2 + len(label); i < len(sealed); i++ { // each bit behind the label counts
			bad := slices.Clone(sealed)
			bad[i] ^= 1
			if got, err := one.openPacket(bad, label); err == nil {
				t.Fatalf("label %q: opened %x with byte %d changed", label, got, i)
			}
		}
		for i := range len(sealed) - 1 {
			if got, err := one.openPacket(sealed[:i], label); err == nil && checkPacket(got, label) == nil {
				t.Fatalf("label %q: opened %x, cut after %d bytes", label, got, i)
			}
		}
	}
	// What was sealed for one cluster is none of another's, though they share a key.
	other := append(labeled("M"), one.sealPacket(plain, "L")[3:]...)
	if got, err := one.openPacket(other, "M"); !errors.Is(err, errSealed) {
		t.Errorf("under another label: opened %x, %v", got, err)
	}
}

// sealedPipe returns both ends of a sealed stream.
func sealedPipe(t *testing.T, a, b *ring) (dialer, acceptor *sealedConn) {
	t.Helper()
	x, y := net.Pipe()
	t.Cleanup(func() { x.Close(); y.Close() })
	for _, c := range []net.Conn{x, y} {
		if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
	}
	return &sealedConn{Conn: x, ring: a, label: "L"}, &sealedConn{Conn: y, ring: b, label: "L", inbound: true}
}

func TestSealedStream(t *testing.T) {
	d, a := sealedPipe(t, mustRing(t, testKey(2), testKey(1)), mustRing(t, testKey(1), testKey(2)))
	big := bytes.Repeat([]byte("0123456789"), 10_000) // several records
	go func() {
		_, _ = d.Write([]byte("first"))
		_, _ = d.Write(big)
	}()
	got := make([]byte, 5+len(big))
	if _, err := io.ReadFull(a, got); err != nil || string(got) != "first"+string(big) {
		t.Fatalf("read %.20q..., %v", got, err)
	}
	go func() { _, _ = a.Write([]byte("back")) }()
	if _, err := io.ReadFull(d, got[:4]); err != nil || string(got[:4]) != "back" {
		t.Errorf("read %q, %v", got[:4], err)
	}
}

// TestSealedStreamRefuses: nothing unsealed, out of order, doubled or sent back.
func TestSealedStreamRefuses(t *testing.T) {
	r := mustRing(t, testKey(1))
	record := func(dialer bool, number uint64, text string) []byte {
		c := &sealedConn{ring: r, label: "L"}
		sealed := r.seal(nil, []byte(text), c.context(dialer, number))
		return append([]byte{msgSealed, 0, 0, 0, byte(len(sealed))}, sealed...)
	}
	good := append(labeled("L"), record(true, 0, "abc")...)
	for name, b := range map[string][]byte{
		"no label":        record(true, 0, "abc"),
		"another label":   append(labeled("M"), record(true, 0, "abc")...),
		"plain":           labeled("L", msgPushPull, 1, 2, 3, 4, 5, 6),
		"sent back":       append(labeled("L"), record(false, 0, "abc")...),
		"one left out":    append(labeled("L"), record(true, 1, "abc")...),
		"doubled":         append(slices.Clone(good), record(true, 0, "abc")...),
		"4 GiB":           labeled("L", msgSealed, 255, 255, 255, 255),
		"17 KiB":          labeled("L", msgSealed, 0, 0, 0x44, 0),
		"nothing":         labeled("L", msgSealed, 0, 0, 0, 0),
		"less than a tag": labeled("L", msgSealed, 0, 0, 0, 27),
	} {
		x, y := net.Pipe()
		go func() { _, _ = x.Write(b); x.Close() }()
		got, err := io.ReadAll(&sealedConn{Conn: y, ring: r, label: "L", inbound: true})
		y.Close()
		if err == nil || name != "doubled" && len(got) > 0 || name == "doubled" && string(got) != "abc" {
			t.Errorf("%s: read %q, %v; want an error", name, got, err)
		}
	}
}

// TestS24KeysInTheWrongOrder: steps that would shut this node out are refused, every
// step can be taken back.
func TestS24KeysInTheWrongOrder(t *testing.T) {
	one, two, three := testKey(1), testKey(2), testKey(3)
	r := mustRing(t, one)
	for _, step := range []struct {
		keys [][]byte
		want string // part of the error; empty: taken
	}{
		{[][]byte{two}, "first one is new"},             // all at once
		{[][]byte{two, one}, "first one is new"},        // first before it was added
		{nil, "none given"},                             // plain again
		{[][]byte{one, two[:31]}, "key 2 has 31"},       // broken
		{[][]byte{one, two}, ""},                        // step 1
		{[][]byte{one}, ""},                             // and back
		{[][]byte{one, two}, ""},                        //
		{[][]byte{two}, "that was first is missing"},    // removed before another was first
		{[][]byte{three, one, two}, "first one is new"}, //
		{[][]byte{two, one}, ""},                        // step 2
		{[][]byte{one}, "that was first is missing"},    //
		{[][]byte{one, two}, ""},                        // and back
		{[][]byte{two, one}, ""},                        //
		{[][]byte{two}, ""},                             // step 3
		{[][]byte{one, two}, "first one is new"},        // back only by way of step 1
		{[][]byte{two, one}, ""},                        //
		{slices.Repeat([][]byte{two}, 9), "9 gossip"},   // too many
	} {
		err := r.replace(step.keys)
		if step.want == "" && err != nil || step.want != "" && (err == nil || !strings.Contains(err.Error(), step.want)) {
			t.Errorf("to %.2x: %v, want %q", step.keys, err, step.want)
		}
	}
	var none *ring
	if err := none.replace([][]byte{one}); err == nil {
		t.Error("a node without keys took one while it ran")
	}
}

// keyed is config with keys.
func keyed(name string, dir *directory, keys ...[]byte) Config {
	c := config(name, dir, peersOf("a", "b", "c"))
	c.Keys = keys
	return c
}

// TestS24Rotation: a cluster rotates its key, node by node, and never loses sight of
// anybody; one that is forgotten is lost from sight, and back once it has caught up.
func TestS24Rotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, fresh, third := testKey(1), testKey(2), testKey(3)
		names := []string{"a", "b", "c"}
		c := newMemCluster(names...)
		c.keys = [][]byte{old}
		defer c.crashAll()
		for i, name := range names {
			c.start(t, name, uint16(i+1), TimingLAN)
		}
		c.agree(t, 10*time.Second)
		set := func(name string, keys ...[]byte) {
			t.Helper()
			if err := c.nodes[name].g.SetKeys(keys); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		for _, step := range [][][]byte{{old, fresh}, {fresh, old}, {fresh}} {
			for _, name := range names {
				set(name, step...)
				time.Sleep(30 * time.Second) // virtual
			}
		}
		for name, n := range c.nodes {
			if got := n.heard(); len(got) != 2 {
				t.Errorf("%s was told %v during a rotation in order, want only that the others are up", name, got)
			}
		}
		for _, name := range []string{"a", "b"} { // c is forgotten
			set(name, fresh, third)
			set(name, third, fresh)
			set(name, third)
		}
		within(t, time.Minute, time.Second, "a and b lose sight of c, and c of them", func() bool {
			return slices.Equal(c.nodes["a"].up(), []string{"b"}) && slices.Equal(c.nodes["b"].up(), []string{"a"}) && len(c.nodes["c"].up()) == 0
		})
		set("c", fresh, third)
		set("c", third, fresh)
		c.agree(t, time.Minute)
	})
}

// TestS18WithoutTheKey: what is sent without the key, or with another, is dropped and
// counted; nobody is answered, so nothing can be aimed at others through a member.
func TestS18WithoutTheKey(t *testing.T) {
	dir := newDirectory()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	dir.set(addrOf("b"), conn.LocalAddr().(*net.UDPAddr).AddrPort()) // answers go to the name, never to the source
	logged := &lines{}
	cfg := keyed("a", dir, testKey(1))
	cfg.Logger, cfg.Trouble = logged.logger(), logged.trouble
	a := start(t, dir, cfg)
	to := net.UDPAddrFromAddrPort(a.port.addr)
	ping := labeled("test", append([]byte{msgPing, 0x83, 0xa5}, "SeqNo\x01\xa4Node\xa1a\xaaSourceNode\xa1b"...)...)
	packets := [][]byte{
		ping, mustRing(t, testKey(2)).sealPacket(ping, "test"), ackPacket("test", 1), labeled("tesu", ping[6:]...),
		append(labeled("test", msgSealed), make([]byte, 60)...), []byte("garbage"),
	}
	for _, b := range packets {
		if _, err := conn.WriteTo(b, to); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "all to be counted", func() bool { return a.g.Refused() == uint64(len(packets)) })
	if got := logged.with(fmt.Sprintf("trouble %d: %v", TroubleKeys, conn.LocalAddr())); len(got) == 0 {
		t.Error("nobody is told of it")
	}
	// With the key the same ping is answered: silence before was not for another reason.
	ping[len("..test")+1+1+len(".SeqNo")] = 2
	if _, err := conn.WriteTo(mustRing(t, testKey(1)).sealPacket(ping, "test"), to); err != nil {
		t.Fatal(err)
	}
	if err := conn.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	var buf [1500]byte
	n, _, err := conn.ReadFrom(buf[:])
	if err != nil {
		t.Fatalf("no answer to a proper ping: %v", err)
	}
	got, err := mustRing(t, testKey(1)).openPacket(buf[:n], "test")
	if err != nil || !bytes.Contains(got, []byte("\xa5SeqNo\x02")) {
		t.Errorf("first answer is %x (%v), want the acknowledgement of ping 2", got, err)
	}
}

// TestS18StreamsWithoutTheKey: a node without the key, or with another, sees nobody
// and is seen by nobody.
func TestS18StreamsWithoutTheKey(t *testing.T) {
	dir := newDirectory()
	nodes := map[string]*member{
		"a": start(t, dir, keyed("a", dir, testKey(1))),
		"b": start(t, dir, keyed("b", dir)),
		"c": start(t, dir, keyed("c", dir, testKey(3))),
	}
	eventually(t, "all were asked to join three times", func() bool {
		return nodes["a"].port.connections() >= 3 && nodes["b"].port.connections() >= 3 && nodes["c"].port.connections() >= 3
	})
	for name, m := range nodes {
		if got := m.heard(); len(got) != 0 {
			t.Errorf("%s was told %v, want nothing", name, got)
		}
	}
}

// secureStart starts a member on a port with TLS, which only serves gossip.
func secureStart(t *testing.T, dir *directory, creds *mtls.Credentials, key []byte, names ...string) (*member, *mtls.Watcher) {
	t.Helper()
	watch := mtls.NewWatcher(nil)
	p, err := transport.Listen("127.0.0.1:0", transport.PortConfig{TLS: creds, Watch: watch})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	name := creds.Identity().Name
	cfg := config(name, dir, peersOf(names...))
	cfg.Keys, cfg.TLS, cfg.Watch, cfg.Conns, cfg.Packets = [][]byte{key}, creds, watch, p.GossipConns(), p.PacketConn()
	dir.set(addrOf(name), p.Addr().(*net.TCPAddr).AddrPort())
	m := &member{recorder: &recorder{}}
	cfg.Changed = m.note
	if m.g, err = Start(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { crash(m.g) })
	return m, watch
}

// TestStreamsOverTLS: members find one another. A member of the same authority that is
// not on their list, and knows the key, is answered but not admitted. No stream gets through
// to an address that leads to another member.
func TestStreamsOverTLS(t *testing.T) {
	dir, ca := newDirectory(), transporttest.NewCA(t)
	creds := func(name string) *mtls.Credentials { return ca.Credentials(ca.Member("test", name)) }
	a, watchA := secureStart(t, dir, creds("a"), testKey(1), "a", "b")
	b, _ := secureStart(t, dir, creds("b"), testKey(1), "a", "b")
	agree(t, map[string]*member{"a": a, "b": b}, []string{"a", "b"})
	if got := watchA.Stats(); len(got) > 0 {
		t.Errorf("a refused %+v among proper members", got)
	}
	x, _ := secureStart(t, dir, creds("x"), testKey(1), "a", "b", "x")
	eventually(t, "x to see a and b", func() bool { return len(x.up()) == 2 })
	if refused := watchA.Stats(); len(refused) > 0 || slices.Contains(a.up(), "x") {
		t.Errorf("a refused %v and sees %v, want x to be neither refused nor seen", refused, a.up())
	}
	dir.set(addrOf("c"), dir.addrs[addrOf("b")])
	y, watchY := secureStart(t, dir, creds("y"), testKey(1), "c", "y")
	eventually(t, "y to refuse b as c", func() bool { return watchY.Stats()[mtls.ReasonWrongName] > 0 })
	if got := y.up(); len(got) > 0 {
		t.Errorf("y sees %v", got)
	}
}
