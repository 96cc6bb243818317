package transport

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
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
	var enc Encoder
	m := request("node-1", "node-2", 12345)
	buf, err := enc.Message(nil, &m)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(len(buf)))
	b.ReportAllocs()
	for b.Loop() {
		if buf, err = enc.Message(buf[:0], &m); err != nil {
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
	dec := decoderFor(m)
	b.SetBytes(int64(len(p)))
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := dec.Next(p); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkTenThousandClientsConnect measures both ends of the connections, 128 at a time.
func BenchmarkTenThousandClientsConnect(b *testing.B) {
	ca := testca.New(b)
	b.Run("certificates", func(b *testing.B) {
		connectClients(b, ca.Credentials(ca.Member("test", "b")), ca.Credentials(ca.Client("test", "")))
	})
	fromSecrets := func(text string, id mtls.Identity) (*mtls.Credentials, string) {
		secrets, err := mtls.ParseSecrets(text)
		if err != nil {
			b.Fatal(err)
		}
		creds, err := mtls.FromSecrets(secrets, id)
		if err != nil {
			b.Fatal(err)
		}
		return creds, secrets.ClientText()
	}
	var text string
	for count := 1; count <= 2; count++ {
		text += fmt.Sprintf("%032d\n", count)
		member, ofClients := fromSecrets(text, mtls.Identity{Cluster: "test", Role: mtls.RoleMember, Name: "b"})
		client, _ := fromSecrets(ofClients, mtls.Identity{Cluster: "test", Role: mtls.RoleClient})
		b.Run(fmt.Sprint("secrets=", count), func(b *testing.B) { connectClients(b, member, client) })
	}
}

func connectClients(b *testing.B, ofMember, ofClients *mtls.Credentials) {
	const clients, concurrent = 10_000, 128
	port, err := Listen("127.0.0.1:0", PortConfig{TLS: ofMember})
	if err != nil {
		b.Fatal(err)
	}
	defer port.Close()
	member := NewTCP(TCPConfig{Name: "b", Cluster: "test", Port: port, TLS: ofMember})
	if err := member.Start(newRecorder()); err != nil {
		b.Fatal(err)
	}
	defer closeNow(b, member)
	for b.Loop() {
		var started atomic.Int32
		var wg sync.WaitGroup
		for i := range concurrent {
			client := NewTCP(TCPConfig{Name: fmt.Sprint("c", i), Cluster: "test", TLS: ofClients})
			d := newDialer(client, "b", port.Addr().String(), nil)
			wg.Go(func() {
				for started.Add(1) <= clients {
					l, err := d.dial()
					if err != nil {
						b.Error(err)
						return
					}
					l.close()
				}
			})
		}
		wg.Wait()
	}
}
