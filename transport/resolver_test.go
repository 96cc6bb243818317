package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/transport/x/addrcache"
)

const namedPeer = "h2.example:7970"

var errServerDown = errors.New("the name server is down")

// server fakes a name server and the hosts that it resolves to.
type server struct {
	delay   time.Duration
	answer  []netip.AddrPort // if nil, lookups fail with errServerDown
	lookups int
	mu      sync.Mutex
	dialed  []netip.AddrPort
	far     time.Duration    // time to establish a connection
	dead    []netip.AddrPort // addresses that never respond
}

func (s *server) lookup(ctx context.Context, _ string) ([]netip.AddrPort, error) {
	s.lookups++
	select {
	case <-time.After(s.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s.answer == nil {
		return nil, errServerDown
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
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, last}), 7970)
}

// withResolver runs a test in virtual time.
func withResolver(t *testing.T, f func(t *testing.T, s *server, r *Resolver)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &server{answer: []netip.AddrPort{at(1)}}
		r := NewResolver(s.lookup)
		defer r.Close()
		f(t, s, r)
	})
}

// wantDial dials and checks the attempted addresses and the elapsed time.
func wantDial(t *testing.T, s *server, r *Resolver, what string, fails bool, took time.Duration, to ...netip.AddrPort) {
	t.Helper()
	s.dialed = nil
	began := time.Now()
	conn, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial)
	if err == nil {
		_ = conn.Close()
	}
	synctest.Wait() // Let attempts that lost the race finish.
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

// The cached address is used, and the dial still gets its full timeout.
func TestDialSurvivesNameServerOutage(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		wantDial(t, s, r, "found", false, 0, at(1))
		time.Sleep(time.Hour)
		s.delay = time.Hour // The name server stops answering.
		wantDial(t, s, r, "the first dial without an answer", false, maxLookupWait, at(1))
		wantDial(t, s, r, "the next", false, 0, at(1))
		s.dead = []netip.AddrPort{at(1)}
		wantDial(t, s, r, "the peer is gone, too", true, time.Second, at(1), at(1), at(1), at(1))
		s.dead = nil
		time.Sleep(2 * addrcache.LookupTimeout)
		synctest.Wait()            // Let the lookup that has just timed out finish.
		s.answer, s.delay = nil, 0 // The name server returns errors.
		wantDial(t, s, r, "refused", false, 0, at(1))
		if _, err := r.LookupFailure(namedPeer); !errors.Is(err, errServerDown) {
			t.Errorf("LookupFailure = %v, want %v", err, errServerDown)
		}
	})
}

func TestDialFollowsChangedAddress(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		wantDial(t, s, r, "found", false, 0, at(1))
		time.Sleep(dialRefresh)
		s.answer, s.dead = []netip.AddrPort{at(2)}, []netip.AddrPort{at(1)}
		wantDial(t, s, r, "moved", false, 0, at(2))
		time.Sleep(dialRefresh)
		s.answer, s.dead, s.delay = []netip.AddrPort{at(3)}, []netip.AddrPort{at(2)}, 2*maxLookupWait
		wantDial(t, s, r, "moved again, and the answer is slow", true, maxLookupWait+time.Second, at(2), at(2), at(2), at(2))
		wantDial(t, s, r, "at the next dial it is there", false, 0, at(3))
	})
}

func TestRestoredAddressIsDialedWithoutWaiting(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = time.Hour
		r.Restore(map[string][]netip.AddrPort{namedPeer: {at(2)}})
		wantDial(t, s, r, "no answer", false, 0, at(2))
	})
}

func TestNewAnswerRedirectsTheDialOfARestoredAddress(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay, s.dead = 10*time.Millisecond, []netip.AddrPort{at(2)}
		r.Restore(map[string][]netip.AddrPort{namedPeer: {at(2)}})
		wantDial(t, s, r, "the peer has moved", false, s.delay, at(2), at(1))
	})
}

