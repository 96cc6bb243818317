package lab

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// echo is a fake member that returns all data. It counts the connections that have reached it.
type echo struct {
	tcp *net.TCPListener
	wg  sync.WaitGroup

	mu    sync.Mutex
	conns []net.Conn
}

func newEcho(t testing.TB) *echo {
	t.Helper()
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	e := &echo{tcp: tcp}
	e.wg.Go(e.serveTCP)
	t.Cleanup(e.close)
	return e
}

func (e *echo) addr() string { return e.tcp.Addr().String() }

func (e *echo) serveTCP() {
	for {
		c, err := e.tcp.Accept()
		if err != nil {
			return
		}
		e.mu.Lock()
		e.conns = append(e.conns, c)
		e.mu.Unlock()
		e.wg.Go(func() {
			defer c.Close()
			_, _ = io.Copy(c, c)
		})
	}
}

func (e *echo) accepted() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.conns)
}

func (e *echo) close() {
	_ = e.tcp.Close()
	e.mu.Lock()
	for _, c := range e.conns {
		_ = c.Close()
	}
	e.mu.Unlock()
	e.wg.Wait()
}

// newTestLinks returns links between the members a and b, where b is an echo.
func newTestLinks(t testing.TB) (*Links, *echo) {
	t.Helper()
	l, err := NewLinks(LinksConfig{Members: []string{"b", "a"}, Clients: []string{"c"}, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	e := newEcho(t)
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := l.SetTarget("b", e.addr()); err != nil {
		t.Fatal(err)
	}
	return l, e
}

func dial(t testing.TB, l *Links) *net.TCPConn {
	t.Helper()
	c, err := net.Dial("tcp", l.Addr("a", "b"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.(*net.TCPConn)
}

func send(t testing.TB, c net.Conn, text string) {
	t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
}

// receive reads len(want) bytes and compares them with want.
func receive(t testing.TB, c net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if err := c.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("got %q, %v, want %q", got, err, want)
	}
}

// expectSilence checks that no data arrives for a moment.
func expectSilence(t testing.TB, c net.Conn) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(50 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	var buf [100]byte
	if n, err := c.Read(buf[:]); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read %q, %v; want silence", buf[:n], err)
	}
}

func TestLinksPassEverything(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "hello")
	receive(t, c, "hello")
	if there, back := l.Counters("a", "b"), l.Counters("b", "a"); there.Bytes != 5 || there.Packets != 1 || back.Bytes != 5 {
		t.Errorf("counters %+v and %+v, want 5 bytes in 1 packet each way", there, back)
	}
	if err := c.CloseWrite(); err != nil { // The close is forwarded too.
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(c); err != nil || len(rest) != 0 {
		t.Errorf("after the end: %q, %v", rest, err)
	}
	testutil.Eventually(t, "no connection is left", func() bool { return len(l.open()) == 0 })
}

func TestLinksPreserveDataUnderEveryFault(t *testing.T) {
	l, _ := newTestLinks(t)
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<16) // 1 MiB
	for _, link := range []Link{
		{},
		{Delay: time.Millisecond, Jitter: 5 * time.Millisecond},
		{Loss: 0.0002},
		{BytesPerSecond: 8 << 20},
	} {
		l.SetAll(func(string, string) Link { return link })
		c := dial(t, l)
		go func() {
			_, _ = c.Write(data)
			_ = c.CloseWrite()
		}()
		got, err := io.ReadAll(c)
		if err != nil || !bytes.Equal(got, data) {
			t.Errorf("%+v: %d of %d bytes, equal %v, %v", link, len(got), len(data), bytes.Equal(got, data), err)
		}
	}
	l.Heal()
	if got := l.Link("a", "b"); got != (Link{}) {
		t.Errorf("healed: %+v", got)
	}
}

// Each direction has its own delay.
func TestLinksDelay(t *testing.T) {
	l, _ := newTestLinks(t)
	const there, back = 60 * time.Millisecond, 20 * time.Millisecond
	l.Set("a", "b", Link{Delay: there})
	l.Set("b", "a", Link{Delay: back})
	c := dial(t, l)
	start := time.Now()
	send(t, c, "x")
	receive(t, c, "x")
	if took := time.Since(start); took < there+back {
		t.Errorf("%v there and back, want at least %v", took, there+back)
	}
}

// When a long delay is removed, the delayed data arrives at once and before any later data.
func TestLinksHealEndsDelays(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	l.Set("a", "b", Link{Delay: time.Hour})
	send(t, c, "late ")
	expectSilence(t, c)
	l.Heal()
	send(t, c, "next")
	receive(t, c, "late next")
}

// A chunk must notice a change of the Link between being read and being held.
func TestLinksHealBetweenDrawAndHold(t *testing.T) {
	network := testbed.NewNetwork(1)
	d := network.Direction("a", "b")
	network.Set("a", "b", testbed.Link{Delay: time.Hour})
	due, by := d.Chunk([]byte("x"), time.Now())
	network.Set("a", "b", testbed.Link{})
	p := newPipe(&conn{done: make(chan struct{})}, d)
	held := make(chan bool)
	go func() { held <- p.hold(chunk{due: due, linkChanged: by}) }()
	select {
	case <-held:
	case <-time.After(20 * time.Second):
		close(p.conn.done)
		<-held
		t.Error("the chunk still waits for the old delay")
	}
}

// Data without a delay must not overtake data that is still delayed.
func TestLinksKeepOrder(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "0")
	receive(t, c, "0")
	l.Set("a", "b", Link{Delay: 100 * time.Millisecond})
	send(t, c, "first")
	p := l.open()[0].forward
	testutil.Eventually(t, "the data is in transit, or delivered if the machine stalled", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.held > 0 || l.Counters("a", "b").Bytes > 1
	})
	l.Set("a", "b", Link{Loss: 1e-9}) // On a lossy link, a change does not speed up data in transit.
	send(t, c, "second")
	receive(t, c, "firstsecond")
}

