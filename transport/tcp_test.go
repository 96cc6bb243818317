package transport

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

func TestDisconnectedPeerIsReported(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	a := f.start(t, "a", roleClient, newRecorder())
	f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 1))
	hb.waitCount(t, 1)
	if gone := hb.copy().gone; len(gone) > 0 {
		t.Errorf("gone: %v, want nobody", gone)
	}
	f.stop(t, "a")
	hb.wait(t, "PeerGone for a", func(r *recorder) bool { return r.gone["a"] == 1 })
}

func TestPortServesOneTransportAtATime(t *testing.T) {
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

// blackHole returns the address of a listener that never reads or writes.
func blackHole(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// Close must not wait for peers that are down, silent, or blocked after the handshake.
func TestCloseIsPrompt(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	f.start(t, "b", roleMember, hb)
	f.list("hole", blackHole(t))
	f.list("down", "127.0.0.1:1")
	a := f.start(t, "a", roleMember, newRecorder())
	for _, to := range []string{"b", "hole", "down"} {
		a.Send(request("a", to, 1))
	}
	hb.waitCount(t, 1)
	hb.blockDeliver(t) // b stops reading but keeps the connection open.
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
	if took := time.Since(started); took >= patience { // The context of closeNow ends after patience.
		t.Errorf("Close took %v, want about %v", took, f.lim.Drain)
	}
	waitClosed(t, silent, patience)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Close(ctx); err != nil {
		t.Errorf("a second Close: %v", err)
	}
}

// A message sent just before Close must arrive, even if earlier messages are still in flight to a
// slow receiver and the sender has unread input. An immediate close would reset the connection and
// lose the message.
func TestCloseDeliversMessagesInFlight(t *testing.T) {
	const (
		// The requests take about 256 KB. They exceed the receiver's window, and the rest waits in
		// the sender's socket.
		requests = 1000
		// The replies take about 12 KB. They exceed readBuffer, and the rest stays unread in the
		// socket.
		replies = 100
	)
	f := newFabric(t)
	f.lim.Drain = time.Minute
	ha, hb := newRecorder(), newRecorder()
	a, b := f.start(t, "a", roleMember, ha), f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 0))
	hb.waitCount(t, 1)
	releaseA, releaseB := ha.blockDeliver(t), hb.blockDeliver(t)
	for i := range replies {
		b.Send(grant("b", "a", i))
	}
	eventually(t, "the replies to be written", func() bool { return b.Stats().FramesOut == replies })
	for i := 1; i < requests; i++ {
		m := request("a", "b", i)
		m.Label = strings.Repeat("x", MaxLabel)
		a.Send(m)
	}
	eventually(t, "the requests to be written", func() bool { return a.Stats().FramesOut == requests })
	bye := sample(node.MsgGoodbye)
	bye.From, bye.To = "a", "b"
	a.Send(bye)
	closed := make(chan error, 1)
	go func() { closed <- a.Close(t.Context()) }()
	<-f.live["a"].closing
	releaseB()
	if last := hb.waitCount(t, requests+1)[requests]; last != bye {
		t.Errorf("the last message is %+v, want the goodbye", last)
	}
	releaseA()
	if err := <-closed; err != nil {
		t.Errorf("Close: %v", err)
	}
}

// Close sends the whole queue, even if the queue holds several batches.
func TestCloseDeliversQueuedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queued = 1000
		f := newVirtualFabric()
		hb := newRecorder()
		a := f.start(t, "a", roleMember, newRecorder())
		f.start(t, "b", roleMember, hb)
		release := hb.blockDeliver(t)
		// The first message blocks the receiver, and the second message blocks the writer.
		for i := range 2 {
			a.Send(request("a", "b", i))
			synctest.Wait()
		}
		for i := range queued {
			a.Send(request("a", "b", 2+i))
		}
		time.AfterFunc(f.lim.Drain/2, release)
		closeNow(t, a)
		hb.hasNow(t, 2+queued)
	})
}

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

// During Close there will be no replacement connection, so the silent one is used.
func TestCloseFlushesSilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Silence = time.Second
		var dialed atomic.Bool
		pipes := f.dial
		f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
			if dialed.Swap(true) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return pipes(ctx, to)
		}
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		c := f.start(t, "c", roleClient, newRecorder())
		c.Send(request("c", "b", 1))
		hb.waitCount(t, 1)
		time.Sleep(2 * f.lim.Silence)
		c.Send(request("c", "b", 2))
		synctest.Wait()
		if got := len(hb.copy().messages); got != 1 {
			t.Fatalf("b got %d messages, want 1: the connection is silent", got)
		}
		closeNow(t, c)
		if got := len(hb.copy().messages); got != 2 {
			t.Errorf("b got %d messages, want 2, the last one at Close", got)
		}
	})
}
