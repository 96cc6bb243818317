package transport

import (
	"bufio"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
)

// takeAll decodes everything that take gives.
func takeAll(t interface{ Fatalf(string, ...any) }, q *queue, now time.Time) (numbers []int, batches int) {
	for {
		batch, frames := q.take(nil, now)
		if frames == 0 {
			return numbers, batches
		}
		batches++
		if len(batch) > maxBatch && frames > 1 {
			t.Fatalf("a batch of %d bytes in %d frames, want at most %d bytes", len(batch), frames, maxBatch)
		}
		for ; frames > 0; frames-- {
			n, err := frameLength(batch)
			if err != nil {
				t.Fatalf("%v", err)
			}
			m, err := new(decoder).message(batch[frameHeader : frameHeader+n])
			if err != nil {
				t.Fatalf("frame does not decode: %v", err)
			}
			numbers = append(numbers, int(m.ID.Counter))
			batch = batch[frameHeader+n:]
		}
		if len(batch) != 0 {
			t.Fatalf("%d bytes behind the last frame", len(batch))
		}
	}
}

// TestQueueModel compares the queue with a plain list: bounds in number, bytes and
// age, the oldest lost first, the order kept, every loss counted.
func TestQueueModel(t *testing.T) {
	type item struct {
		number, size int
		at           time.Time
	}
	rapid.Check(t, func(t *rapid.T) {
		var count counters
		lim := Limits{
			QueueMessages: rapid.IntRange(1, 40).Draw(t, "messages"),
			QueueBytes:    rapid.IntRange(300, 8000).Draw(t, "bytes"), QueueAge: 100,
		}
		q := newQueue(&lim, &count)
		var model []item
		var full, stale uint64
		now := time.Unix(0, 0)
		for number := range rapid.IntRange(0, 200).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 20).Draw(t, "passes")))
			if rapid.IntRange(0, 9).Draw(t, "what") > 0 {
				m := request("a", "b", number)
				m.Label = strings.Repeat("x", rapid.IntRange(0, MaxLabel).Draw(t, "label"))
				frame, err := new(encoder).message(nil, &m)
				if err != nil {
					t.Fatalf("%v", err)
				}
				q.put(&m, now)
				model = append(model, item{number: number, size: len(frame), at: now})
				total := 0
				for _, i := range model {
					total += i.size
				}
				for len(model) > lim.QueueMessages || total > lim.QueueBytes {
					total -= model[0].size
					model = model[1:]
					full++
				}
				continue
			}
			var want []int
			for _, i := range model {
				if now.Sub(i.at) > lim.QueueAge {
					stale++
					continue
				}
				want = append(want, i.number)
			}
			model = nil
			got, _ := takeAll(t, q, now)
			if len(got) != len(want) {
				t.Fatalf("got %v, want %v", got, want)
			}
			for i := range got {
				if got[i] != want[i] {
					t.Fatalf("got %v, want %v", got, want)
				}
			}
		}
		if s := count.stats(); s.DroppedFull != full || s.DroppedStale != stale {
			t.Fatalf("counted %d full and %d stale, want %d and %d", s.DroppedFull, s.DroppedStale, full, stale)
		}
	})
}

// TestQueueMemory: a queue that nobody empties stays within its bound, and gives
// its memory back once it is empty.
func TestQueueMemory(t *testing.T) {
	lim := Limits{}.withDefaults()
	q := newQueue(&lim, new(counters))
	now := time.Now()
	for i := range 20_000 {
		m := request("a", "b", i)
		q.put(&m, now)
		if cap(q.buf) > 4*lim.QueueBytes || cap(q.frames) > 8*lim.QueueMessages {
			t.Fatalf("after %d messages it holds %d bytes and %d frames", i+1, cap(q.buf), cap(q.frames))
		}
	}
	got, batches := takeAll(t, q, now)
	if len(got) != lim.QueueMessages || got[0] != 20_000-lim.QueueMessages {
		t.Errorf("took %d messages, the first number %d, want the last %d", len(got), got[0], lim.QueueMessages)
	}
	if batches > 4 {
		t.Errorf("%d batches, want 4 at most", batches)
	}
	if cap(q.buf) > keepBuffer {
		t.Errorf("an empty queue holds %d bytes, want %d at most", cap(q.buf), keepBuffer)
	}
}

