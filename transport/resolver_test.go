package transport

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const namedPeer = "h2.example:7946"

var errAway = errors.New("the name server is away")

// server is a name server and the hosts behind its answers.
type server struct {
	delay   time.Duration
	answer  []netip.AddrPort // nil: errAway
	lookups int
	mu      sync.Mutex
	dialed  []netip.AddrPort
	far     time.Duration    // how long a connection takes
	dead    []netip.AddrPort // these swallow what is sent to them
}

func (s *server) lookup(ctx context.Context, _ string) ([]netip.AddrPort, error) {
	s.lookups++
	select {
	case <-time.After(s.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s.answer == nil {
		return nil, errAway
	}
	return s.answer, nil
}

func (s *server) dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	s.mu.Lock()
	s.dialed = append(s.dialed, to)
	s.mu.Unlock()
	answer := time.After(s.far)
	if slices.Contains(s.dead, to) {
		answer = nil
	}
	select {
	case <-answer:
		here, there := net.Pipe()
		return here, there.Close()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func at(last byte) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, last}), 7946)
}

// scene runs a test in virtual time.
func scene(t *testing.T, f func(t *testing.T, s *server, r *Resolver)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &server{answer: []netip.AddrPort{at(1)}}
		r := NewResolver(s.lookup)
		defer r.Close()
		f(t, s, r)
	})
}

// wantDial dials and checks where it went, and how long it took.
func wantDial(t *testing.T, s *server, r *Resolver, what string, fails bool, took time.Duration, to ...netip.AddrPort) {
	t.Helper()
	s.dialed = nil
	began := time.Now()
	conn, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial)
	if err == nil {
		_ = conn.Close()
	}
	synctest.Wait() // for attempts that came too late
	if (err != nil) != fails {
		t.Errorf("%s: error %v, want one: %v", what, err, fails)
	}
	if !slices.Equal(s.dialed, to) {
		t.Errorf("%s: dialed %v, want %v", what, s.dialed, to)
	}
	if got := time.Since(began); got != took {
		t.Errorf("%s: took %v, want %v", what, got, took)
	}
}

// TestDialOutlivesNameServer: the peer is where it was, and the dial has all its time.
func TestDialOutlivesNameServer(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		wantDial(t, s, r, "found", false, 0, at(1))
		time.Sleep(time.Hour)
		s.delay = time.Hour // it swallows questions
		wantDial(t, s, r, "the first dial without an answer", false, lookupPatience, at(1))
		wantDial(t, s, r, "the next", false, 0, at(1))
		s.dead = []netip.AddrPort{at(1)}
		wantDial(t, s, r, "the peer is gone, too", true, time.Second, at(1), at(1), at(1), at(1))
		s.dead = nil
		time.Sleep(2 * lookupTimeout)
		synctest.Wait()            // for the look-up that has just given up
		s.answer, s.delay = nil, 0 // it refuses them
		wantDial(t, s, r, "refused", false, 0, at(1))
		if got, err := r.Packets(namedPeer); err != nil || got != at(1) {
			t.Errorf("packets: got %v, %v; want the last address", got, err)
		}
	})
}

// TestPeerMoves: a dial that fails is followed by one to the new address.
func TestPeerMoves(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		wantDial(t, s, r, "found", false, 0, at(1))
		time.Sleep(freshFor)
		s.answer, s.dead = []netip.AddrPort{at(2)}, []netip.AddrPort{at(1)}
		wantDial(t, s, r, "moved", false, 0, at(2))
		time.Sleep(freshFor)
		s.answer, s.dead, s.delay = []netip.AddrPort{at(3)}, []netip.AddrPort{at(2)}, 2*lookupPatience
		wantDial(t, s, r, "moved again, and the answer is slow", true, lookupPatience+time.Second, at(2), at(2), at(2), at(2))
		wantDial(t, s, r, "at the next dial it is there", false, 0, at(3))
	})
}

func TestRestoredAddressIsDialedWithoutWaiting(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = time.Hour
		r.Restore(map[string][]netip.AddrPort{namedPeer: {at(2)}})
		wantDial(t, s, r, "no answer", false, 0, at(2))
	})
}

func TestNewAnswerRedirectsTheDialOfARestoredAddress(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay, s.dead = 10*time.Millisecond, []netip.AddrPort{at(2)}
		r.Restore(map[string][]netip.AddrPort{namedPeer: {at(2)}})
		wantDial(t, s, r, "the peer has moved", false, s.delay, at(2), at(1))
	})
}

