package transport

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// echo replies to each request.
type echo struct {
	*recorder
	tr Transport
}

func (e *echo) Deliver(m node.Message) { e.tr.Send(grant(m.To, m.From, int(m.ID.Counter))) }

// signal counts deliveries and signals each one.
type signal struct {
	*recorder
	got chan struct{}
	n   atomic.Int64
}

func (s *signal) Deliver(node.Message) {
	s.n.Add(1)
	select {
	case s.got <- struct{}{}:
	default:
	}
}

func newSignal() *signal { return &signal{recorder: newRecorder(), got: make(chan struct{}, 1)} }

// pair starts a member and a client for a benchmark, and returns the client.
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
			<-hb.got // Stay below the queue limit, so that nothing is dropped.
		}
	}
	s := a.Stats()
	b.ReportMetric(float64(s.FramesOut)/float64(max(s.Writes, 1)), "frames/write")
	b.ReportMetric(float64(s.DroppedFull+s.DroppedStale), "dropped")
}

func BenchmarkEncode(b *testing.B) {
	var enc encoder
	m := request("node-1", "node-2", 12345)
	buf, err := enc.message(nil, &m)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(len(buf)))
	b.ReportAllocs()
	for b.Loop() {
		if buf, err = enc.message(buf[:0], &m); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	m := request("node-1", "node-2", 12345)
	p, err := encodeMessage(&m)
	if err != nil {
		b.Fatal(err)
	}
	var dec decoder
	b.SetBytes(int64(len(p)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := dec.message(p); err != nil {
			b.Fatal(err)
		}
	}
}