func TestLinksPartitionOneDirection(t *testing.T) {
	l, e := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "1")
	receive(t, c, "1")
	for _, cut := range []pair{{"a", "b"}, {"b", "a"}} {
		l.Set(cut.from, cut.to, Link{Cut: true})
		send(t, c, "held")
		expectSilence(t, c)
		if cut.from == "b" && l.Counters("a", "b").Bytes == 0 {
			t.Error("the opposite direction is partitioned too")
		}
		fresh := dial(t, l)
		send(t, fresh, "new")
		expectSilence(t, fresh)
		before := e.accepted()
		l.Heal()
		receive(t, c, "held")
		receive(t, fresh, "new")
		if e.accepted() != before+1 {
			t.Errorf("cut %v: %d connections before it healed, %d after", cut, before, e.accepted())
		}
	}
}

// If a dialer gives up during a partition, the other side never sees its connection.
func TestLinksDropAbandonedConnections(t *testing.T) {
	l, e := newTestLinks(t)
	l.Isolate("a")
	c := dial(t, l)
	send(t, c, "x")
	testutil.Eventually(t, "the relay has it", func() bool { return len(l.open()) == 1 })
	_ = c.Close()
	testutil.Eventually(t, "the connection is forgotten", func() bool { return len(l.open()) == 0 })
	l.Heal()
	d := dial(t, l)
	send(t, d, "y")
	receive(t, d, "y")
	if e.accepted() != 1 {
		t.Errorf("%d connections arrived, want only the second", e.accepted())
	}
}

func TestLinksHideACloseDuringAPartition(t *testing.T) {
	l, e := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "x")
	receive(t, c, "x")
	l.Set("b", "a", Link{Cut: true})
	e.close()
	expectSilence(t, c)
	l.Heal()
	if err := c.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("healed: %v, want an end", err)
	}
}