func TestUnresolvedNameFailsQuickly(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = 5 * time.Second // The first configured name server is down.
		if got := r.Known(namedPeer); len(got) > 0 {
			t.Errorf("Known = %v before the first answer", got)
		}
		wantDial(t, s, r, "at first", true, maxLookupWait)
		_, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial)
		if ne, ok := errors.AsType[net.Error](err); !ok || !ne.Timeout() {
			t.Errorf("got %v, want a timeout, because the peer has not refused", err)
		}
		time.Sleep(s.delay)
		wantDial(t, s, r, "found", false, 0, at(1))
		if s.lookups != 1 {
			t.Errorf("%d lookups, want 1", s.lookups)
		}
	})
}

func TestLookupsAreRateLimited(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		for _, c := range []struct {
			answer []netip.AddrPort
			each   time.Duration // interval between lookups
		}{{nil, dialRefresh}, {[]netip.AddrPort{at(1)}, backgroundRefresh}} {
			s.answer, s.lookups = c.answer, 0
			time.Sleep(backgroundRefresh)
			const span = time.Minute
			for began := time.Now(); time.Since(began) < span; time.Sleep(10 * time.Millisecond) {
				r.Known(namedPeer)
				synctest.Wait()
			}
			if most := int(span / c.each); s.lookups < most/2 || s.lookups > most {
				t.Errorf("%d lookups in %v, want at most one per %v", s.lookups, span, c.each)
			}
		}
	})
}

// Additional attempts start in case the first one was lost, but they do not cancel it.
func TestSlowDialIsNotCanceled(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.far = 900 * time.Millisecond
		wantDial(t, s, r, "just in time", false, s.far, at(1), at(1), at(1), at(1))
	})
}

// The addresses share the dial timeout, and the one that responds is preferred afterwards.
func TestDialTriesSeveralAddresses(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.answer = []netip.AddrPort{at(1), at(2), at(3), at(4), at(5)}
		s.dead = []netip.AddrPort{at(1)}
		wantDial(t, s, r, "the first is dead", false, time.Second/maxAddresses, at(1), at(2))
		wantDial(t, s, r, "the second answered", false, 0, at(2))
		time.Sleep(2 * backgroundRefresh)
		r.Known(namedPeer)
		synctest.Wait()
		if got := r.Known(namedPeer); got[0] != at(2) {
			t.Errorf("Known = %v after another lookup, want %v first", got, at(2))
		}
		s.dead = s.answer
		wantDial(t, s, r, "all are dead", true, time.Second, at(2), at(1), at(3), at(4))
	})
}

func TestCloseEndsLookups(t *testing.T) {
	withResolver(t, func(t *testing.T, s *server, r *Resolver) {
		s.delay = time.Hour
		r.Known(namedPeer)
		synctest.Wait()
		began := time.Now()
		r.Close()
		if took := time.Since(began); took != 0 {
			t.Errorf("Close took %v, want no wait", took)
		}
		r.Known(namedPeer)
		if s.lookups != 1 {
			t.Errorf("%d lookups, want none after Close", s.lookups)
		}
	})
}

func TestIPAddressesNeedNoLookup(t *testing.T) {
	var r *Resolver
	s := &server{}
	if _, err := r.Dial(t.Context(), "[::1]:1", time.Second, s.dial); err != nil || s.dialed[0].String() != "[::1]:1" {
		t.Errorf("dialed %v, %v", s.dialed, err)
	}
	if _, err := r.Dial(t.Context(), namedPeer, time.Second, s.dial); err == nil {
		t.Error("a nil Resolver dialed a host")
	}
}

func TestResolverEvictsUnusedNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewResolver(func(context.Context, string) ([]netip.AddrPort, error) {
			return []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:1")}, nil
		})
		defer r.Close()
		for i := range maxHosts + 100 {
			if len(r.Known("stays:1")) == 0 && i > 0 {
				t.Fatal("a name in use was evicted")
			}
			r.Known(fmt.Sprintf("h%d:1", i))
			time.Sleep(time.Millisecond)
		}
		if len(r.hosts) > maxHosts {
			t.Errorf("%d names are cached, want at most %d", len(r.hosts), maxHosts)
		}
	})
}
