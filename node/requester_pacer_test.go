package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// holdAtAll returns a client that holds the given number of locks with grants from all members.
func holdAtAll(t *testing.T, locks int) *solo {
	t.Helper()
	s, _ := holdMany(t, 0, nil)
	for call := CallID(1); call <= CallID(locks); call++ {
		holdOneMore(s, call)
		lock := unrotated(call, 3)
		s.answer("c", Message{Type: MsgGrant, Lock: lock, ID: s.n.requester.table.locals[lock].req.id, Number: uint64(call)})
	}
	return s
}

func TestR56_HeldLocksAreReexaminedInBatches(t *testing.T) {
	s := holdAtAll(t, 2*batchSize+10)
	s.waitWith(oneT/16, "a", "b", "c")
	s.n.Hint(s.now, Hint{Kind: HintRefused, Peer: "c"})
	for _, want := range []int{batchSize + 10, 10, 0} {
		if got := s.n.requester.table.pacer.unvisited; got != want {
			t.Fatalf("%d locks are postponed, want %d", got, want)
		}
		s.now = s.now.Add(oneT / 512)
		s.n.Tick(s.now)
	}
}

func TestR56_RenewalWakesUnnotifiedCallersInBatches(t *testing.T) {
	s := newClient(t, 3, nil)
	old := s.now
	s.now = s.now.Add(oneT * 6 / 10)
	for call := CallID(1); call <= batchSize+10; call++ {
		lock := unrotated(call, 3)
		s.n.Lock(s.now, call, lock, CallOptions{LongHold: true})
		for _, name := range letters(3) {
			s.answer(name, Message{Type: MsgGrant, Lock: lock, ID: s.n.requester.table.locals[lock].req.id, Number: uint64(call), Echo: old})
		}
	}
	s.wait(oneT / 64)
	if s.ack("a"); len(s.n.requester.table.pacer.backlog) != 10 {
		t.Errorf("%d locks are postponed, want 10", len(s.n.requester.table.pacer.backlog))
	}
}

func TestR56_PostponedLocksAreLostExactlyAtTheirDeadline(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const locks = 4 * batchSize
	s := holdAtAll(t, locks)
	deadline, _ := s.n.Deadline(s.now, locks)
	s.now = deadline - 1
	s.n.Tick(s.now)
	s.n.env.reexamine = true
	s.n.Tick(s.now)
	if s.n.requester.table.pacer.unvisited == 0 {
		t.Fatal("no lock is postponed")
	}
	for _, r := range s.n.requester.table.requests { // A request whose timer has fired has no timer while it is postponed.
		s.n.env.timers.stop(r)
	}
	if got := s.n.NextTick(); got != deadline {
		t.Fatalf("the node wakes at %d, want the deadline %d", got, deadline)
	}
	s.n.Tick(deadline)
	if got := s.n.env.stats.Lost; got != locks {
		t.Errorf("%d locks are lost at the deadline, want %d", got, locks)
	}
	if got := len(to(s.take(), "a", MsgRelease)); got > batchSize {
		t.Errorf("%d Releases are sent to one member at once, want at most %d", got, batchSize)
	}
	s.wait(oneT / 64)
	if len(s.n.requester.table.requests) > 0 {
		t.Errorf("%d lost locks are not released", len(s.n.requester.table.requests))
	}
}