// TestQueueSteadyState: put and take with reused memory allocate nothing.
func TestQueueSteadyState(t *testing.T) {
	lim := Limits{}.withDefaults()
	q := newQueue(&lim, new(counters))
	now := time.Now()
	m := request("a", "b", 1)
	var batch []byte
	if n := testing.AllocsPerRun(1000, func() {
		for range 3 {
			q.put(&m, now)
		}
		batch, _ = q.take(batch[:0], now)
	}); n != 0 {
		t.Errorf("%v allocations for three messages, want 0", n)
	}
}

// frame puts a header in front.
func frame(payload []byte) []byte {
	f := append(openFrame(nil), payload...)
	closeFrame(f)
	return f
}

// header is a frame's header that claims n bytes.
func header(n int) string { return string(frame(make([]byte, n))[:frameHeader]) }

// opening is the preamble and a hello.
func opening(t *testing.T, h hello) []byte {
	t.Helper()
	out, err := h.appendFrame([]byte(preamble))
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func clientHello(name, expected string) hello {
	return hello{version: node.ProtocolVersion, role: roleClient, cluster: "test", name: name, expected: expected}
}

// hostileFrames are connections that break the rules at once, hostileSilence those
// that stop in the middle.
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
		"short hello":             preamble + string(frame([]byte("\x92\x00\x01"))),
		"this node's own name":    string(opening(t, clientHello("b", "b"))),
		"S03 length of 100 MB":    good + "\x06\x40\x00\x00\x00\x00\x00\x00",
		"S03 length of 4 GiB":     good + "\xff\xff\xff\xff\x00\x00\x00\x00",
		"S03 length of 0":         good + header(0),
		"garbage frame":           good + string(frame([]byte("garbage"))),
		"array of 2^32 items":     good + string(frame([]byte{0xdd, 0xff, 0xff, 0xff, 0xff})),
		"deep nesting":            good + string(frame([]byte(strings.Repeat("\x91", 60_000)))),
		"a second hello":          good + good[len(preamble):],
	}
}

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