// During a partition, the relay buffers only a limited amount of data.
func TestLinksHoldABoundedAmount(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "x")
	receive(t, c, "x")
	l.Isolate("b")
	written := make(chan error, 1)
	go func() {
		var err error
		for mib := make([]byte, 1<<20); err == nil; { // Write until blocked, whatever the size of the kernel's buffers.
			_, err = c.Write(mib)
		}
		written <- err
	}()
	p := l.open()[0].forward
	held := func() int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.held
	}
	testutil.Eventually(t, "the relay is full", func() bool { return held() >= maxHeld })
	if n := held(); n >= maxHeld+chunkBytes {
		t.Errorf("%d bytes are held, want less than %d", n, maxHeld+chunkBytes)
	}
	select {
	case err := <-written:
		t.Errorf("the sender noticed the partition: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	_ = c.Close()
	<-written
}

func TestLinksTotalLossHoldsData(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	l.Set("a", "b", Link{Loss: 1})
	send(t, c, "held")
	expectSilence(t, c)
	l.Heal()
	receive(t, c, "held")
}

func TestLinksLoss(t *testing.T) {
	l, _ := newTestLinks(t)
	l.Set("a", "b", Link{Loss: 0.2})
	c := dial(t, l)
	start := time.Now()
	for try := 0; try < 50 && l.Counters("a", "b").Delayed == 0; try++ {
		send(t, c, "y")
		receive(t, c, "y")
	}
	if late, took := l.Counters("a", "b").Delayed, time.Since(start); late == 0 || took < 200*time.Millisecond {
		t.Errorf("%d chunks repeated, in %v: want one, 200 ms late", late, took)
	}
}

func TestLinksFlip(t *testing.T) {
	l, _ := newTestLinks(t)
	l.Set("a", "b", Link{Flip: 1})
	c := dial(t, l)
	sent := []byte("01234567")
	send(t, c, string(sent))
	got := make([]byte, len(sent))
	if _, err := io.ReadFull(c, got); err != nil {
		t.Fatal(err)
	}
	bits := 0
	for i := range sent {
		for x := sent[i] ^ got[i]; x != 0; x &= x - 1 {
			bits++
		}
	}
	if flipped := l.Counters("a", "b").Flipped; uint64(bits) != flipped || flipped == 0 {
		t.Errorf("%d bits differ, %d were counted; want as many, and some", bits, flipped)
	}
}

func TestLinksRate(t *testing.T) {
	l, _ := newTestLinks(t)
	l.Set("a", "b", Link{BytesPerSecond: 10000})
	c := dial(t, l)
	text := string(bytes.Repeat([]byte("x"), 2000))
	start := time.Now()
	send(t, c, text)
	receive(t, c, text)
	if took := time.Since(start); took < 200*time.Millisecond {
		t.Errorf("2,000 bytes at 10,000 a second took %v", took)
	}
}

func TestLinksBreak(t *testing.T) {
	l, _ := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "x")
	receive(t, c, "x")
	l.Break("b", "a")
	if _, err := io.ReadAll(c); !advice.Is(err, syscall.ECONNRESET) {
		t.Errorf("read: %v, want a reset", err)
	}
	d := dial(t, l)
	send(t, d, "again")
	receive(t, d, "again")
}

