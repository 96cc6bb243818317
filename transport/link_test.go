package transport

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// hostileFrames returns byte streams that violate the wire format.
func hostileFrames(t *testing.T) map[string]string {
	t.Helper()
	m := request("x", "b", 1)
	message := encode(t, m)
	good := string(opening(t, clientHello("x", "b")))
	return map[string]string{
		"another framing version": "DMX\x02",
		"a message for a hello":   preamble + string(frame(message)),
		"hello of 2 KiB":          preamble + header(2<<10),
		"garbage for a hello":     preamble + string(frame([]byte("garbage"))),
		"short hello":             preamble + string(frame([]byte{0x92, 0, node.ProtocolVersion})),
		"this node's own name":    string(opening(t, clientHello("b", "b"))),
		"length of 100 MB":        good + "\x06\x40\x00\x00\x00\x00\x00\x00",
		"length of 4 GiB":         good + "\xff\xff\xff\xff\x00\x00\x00\x00",
		"length of 0":             good + header(0),
		"garbage frame":           good + string(frame([]byte("garbage"))),
		"array of 2^32 items":     good + string(frame([]byte{0xdd, 0xff, 0xff, 0xff, 0xff})),
		"deep nesting":            good + string(frame([]byte(strings.Repeat("\x91", 60_000)))),
		"common header as hello":  preamble + string(frame([]byte(goldenCommonHeader))),
		"text in a common header": good + string(frame([]byte("\x92"+commonKindBytes+"\xa1x"))),
		"control in a condition":  good + string(frame([]byte(strings.Replace(goldenCommonHeader, "w", "\n", 1)))),
		"a second hello":          good + good[len(preamble):],
	}
}

// hostileSilence returns byte streams that stop before they are complete.
func hostileSilence(t *testing.T) map[string]string {
	t.Helper()
	good := string(opening(t, clientHello("x", "b")))
	return map[string]string{
		"nothing":         "",
		"half a preamble": "DM",
		"no hello":        preamble,
		"half a hello":    good[:len(good)-1],
		"half a header":   good + "\x00\x00",
		"half a frame":    good + header(256) + "abc",
		"one of 64 KiB":   good + header(MaxFrame) + "abc",
	}
}

// Each hostile connection is closed, at once or after its timeout. It uses little memory and does
// not affect a legitimate connection.
func TestHostileConnectionsAreClosed(t *testing.T) {
	testsize.LeaveToCI(t)
	for kind, hostile := range map[string]map[string]string{"at once": hostileFrames(t), "after a timeout": hostileSilence(t)} {
		t.Run(kind, func(t *testing.T) {
			f := newFabric(t)
			if kind == "after a timeout" {
				f.lim.Handshake, f.lim.Read = 300*time.Millisecond, 300*time.Millisecond
			}
			hb := newRecorder()
			f.start(t, "b", roleMember, hb)
			a := f.start(t, "a", roleMember, newRecorder())
			a.Send(request("a", "b", 0))
			hb.waitCount(t, 1)
			conns := make(map[string]net.Conn)
			grown := heapGrowth(func() {
				for name, bytes := range hostile {
					conns[name] = dialPort(t, f.ports["b"], bytes)
				}
				for name, c := range conns {
					t.Log(name)
					waitClosed(t, c, patience)
				}
			})
			if grown > 4<<20 {
				t.Errorf("allocated %d bytes, want less than 4 MiB", grown)
			}
			a.Send(request("a", "b", 2))
			if got := hb.waitCount(t, 2); len(got) != 2 || got[1].ID.Counter != 2 {
				t.Errorf("b got %+v, want the two messages of a", got)
			}
			if got := hb.copy().mismatches; len(got) != 0 {
				t.Errorf("%d mismatches reported: %v, want none", len(got), got)
			}
		})
	}
}