// TestNotFoundYet: nobody is held up for long by a name that leads nowhere.
func TestNotFoundYet(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = 5 * time.Second // the first server of the list is dead
		if _, err := r.Packets(namedPeer); err == nil {
			t.Error("packets: no error, want one: the name was never looked up")
		}
		wantDial(t, s, r, "at first", true, lookupPatience)
		_, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial)
		if ne, ok := errors.AsType[net.Error](err); !ok || !ne.Timeout() {
			t.Errorf("got %v, want a time-out: the peer has not said no", err)
		}
		time.Sleep(s.delay)
		wantDial(t, s, r, "found", false, 0, at(1))
		if s.lookups != 1 {
			t.Errorf("%d look-ups, want 1", s.lookups)
		}
	})
}

// TestLookupsAreFew: whoever asks, and however often.
func TestLookupsAreFew(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		for _, c := range []struct {
			answer []netip.AddrPort
			each   time.Duration // between look-ups
		}{{nil, freshFor}, {[]netip.AddrPort{at(1)}, packetsFor}} {
			s.answer, s.lookups = c.answer, 0
			time.Sleep(packetsFor)
			const span = time.Minute
			for began := time.Now(); time.Since(began) < span; time.Sleep(10 * time.Millisecond) {
				_, _ = r.Packets(namedPeer)
				synctest.Wait()
			}
			if most := int(span / c.each); s.lookups < most/2 || s.lookups > most {
				t.Errorf("%d look-ups for packets in %v, want at most one each %v", s.lookups, span, c.each)
			}
		}
	})
}

// TestSlowPeer: another attempt begins in case the first was lost, and takes nothing from it.
func TestSlowPeer(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.far = 900 * time.Millisecond
		wantDial(t, s, r, "just in time", false, s.far, at(1), at(1), at(1), at(1))
	})
}

// TestSeveralAddresses: they share the time of a dial, and the one that answers is used on.
func TestSeveralAddresses(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.answer = []netip.AddrPort{at(1), at(2), at(3), at(4), at(5)}
		s.dead = []netip.AddrPort{at(1)}
		wantDial(t, s, r, "the first is dead", false, time.Second/maxAddresses, at(1), at(2))
		wantDial(t, s, r, "the second answered", false, 0, at(2))
		time.Sleep(2 * packetsFor)
		_, _ = r.Packets(namedPeer)
		synctest.Wait()
		if got, err := r.Packets(namedPeer); err != nil || got != at(2) {
			t.Errorf("packets after another look-up: %v, %v; want %v", got, err, at(2))
		}
		s.dead = s.answer
		wantDial(t, s, r, "all are dead", true, time.Second, at(2), at(1), at(3), at(4))
	})
}

// TestCloseEndsLookups, however slow the name server is.
func TestCloseEndsLookups(t *testing.T) {
	scene(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = time.Hour
		_, _ = r.Packets(namedPeer)
		synctest.Wait()
		began := time.Now()
		r.Close()
		if took := time.Since(began); took != 0 {
			t.Errorf("Close took %v, want no wait", took)
		}
		_, _ = r.Packets(namedPeer)
		if s.lookups != 1 {
			t.Errorf("%d look-ups, want none after Close", s.lookups)
		}
	})
}

func TestIPAddressesNeedNoLookup(t *testing.T) {
	var r *Resolver
	if got, err := r.Packets("127.0.0.1:1"); err != nil || got.String() != "127.0.0.1:1" {
		t.Errorf("got %v, %v", got, err)
	}
	s := &server{}
	if _, err := r.Dial(t.Context(), "[::1]:1", time.Second, s.dial); err != nil || s.dialed[0].String() != "[::1]:1" {
		t.Errorf("dialed %v, %v", s.dialed, err)
	}
	if _, err := r.Packets(namedPeer); err == nil {
		t.Error("a nil Resolver found a host")
	}
	if _, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial); err == nil {
		t.Error("a nil Resolver dialed a host")
	}
}

func TestSystemLookup(t *testing.T) {
	wants := map[string]string{"127.0.0.1:7946": "127.0.0.1:7946", "[::1]:1": "[::1]:1"}
	local := netip.MustParseAddr("127.0.0.1")
	if addrs, err := net.DefaultResolver.LookupNetIP(t.Context(), "ip4", "localhost"); err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == local }) {
		wants["localhost:7946"] = "127.0.0.1:7946" // the hosts file of a small container may lack it
	}
	for addr, want := range wants {
		got, err := SystemLookup(t.Context(), addr)
		if err != nil || got[0].String() != want {
			t.Errorf("%s: got %v, %v; want %s first", addr, got, err, want)
		}
	}
	if got, err := SystemLookup(t.Context(), "127.0.0.1"); err == nil {
		t.Errorf("an address without a port: got %v, want an error", got)
	}
}
