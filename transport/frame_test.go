package transport

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
)

func TestFrameFormatIsStable(t *testing.T) {
	// The CRC-32C of "123456789" is the standard check value of that algorithm.
	want := "\x00\x09\xff\xf6\xe3\x06\x92\x83123456789"
	if got := string(frame([]byte("123456789"))); got != want {
		t.Errorf("got % x, want % x", got, want)
	}
}

// A flipped bit must be detected without waiting for more input.
func TestEveryFlippedBitIsDetected(t *testing.T) {
	m := request("a", "b", 1)
	payload := encode(t, m)
	good := frame(payload)
	for bit := range 8 * len(good) {
		sent := bytes.Clone(good)
		sent[bit/8] ^= 1 << (bit % 8)
		br := bufio.NewReader(bytes.NewReader(sent))
		if got, err := ReadPayload(br, nil, MaxFrame); !errors.Is(err, errDamaged) {
			t.Fatalf("bit %d of %d: got % x, %v, want errDamaged", bit, 8*len(good), got, err)
		}
	}
}

// noisyConn flips a bit in the next write after damage is set.
type noisyConn struct {
	net.Conn
	damage *atomic.Bool
}

func (c noisyConn) Write(p []byte) (int, error) {
	if c.damage.CompareAndSwap(true, false) {
		p = bytes.Clone(p)
		p[len(p)/2] ^= 4
	}
	return c.Conn.Write(p)
}

// A corrupt frame is lost and closes its connection, which is dialed again at once.
func TestCorruptFrameCausesReconnect(t *testing.T) {
	var damage atomic.Bool
	f := newTCPFabric()
	f.dial = func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
		conn, err := f.dialLoopback(ctx, to)
		return noisyConn{conn, &damage}, err
	}
	hb := newRecorder()
	b := f.start(t, "b", roleMember, hb)
	a := f.start(t, "a", roleMember, newRecorder())
	a.Send(request("a", "b", 0))
	hb.waitCount(t, 1)
	damage.Store(true)
	a.Send(request("a", "b", 1))
	eventually(t, "another connection", func() bool { return a.Stats().Dials == 2 && b.Stats().Inbound == 1 })
	a.Send(request("a", "b", 2))
	if got := hb.waitCount(t, 2); len(got) != 2 || got[1].ID.Counter != 2 {
		t.Errorf("b got %+v, want all but the damaged one", got)
	}
	if s := b.Stats(); s.Damaged != 1 || s.DecodeErrors != 0 {
		t.Errorf("counted %+v, want one damaged frame", s)
	}
}