// A peer cannot choose the names of a message, and cannot send it in the wrong direction.
func TestMisaddressedMessagesAreDropped(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	b := f.start(t, "b", roleMember, hb)
	out := slices.Concat(opening(t, clientHello("x", "b")), framesOf(t, grant("x", "b", 1)), framesOf(t, request("y", "c", 2)))
	dialPort(t, f.ports["b"], string(out))
	if got := hb.waitCount(t, 1); len(got) != 1 || got[0] != request("x", "b", 2) {
		t.Errorf("b got %+v, want only the request, under the names of the hellos", got)
	}
	if s := b.Stats(); s.Inbound != 1 || s.Misaddressed != 1 || s.DecodeErrors != 0 {
		t.Errorf("counted %+v, want 1 misaddressed message and the connection still open", s)
	}
}

// Beyond the limit the oldest connection is closed. Replies go to the newest one.
func TestConnectionsPerNameAreLimited(t *testing.T) {
	f := newFabric(t)
	b := f.start(t, "b", roleMember, newRecorder())
	var conns []net.Conn
	const limit = 8
	for i := range limit + 2 {
		conns = append(conns, dialPort(t, f.ports["b"], string(opening(t, clientHello("x", "b")))))
		eventually(t, "the connection to be registered", func() bool {
			s := b.Stats()
			return s.Inbound == int64(min(i+1, limit)) && s.Replaced == uint64(max(0, i+1-limit))
		})
	}
	waitClosed(t, conns[0], patience)
	waitClosed(t, conns[1], patience)
	b.Send(grant("b", "x", 1))
	br := bufio.NewReader(conns[limit+1])
	if err := conns[limit+1].SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := readHello(br); err != nil {
		t.Fatal(err)
	}
	want := framesOf(t, grant("b", "x", 1))
	got := make([]byte, len(want))
	if _, err := io.ReadFull(br, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the newest connection got %x, %v, want %x", got, err, want)
	}
}

// A peer that never reads is disconnected after the write timeout, and its queue is dropped.
func TestPeerThatNeverReadsIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Write = 100 * time.Millisecond
		b := f.start(t, "b", roleMember, newRecorder())
		f.connectClient(t, "x", "b")
		synctest.Wait()
		b.Send(grant("b", "x", 1))
		synctest.Sleep(f.lim.Write - time.Nanosecond)
		if s := b.Stats(); s.Inbound != 1 {
			t.Fatalf("counted %+v before the timeout, want 1 inbound connection", s)
		}
		synctest.Sleep(time.Nanosecond)
		if s := b.Stats(); s.Inbound != 0 || s.DroppedBroken != 1 {
			t.Errorf("counted %+v after the timeout, want no connection and 1 dropped message", s)
		}
	})
}

// talker sends 500 replies to a request before it records the request.
type talker struct {
	*recorder
	tr chan Transport
}

func (h *talker) Deliver(m node.Message) {
	tr := <-h.tr
	for i := range 500 {
		tr.Send(grant(m.To, m.From, i+1))
	}
	h.recorder.Deliver(m)
}

// Replies normally wait until Deliver returns. They must be flushed earlier if the queue could
// overflow.
func TestLargeReplyBurstIsFlushedEarly(t *testing.T) {
	f := newFabric(t)
	asker, h := newRecorder(), &talker{newRecorder(), make(chan Transport, 1)}
	h.tr <- f.start(t, "b", roleMember, h)
	release := h.blockDeliver(t)
	f.start(t, "x", roleClient, asker).Send(request("x", "b", 1))
	asker.waitCount(t, 1)
	release()
	asker.waitCount(t, 500)
}