func TestLinksTarget(t *testing.T) {
	l, _ := newTestLinks(t)
	a, other := newEcho(t), newEcho(t)
	if err := l.SetTarget("a", a.addr()); err != nil {
		t.Fatal(err)
	}
	if err := l.SetTarget("b", other.addr()); err != nil {
		t.Fatal(err)
	}
	c := dial(t, l)
	send(t, c, "x")
	receive(t, c, "x")
	if other.accepted() != 1 {
		t.Errorf("%d connections at the new address, want 1", other.accepted())
	}
	peers := l.Peers("a")
	if len(peers) != 2 || peers[0].Name != "a" || peers[0].Addr != a.addr() || peers[1].Addr != l.Addr("a", "b") {
		t.Errorf("peers of a: %v", peers)
	}
	if err := l.SetTarget("b", ""); err != nil {
		t.Fatal(err)
	}
	gone, err := net.Dial("tcp", l.Addr("a", "b"))
	if err == nil { // The reset may arrive before Dial returns.
		defer gone.Close()
		_, err = io.ReadAll(gone)
	}
	if !advice.Is(err, syscall.ECONNRESET) {
		t.Errorf("nobody there: %v, want a reset", err)
	}
	if err := l.SetTarget("c", "127.0.0.1:1"); err == nil {
		t.Error("a client can be a target")
	}
}

func TestLinksIsolateKeepsTheGroup(t *testing.T) {
	l, err := NewLinks(LinksConfig{Members: []string{"a", "b", "c", "d"}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	l.SetAll(func(string, string) Link { return Link{Delay: time.Second} })
	l.Isolate("a", "b")
	for _, p := range l.pairs {
		inside := func(s string) bool { return s < "c" }
		want := Link{Delay: time.Second, Cut: inside(p.from) != inside(p.to)}
		if got := l.Link(p.from, p.to); got != want {
			t.Errorf("%v: %+v, want %+v", p, got, want)
		}
	}
}

func TestLinksUnknownNode(t *testing.T) {
	l, _ := newTestLinks(t)
	defer func() {
		if recover() == nil {
			t.Error("a misspelled name did not panic")
		}
	}()
	l.Set("a", "x", Link{})
}

func TestLinksBadNames(t *testing.T) {
	for _, cfg := range []LinksConfig{{}, {Members: []string{"a", "a"}}, {Members: []string{"a"}, Clients: []string{"a"}}, {Members: []string{""}}} {
		if l, err := NewLinks(cfg); err == nil {
			t.Errorf("%+v is accepted", cfg)
			_ = l.Close()
		}
	}
}

func TestLinksLeaveNothingBehind(t *testing.T) {
	defer goleak.VerifyNone(t)
	l, e := newTestLinks(t)
	c := dial(t, l)
	send(t, c, "x")
	receive(t, c, "x")
	l.Set("a", "b", Link{Delay: time.Hour})
	send(t, c, "y")
	l.Isolate("b")
	waiting := dial(t, l)
	send(t, waiting, "z")
	testutil.Eventually(t, "both are open", func() bool { return len(l.open()) == 2 })
	for range 2 {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
	e.close()
}

// Fifteen nodes form 210 ordered pairs.
func TestLinksOpenOneRelayPerPair(t *testing.T) {
	defer goleak.VerifyNone(t)
	var names []string
	for i := range 15 {
		names = append(names, string(rune('a'+i)))
	}
	l, err := NewLinks(LinksConfig{Members: names})
	if err != nil {
		t.Fatal(err)
	}
	if len(l.relays) != 210 {
		t.Errorf("%d relays, want 210", len(l.relays))
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

// BenchmarkEcho measures a round trip of 100 bytes: directly, through a relay without faults, and
// through a relay with a one-way delay.
func BenchmarkEcho(b *testing.B) {
	l, e := newTestLinks(b)
	for _, way := range []struct {
		name, addr string
		delay      time.Duration
	}{
		{"direct", e.addr(), 0},
		{"link", l.Addr("a", "b"), 0},
		{"link-5ms", l.Addr("a", "b"), 5 * time.Millisecond},
	} {
		b.Run(way.name, func(b *testing.B) {
			l.Set("a", "b", Link{Delay: way.delay})
			c, err := net.Dial("tcp", way.addr)
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			buf := make([]byte, 100)
			for b.Loop() {
				if _, err := c.Write(buf); err != nil {
					b.Fatal(err)
				}
				if _, err := io.ReadFull(c, buf); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
