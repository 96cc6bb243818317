package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/node"
)

// newFabric checks for goroutines left once all is closed.
func newFabric(t *testing.T) *tcpFabric {
	t.Helper()
	t.Cleanup(func() { goleak.VerifyNone(t) })
	return newTCPFabric()
}

// TestMismatch: both sides say what differs, and nothing is delivered.
func TestMismatch(t *testing.T) {
	cases := map[string]struct {
		kind   MismatchKind
		change func(f *tcpFabric, b *TCP)
		dialed [2]string // want, got at the side that dials
		other  [2]string
	}{
		"cluster": {MismatchCluster, func(_ *tcpFabric, b *TCP) { b.own.cluster = "prod" }, [2]string{"test", "prod"}, [2]string{"prod", "test"}},
		"version": {MismatchVersion, func(_ *tcpFabric, b *TCP) { b.own.version = 2 }, [2]string{"1", "2"}, [2]string{"2", "1"}},
		"name":    {MismatchName, func(f *tcpFabric, _ *TCP) { f.list("c", f.addrs["b"]) }, [2]string{"c", "b"}, [2]string{"b", "c"}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := newFabric(t)
			ha, hb := newRecorder(), newRecorder()
			a := f.start(t, "a", false, ha)
			f.start(t, "b", false, hb)
			c.change(f, f.live["b"])
			to := "b"
			if c.kind == MismatchName {
				to = "c"
			}
			a.Send(request("a", to, 1))
			one := func(r *recorder) bool { return len(r.mismatches) > 0 }
			ha.wait(t, "a mismatch at the side that dials", one)
			hb.wait(t, "a mismatch at the other side", one)
			checkMismatch(t, ha.copy().mismatches[0], MismatchError{Kind: c.kind, Peer: to, Want: c.dialed[0], Got: c.dialed[1]})
			checkMismatch(t, hb.copy().mismatches[0], MismatchError{Kind: c.kind, Peer: "a", Inbound: true, Want: c.other[0], Got: c.other[1]})
			if got := hb.copy().messages; len(got) != 0 {
				t.Errorf("b got %+v", got)
			}
		})
	}
}

func checkMismatch(t *testing.T, got, want MismatchError) {
	t.Helper()
	if got.Addr == "" {
		t.Errorf("%+v has no address", got)
	}
	got.Addr = ""
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if text := got.Error(); !strings.Contains(text, string(got.Kind)) || !strings.Contains(text, fmt.Sprintf("%q", want.Got)) {
		t.Errorf("the text %q does not say what differs", text)
	}
}

// TestRedial: a connection that ends is dialed again without another Send, so
// that answers can come in.
func TestRedial(t *testing.T) {
	f := newFabric(t)
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", true, ha)
	f.start(t, "b", false, hb)
	a.Send(request("a", "b", 1))
	hb.waitCount(t, 1)
	f.stop(t, "b")
	b := f.start(t, "b", false, newRecorder())
	eventually(t, "an answer after the restart", func() bool {
		b.Send(grant("b", "a", 1))
		ha.mu.Lock()
		defer ha.mu.Unlock()
		return len(ha.messages) > 0
	})
}

// TestPeerGone: who ends is reported by those that it has dialed, once.
func TestPeerGone(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	a := f.start(t, "a", true, newRecorder())
	f.start(t, "b", false, hb)
	a.Send(request("a", "b", 1))
	hb.waitCount(t, 1)
	if gone := hb.copy().gone; len(gone) > 0 {
		t.Errorf("gone: %v, want nobody", gone)
	}
	f.stop(t, "a")
	hb.wait(t, "the hint that a is gone", func(r *recorder) bool { return r.gone["a"] == 1 })
}

// TestBackoff: the bounds double up to the cap, the draws differ, and the same
// seed draws the same.
func TestBackoff(t *testing.T) {
	draw := func(seed uint64, failures int) time.Duration {
		tr := NewTCP(TCPConfig{Name: "a", Seed: seed})
		p := newPeer(tr, "b", "", nil)
		p.failures = failures
		return p.backoff()
	}
	for failures, bound := range map[int]time.Duration{
		1: 20 * time.Millisecond, 2: 40 * time.Millisecond, 6: 640 * time.Millisecond, 7: time.Second, 1000: time.Second,
	} {
		var highest time.Duration
		for seed := range uint64(200) {
			d := draw(seed, failures)
			if d < 0 || d > bound {
				t.Fatalf("seed %d, %d failures: %v, want at most %v", seed, failures, d, bound)
			}
			if d != draw(seed, failures) {
				t.Fatalf("seed %d draws two different waits", seed)
			}
			highest = max(highest, d)
		}
		if highest < bound*9/10 {
			t.Errorf("%d failures: highest of 200 draws is %v, want close to %v", failures, highest, bound)
		}
	}
}