// Neither the handshake nor a frame that arrives in two parts may leave a deadline behind.
func TestIdleConnectionStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Handshake, f.lim.Read = 50*time.Millisecond, 50*time.Millisecond
		hb, hc := newRecorder(), newRecorder()
		b := f.start(t, "b", roleMember, hb)
		client := f.start(t, "c", roleClient, hc)
		client.Send(request("c", "b", 1))
		x := f.connectClient(t, "x", "b")
		send := func(bytes []byte) {
			if _, err := x.Write(bytes); err != nil {
				t.Fatal(err)
			}
		}
		m := request("x", "b", 2)
		p := encode(t, m)
		pause := func() { time.Sleep(4 * f.lim.Read) } // This outlasts any deadline.
		pause()
		send(frame(p)[:10])
		time.Sleep(f.lim.Read / 5)
		send(frame(p)[10:])
		hb.waitCount(t, 2)
		pause()
		send(frame(p))
		hb.waitCount(t, 3)
		b.Send(grant("b", "c", 3))
		hc.waitCount(t, 1)
		if s := client.Stats(); s.Dials != 1 {
			t.Errorf("the client dialed %d times, want once", s.Dials)
		}
	})
}

func TestQueuedMessagesAreBatched(t *testing.T) {
	f := newFabric(t)
	dialed := make(chan struct{}) // closed once all messages are queued
	f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
		<-dialed
		return f.dialLoopback(ctx, to)
	}
	hb := newRecorder()
	a := f.start(t, "a", roleMember, newRecorder())
	f.start(t, "b", roleMember, hb)
	for i := range 1000 {
		a.Send(request("a", "b", i))
	}
	close(dialed)
	hb.waitCount(t, 1000)
	eventually(t, "all frames to be counted", func() bool { return a.Stats().FramesOut == 1000 })
	if s := a.Stats(); s.Writes > 10 {
		t.Errorf("%d frames in %d writes, want 10 writes at most", s.FramesOut, s.Writes)
	}
}

// An attacker who sends an occasional byte must not keep an incomplete frame open.
func TestIncompleteFrameTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.Handshake, f.lim.Read = 300*time.Millisecond, 300*time.Millisecond
		f.start(t, "b", roleMember, newRecorder())
		for name, first := range map[string]string{"hello": preamble, "frame": string(opening(t, clientHello("x", "b")))} {
			c := pipeTo(f.ports["b"])
			go func() { _, _ = io.Copy(io.Discard, c) }() // Discard b's hello.
			started := time.Now()
			_, err := io.WriteString(c, first+header(1024))
			for err == nil && time.Since(started) < 10*f.lim.Read {
				time.Sleep(f.lim.Read / 10)
				_, err = io.WriteString(c, "\x01")
			}
			if took := time.Since(started); took < f.lim.Read || took > f.lim.Read+f.lim.Read/5 {
				t.Errorf("an incomplete %s kept the connection open for %v, want %v", name, took, f.lim.Read)
			}
			_ = c.Close()
		}
	})
}

func TestStaleMessagesAreNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.lim.QueueAge = 30 * time.Millisecond
		ha, hb := newRecorder(), newRecorder()
		a := f.start(t, "a", roleMember, ha)
		f.start(t, "b", roleMember, newRecorder())
		f.stop(t, "b")
		a.Send(request("a", "b", 1))
		ha.wait(t, "a refusal", func(r *recorder) bool { return r.refused["b"] > 0 })
		time.Sleep(2 * f.lim.QueueAge)
		f.start(t, "b", roleMember, hb)
		eventually(t, "the reconnect", func() bool { return a.Stats().Outbound == 1 })
		a.Send(request("a", "b", 2))
		if got := hb.waitCount(t, 1); got[0].ID.Counter != 2 {
			t.Errorf("b got number %d first, want 2", got[0].ID.Counter)
		}
		if s := a.Stats(); s.DroppedStale != 1 {
			t.Errorf("%d dropped as stale, want 1", s.DroppedStale)
		}
	})
}

func TestGossipFromClientIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		hb := newRecorder()
		b := f.start(t, "b", roleMember, hb)
		for name, as := range map[string]role{"member": roleMember, "client": roleClient} {
			f.start(t, name, as, newRecorder()).Send(node.Message{Type: node.MsgGossip, From: name, To: "b", Payload: "p"})
		}
		synctest.Wait()
		if got := hb.copy().messages; len(got) != 1 || got[0].From != "member" || b.Stats().Misaddressed != 1 {
			t.Errorf("delivered %v, want only the member's message", got)
		}
	})
}