// TestHostileConnections: each is closed, at once or when its time is over, without
// a panic and with little memory, while a proper connection goes on.
func TestHostileConnections(t *testing.T) {
	for kind, hostile := range map[string]map[string]string{"at once": hostileFrames(t), "in time": hostileSilence(t)} {
		t.Run(kind, func(t *testing.T) {
			f := newFabric(t)
			if kind == "in time" {
				f.lim.Handshake, f.lim.Read = 300*time.Millisecond, 300*time.Millisecond
			}
			hb := newRecorder()
			f.start(t, "b", false, hb)
			a := f.start(t, "a", false, newRecorder())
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

// TestMisaddressed: nobody speaks for another, or in another's role.
func TestMisaddressed(t *testing.T) {
	f := newFabric(t)
	hb := newRecorder()
	b := f.start(t, "b", false, hb)
	out := opening(t, clientHello("x", "b"))
	for _, m := range []node.Message{
		request("y", "b", 1), // another sender than the hello named
		request("x", "c", 2), // for another receiver
		grant("x", "b", 3),   // an answer from the side that asks
		request("x", "b", 4),
	} {
		out = append(out, frame(encode(t, m))...)
	}
	dialPort(t, f.ports["b"], string(out))
	if got := hb.waitCount(t, 1); len(got) != 1 || got[0].ID.Counter != 4 {
		t.Errorf("b got %+v, want only the last message", got)
	}
	if s := b.Stats(); s.Misaddressed != 3 || s.DecodeErrors != 0 {
		t.Errorf("counted %+v, want 3 misaddressed", s)
	}
}

// TestManyConnectionsOfOneName: the oldest gives way, the newest gets the answers.
func TestManyConnectionsOfOneName(t *testing.T) {
	f := newFabric(t)
	b := f.start(t, "b", false, newRecorder())
	var conns []net.Conn
	const limit = 8
	for i := range limit + 2 {
		conns = append(conns, dialPort(t, f.ports["b"], string(opening(t, clientHello("x", "b")))))
		eventually(t, "the connection to be taken", func() bool {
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
	p, err := readPayload(br, nil, MaxFrame)
	if err != nil {
		t.Fatal(err)
	}
	if m, err := new(decoder).message(p); err != nil || m != grant("b", "x", 1) {
		t.Errorf("the newest connection got %+v, %v", m, err)
	}
}

// TestS21SlowReader: a peer that never reads is given up after the write time-out,
// and does not hold others up.
func TestS21SlowReader(t *testing.T) {
	f := newFabric(t)
	f.lim.Write = 100 * time.Millisecond
	b := f.start(t, "b", false, newRecorder())
	dialPort(t, f.ports["b"], string(opening(t, clientHello("x", "b"))))
	eventually(t, "the connection", func() bool { return b.Stats().Inbound == 1 })
	m := grant("b", "x", 1)
	m.Lock = strings.Repeat("n", MaxLockName)
	eventually(t, "the connection to be closed", func() bool {
		for range 1000 {
			b.Send(m)
		}
		s := b.Stats()
		return s.Inbound == 0 && s.DroppedBroken > 0
	})
}

// echo answers each request.
type echo struct {
	*recorder
	tr Transport
}

func (e *echo) Deliver(m node.Message) { e.tr.Send(grant(m.To, m.From, int(m.ID.Counter))) }

// talker answers a request 500 times before it records it.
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

// Answers wait until Deliver returns, unless they are so many that the queue might overflow.
func TestManyAnswersToOneMessage(t *testing.T) {
	f := newFabric(t)
	asker, h := newRecorder(), &talker{newRecorder(), make(chan Transport, 1)}
	h.tr <- f.start(t, "b", false, h)
	release := h.stick(t)
	f.start(t, "x", true, asker).Send(request("x", "b", 1))
	asker.waitCount(t, 1)
	release()
	asker.waitCount(t, 500)
}

// signal counts deliveries and reports each.
type signal struct {
	*recorder
	got chan struct{}
	n   atomic.Int64
}

func newSignal() *signal { return &signal{recorder: newRecorder(), got: make(chan struct{}, 1)} }

func (s *signal) Deliver(node.Message) {
	s.n.Add(1)
	select {
	case s.got <- struct{}{}:
	default:
	}
}

// pair is two connected nodes for benchmarks.
func pair(b *testing.B, ha, hb Handler, setB func(Transport)) *TCP {
	b.Helper()
	port, err := Listen("127.0.0.1:0", PortConfig{})
	if err != nil {
		b.Fatal(err)
	}
	member := NewTCP(TCPConfig{Name: "b", Port: port})
	setB(member)
	client := NewTCP(TCPConfig{Name: "a", Peers: map[string]string{"b": port.Addr().String()}})
	if err := errors.Join(member.Start(hb), client.Start(ha)); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		closeNow(b, client)
		closeNow(b, member)
		if err := port.Close(); err != nil {
			b.Error(err)
		}
	})
	return client
}

func BenchmarkEchoRoundTrip(b *testing.B) {
	ha, hb := newSignal(), &echo{recorder: newRecorder()}
	a := pair(b, ha, hb, func(t Transport) { hb.tr = t })
	m := request("a", "b", 1)
	b.ReportAllocs()
	for b.Loop() {
		a.Send(m)
		<-ha.got
	}
}

func BenchmarkThroughput(b *testing.B) {
	hb := newSignal()
	a := pair(b, newSignal(), hb, func(Transport) {})
	m := request("a", "b", 1)
	b.ReportAllocs()
	sent := int64(0)
	for b.Loop() {
		a.Send(m)
		for sent++; sent-hb.n.Load() > 512; {
			<-hb.got // stay below the bound of the queue: nothing is lost
		}
	}
	s := a.Stats()
	b.ReportMetric(float64(s.FramesOut)/float64(max(s.Writes, 1)), "frames/write")
	b.ReportMetric(float64(s.DroppedFull+s.DroppedStale), "dropped")
}