// TestIsRefusal: which errors hint that a peer is down.
func TestIsRefusal(t *testing.T) {
	timeout := &net.OpError{Op: "dial", Err: context.DeadlineExceeded}
	for err, want := range map[error]bool{
		syscall.ECONNREFUSED: true, syscall.ECONNRESET: true, syscall.EHOSTUNREACH: true, io.EOF: true,
		syscall.EMFILE: false, syscall.EADDRNOTAVAIL: false, context.Canceled: false, timeout: false,
	} {
		if got := isRefusal(fmt.Errorf("dial: %w", err)); got != want {
			t.Errorf("isRefusal(%v) = %v, want %v", err, got, want)
		}
	}
}

// TestOnePortOneTransport: two transports cannot share a port; one after the other
// can.
func TestOnePortOneTransport(t *testing.T) {
	p := listen(t, PortConfig{})
	start := func(name string) (*TCP, error) {
		tr := NewTCP(TCPConfig{Name: name, Port: p})
		return tr, tr.Start(newRecorder())
	}
	a, err := start("a")
	if err != nil {
		t.Fatal(err)
	}
	b, err := start("b")
	if err == nil {
		t.Error("a second transport took the port")
	}
	closeNow(t, a)
	closeNow(t, b)
	c, err := start("c")
	if err != nil {
		t.Errorf("after the first was closed: %v", err)
	}
	closeNow(t, c)
}

// blackHole accepts and then neither reads nor answers.
func blackHole(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// TestCloseIsPrompt: with peers that are down, silent, or stuck after the hello,
// Close still ends in time and leaves nothing.
func TestCloseIsPrompt(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	f.start(t, "b", false, hb)
	f.list("hole", blackHole(t))
	f.list("down", "127.0.0.1:1")
	a := f.start(t, "a", false, newRecorder())
	for _, to := range []string{"b", "hole", "down"} {
		a.Send(request("a", to, 1))
	}
	hb.waitCount(t, 1)
	hb.stick(t) // b stops reading: its side of the connection stays open
	silent := dialPort(t, f.ports["a"], preamble)
	eventually(t, "the dials and the silent connection", func() bool {
		dials := a.Stats().Dials
		tr := f.live["a"]
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return dials >= 3 && len(tr.pending) == 1
	})
	a.Send(request("a", "b", 2))
	a.Send(request("a", "b", 3))
	started := time.Now()
	closeNow(t, a)
	if took := time.Since(started); took > f.lim.Handshake/2 { // and so of the other limits, but Drain
		t.Errorf("Close took %v, want about %v", took, f.lim.Drain)
	}
	waitClosed(t, silent, patience)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Close(ctx); err != nil {
		t.Errorf("a second Close: %v", err)
	}
}

// TestGoodbyeGetsOut: what was sent just before Close arrives, though megabytes are
// still on the way to a slow receiver, and though there is input that this side
// will not read: closing at once would reset the connection and lose it all.
func TestGoodbyeGetsOut(t *testing.T) {
	f := newFabric(t)
	f.lim.Drain = patience
	ha, hb := newRecorder(), newRecorder()
	a, b := f.start(t, "a", false, ha), f.start(t, "b", false, hb)
	a.Send(request("a", "b", 1))
	hb.waitCount(t, 1)
	releaseA, releaseB := ha.stick(t), hb.stick(t)
	for i := range 500 {
		b.Send(grant("b", "a", i))
	}
	for i := 0; a.Stats().DroppedFull == 0; i++ {
		if i > 1_000_000 {
			t.Fatalf("a million messages in, nothing was dropped: %+v", a.Stats())
		}
		a.Send(request("a", "b", i))
	}
	bye := sample(node.MsgGoodbye)
	bye.From, bye.To = "a", "b"
	a.Send(bye)
	closed := make(chan error, 1)
	go func() { closed <- a.Close(t.Context()) }()
	<-f.live["a"].closing
	releaseB()
	hb.wait(t, "the goodbye", func(r *recorder) bool { return r.messages[len(r.messages)-1] == bye })
	releaseA()
	if err := <-closed; err != nil {
		t.Errorf("Close: %v", err)
	}
}

// TestNothingIsDeliveredWhileClosing: the handler's owner is on its way out.
func TestNothingIsDeliveredWhileClosing(t *testing.T) {
	h := newRecorder()
	tr := NewTCP(TCPConfig{Name: "a"})
	if err := tr.Start(h); err != nil {
		t.Fatal(err)
	}
	l := newLink(tr, nil, nil, "b", false, nil)
	l.deliver(grant("b", "a", 1))
	closeNow(t, tr)
	l.deliver(grant("b", "a", 2))
	if len(h.messages) != 1 {
		t.Errorf("delivered %d messages, want the one before Close", len(h.messages))
	}
}
