package memnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
)

// timed is a Handler that records the virtual time of each call.
type timed struct {
	start   time.Time
	got     []string
	refused []string
}

func (h *timed) Deliver(m node.Message) {
	h.got = append(h.got, fmt.Sprintf("%d@%v", m.ID.Counter, time.Since(h.start)))
}

func (h *timed) PeerGone(string) {}
func (h *timed) PeerBusy(string) {}

func (h *timed) PeerRefused(name string) {
	h.refused = append(h.refused, fmt.Sprintf("%s@%v", name, time.Since(h.start)))
}

func (h *timed) PeerMismatch(transport.MismatchError) {}

// join starts a node that is closed at the end of the test.
func join(t *testing.T, n *Network, name string) (transport.Transport, *timed) {
	t.Helper()
	h := &timed{start: time.Now()}
	tr := n.Join(name)
	if err := tr.Start(h); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeNow(t, tr) })
	return tr, h
}

// after returns a schedule with a fixed one-way delay.
func after(delay time.Duration) func(from, to string) []time.Time {
	return func(string, string) []time.Time { return []time.Time{time.Now().Add(delay)} }
}

// Messages with the same arrival time are delivered in the order in which they were sent.
func TestNetworkFollowsSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delays []time.Duration
		n := New(func(from, to string) (arrivals []time.Time) {
			if from != "a" || to != "b" {
				t.Errorf("asked about %s and %s, want a and b", from, to)
			}
			for _, delay := range delays {
				arrivals = append(arrivals, time.Now().Add(delay))
			}
			return arrivals
		})
		a, ha := join(t, n, "a")
		_, hb := join(t, n, "b")
		for i, d := range [][]time.Duration{{30}, {20, 20}, {}, {10, 20}} {
			delays = d
			a.Send(request("a", "b", i))
		}
		synctest.Sleep(time.Second)
		if want := []string{"3@10ns", "1@20ns", "1@20ns", "3@20ns", "0@30ns"}; !slices.Equal(hb.got, want) {
			t.Errorf("got %v, want %v", hb.got, want)
		}
		if len(ha.refused) != 0 {
			t.Errorf("a lost message was reported as a refusal: %v", ha.refused)
		}
	})
}

// The hint takes one round trip and does not cross a partition.
func TestNetworkReportsMissingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := ""
		n := New(func(from, _ string) []time.Time {
			if from == cut {
				return nil
			}
			return []time.Time{time.Now().Add(10 * time.Millisecond)}
		})
		a, ha := join(t, n, "a")
		a.Send(request("a", "b", 1))
		a.Send(grant("a", "b", 2))
		for _, cut = range []string{"a", "b"} {
			a.Send(request("a", "b", 3))
		}
		synctest.Sleep(time.Second)
		if want := []string{"b@20ms"}; !slices.Equal(ha.refused, want) {
			t.Errorf("got %v, want %v", ha.refused, want)
		}
	})
}

// A name can be on the network only once. A node that rejoins receives only new messages.
func TestNetworkNamesAreExclusive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(after(time.Second))
		a, _ := join(t, n, "a")
		b, hb := join(t, n, "b")
		refused := n.Join("b")
		if err := refused.Start(&timed{}); !errors.Is(err, ErrNameTaken) {
			t.Errorf("a second b: %v, want ErrNameTaken", err)
		}
		closeNow(t, refused) // This must not remove the first b.
		a.Send(request("a", "b", 0))
		time.Sleep(2 * time.Second)
		a.Send(request("a", "b", 1))
		b.Send(request("b", "a", 2)) // This message outlives its sender.
		closeNow(t, b)
		_, second := join(t, n, "b")
		a.Send(request("a", "b", 3))
		synctest.Sleep(2 * time.Second)
		if !slices.Equal(hb.got, []string{"0@1s"}) || !slices.Equal(second.got, []string{"3@1s"}) {
			t.Errorf("the first b got %v, the second %v, want number 0 and number 3", hb.got, second.got)
		}
		if s := a.Stats(); s.FramesIn != 1 {
			t.Errorf("a got %d messages, want the one that b sent before it closed", s.FramesIn)
		}
	})
}

func closeNow(t *testing.T, tr transport.Transport) {
	t.Helper()
	if err := tr.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// request returns a Request that carries the number n.
func request(from, to string, n int) node.Message {
	process := node.Incarnation{Start: 1, Random: 1}
	return node.Message{
		Type: node.MsgRequest, From: from, To: to, FromIncarnation: process, ToIncarnation: process,
		Lock: "x", ID: node.RequestID{Incarnation: process, Counter: uint64(n)},
	}
}

func grant(from, to string, n int) node.Message {
	m := request(from, to, n)
	m.Type = node.MsgGrant
	return m
}
