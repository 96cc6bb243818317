package transport

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/node"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestContract(t *testing.T) {
	runContract(t, "tcp", func() fabric { return newTCPFabric() })
	runContract(t, "tls", func() fabric { return newTLSFabric() })
}

// RunContractInMemory is exported for the test of package memnet, which imports this package. The
// function newNetwork returns the method Join of an empty network.
func RunContractInMemory(t *testing.T, newNetwork func() func(name string) Transport) {
	runContract(t, "memory", func() fabric { return &memoryFabric{join: newNetwork(), live: map[string]Transport{}} })
}

// runContract runs the tests that every implementation of Transport must pass.
func runContract(t *testing.T, kind string, makeFabric func() fabric) {
	tests := map[string]func(*testing.T, fabric){
		"Delivery":        testDelivery,
		"Order":           testOrder,
		"DropOldest":      testDropOldest,
		"Reconnect":       testReconnect,
		"RefusedHint":     testRefusedHint,
		"Client":          testClient,
		"NoRoute":         testNoRoute,
		"InvalidMessage":  testInvalidMessage,
		"StartAndClose":   testStartAndClose,
		"ConcurrentSends": testConcurrentSends,
	}
	for name, test := range tests {
		t.Run(kind+"/"+name, func(t *testing.T) {
			// Cleanups run in reverse order, so this check runs after everything is closed.
			t.Cleanup(func() { goleak.VerifyNone(t) })
			test(t, makeFabric())
		})
	}
}

// Every message type arrives unchanged, in both directions.
func testDelivery(t *testing.T, f fabric) {
	ha, hb := newRecorder(), newRecorder()
	a, b := f.start(t, "a", roleMember, ha), f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 1)) // Replies need the connection that this opens.
	hb.waitCount(t, 1)
	var toB, toA []node.Message
	for _, typ := range allTypes() {
		m := sample(typ)
		if typ.FromMember() {
			m.From, m.To = "b", "a"
			toA = append(toA, m)
			b.Send(m)
			continue
		}
		m.From, m.To = "a", "b"
		toB = append(toB, m)
		a.Send(m)
	}
	for i, m := range hb.waitCount(t, len(toB)+1)[1:] {
		if !reflect.DeepEqual(m, toB[i]) {
			t.Errorf("b got %+v, want %+v", m, toB[i])
		}
	}
	for i, m := range ha.waitCount(t, len(toA)) {
		if !reflect.DeepEqual(m, toA[i]) {
			t.Errorf("a got %+v, want %+v", m, toA[i])
		}
	}
	// The writer counts after the write, so the message can arrive first.
	eventually(t, fmt.Sprintf("a to count %d frames out", len(toB)+1), func() bool {
		s := a.Stats()
		return s.FramesOut == uint64(len(toB)+1) && s.BytesOut > 0
	})
}

// A connection preserves the order of messages in both directions.
func testOrder(t *testing.T, f fabric) {
	const n = 900
	ha, hb := newRecorder(), newRecorder()
	a, b := f.start(t, "a", roleMember, ha), f.start(t, "b", roleMember, hb)
	for i := range n {
		a.Send(request("a", "b", i))
	}
	for i, m := range hb.waitCount(t, n) {
		if int(m.ID.Counter) != i {
			t.Fatalf("message %d is number %d", i, m.ID.Counter)
		}
	}
	for i := range n {
		b.Send(grant("b", "a", i))
	}
	for i, m := range ha.waitCount(t, n) {
		if int(m.Number) != i {
			t.Fatalf("answer %d is number %d", i, m.Number)
		}
	}
}

// A blocked receiver never blocks the sender. The oldest messages are dropped, and the newest
// arrive once the receiver continues.
func testDropOldest(t *testing.T, f fabric) {
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", roleMember, ha)
	f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 0))
	hb.waitCount(t, 1)
	release := hb.blockDeliver(t)
	sent := 0
	for a.Stats().DroppedFull < 3000 { // That is about three full queues, so more than a burst.
		if sent++; sent > 1_000_000 {
			t.Fatalf("nothing was dropped after a million messages: %+v", a.Stats())
		}
		m := request("a", "b", sent)
		m.Label = strings.Repeat("x", MaxLabel)
		a.Send(m)
	}
	release()
	hb.wait(t, fmt.Sprintf("message %d, the last", sent), func(r *recorder) bool {
		return len(r.messages) > 0 && int(r.messages[len(r.messages)-1].ID.Counter) == sent
	})
	last := -1
	for _, m := range hb.copy().messages {
		if int(m.ID.Counter) <= last {
			t.Fatalf("%d came after %d", m.ID.Counter, last)
		}
		last = int(m.ID.Counter)
	}
}

// A peer that restarts at another address is reached again.
func testReconnect(t *testing.T, f fabric) {
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", roleMember, ha)
	f.start(t, "b", roleMember, hb)
	a.Send(request("a", "b", 0))
	hb.waitCount(t, 1)
	for round := range 3 {
		f.stop(t, "b")
		hb := newRecorder()
		f.start(t, "b", roleMember, hb)
		// Messages on the old connection are lost, so retransmit as the protocol does.
		eventually(t, fmt.Sprintf("a message to b, restarted %d times", round+1), func() bool {
			a.Send(request("a", "b", round))
			hb.mu.Lock()
			defer hb.mu.Unlock()
			return len(hb.messages) > 0
		})
	}
}

// A peer that is down is reported by name to the node that dials it.
func testRefusedHint(t *testing.T, f fabric) {
	ha := newRecorder()
	a := f.start(t, "a", roleMember, ha)
	f.start(t, "b", roleMember, newRecorder())
	f.stop(t, "b") // Its address is known, but nothing listens there.
	a.Send(request("a", "b", 1))
	ha.wait(t, "a hint that b is down", func(r *recorder) bool { return r.refused["b"] > 0 })
	if got := ha.copy(); len(got.messages) != 0 || got.refused["a"] != 0 {
		t.Errorf("got %d messages and hints %v, want hints about b only", len(got.messages), got.refused)
	}
}

// Replies reach a client, although it accepts no connections.
func testClient(t *testing.T, f fabric) {
	hc, hm := newRecorder(), newRecorder()
	c := f.start(t, "client", roleClient, hc)
	m := f.start(t, "m", roleMember, hm)
	c.Send(request("client", "m", 1))
	hm.waitCount(t, 1)
	m.Send(grant("m", "client", 1))
	if got := hc.waitCount(t, 1)[0]; got != grant("m", "client", 1) {
		t.Errorf("the client got %+v", got)
	}
}

// A message without a route is dropped and counted.
func testNoRoute(t *testing.T, f fabric) {
	h := newRecorder()
	a := f.start(t, "a", roleMember, h)
	f.start(t, "b", roleMember, newRecorder())
	lost := []node.Message{
		request("a", "nobody", 1), // no address
		grant("a", "gone", 1),     // no connection for the reply
		request("a", "a", 1),      // addressed to the sender
		request("x", "b", 1),      // wrong sender
	}
	for _, m := range lost {
		a.Send(m)
	}
	if s := a.Stats(); s.DroppedNoRoute != uint64(len(lost)) || s.FramesOut != 0 {
		t.Errorf("counted %+v, want %d dropped and none sent", s, len(lost))
	}
}

// The sender drops a message that exceeds the limits of the wire format. Later messages still
// arrive.
func testInvalidMessage(t *testing.T, f fabric) {
	hb := newRecorder()
	a := f.start(t, "a", roleMember, newRecorder())
	f.start(t, "b", roleMember, hb)
	bad := request("a", "b", 1)
	bad.Lock = "two\nlines"
	a.Send(bad)
	a.Send(request("a", "b", 2))
	if got := hb.waitCount(t, 1); len(got) != 1 || got[0].ID.Counter != 2 {
		t.Errorf("got %+v, want the second message only", got)
	}
	if s := a.Stats(); s.EncodeErrors != 1 {
		t.Errorf("counted %d encode errors, want 1", s.EncodeErrors)
	}
}

// Start succeeds only once, Close may be repeated, and nothing is sent or delivered after Close.
func testStartAndClose(t *testing.T, f fabric) {
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", roleMember, ha)
	b := f.start(t, "b", roleMember, hb)
	if err := a.Start(ha); err == nil {
		t.Error("a second Start succeeded")
	}
	b.Send(request("b", "a", 1))
	ha.waitCount(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Close(ctx); err != nil && ctx.Err() == nil {
		t.Errorf("Close: %v", err)
	}
	closeNow(t, a)
	if err := a.Start(ha); err == nil {
		t.Error("Start after Close succeeded")
	}
	before := len(ha.copy().messages)
	a.Send(request("a", "b", 1))
	b.Send(request("b", "a", 2))
	b.Send(request("b", "a", 3))
	closeNow(t, b)
	if toA, toB := ha.copy().messages, hb.copy().messages; len(toB) != 0 || len(toA) != before {
		t.Errorf("after Close a got %d and b %d messages more", len(toA)-before, len(toB))
	}
}

// Send is safe for concurrent use.
func testConcurrentSends(t *testing.T, f fabric) {
	const senders, each = 8, 50
	ha, hb := newRecorder(), newRecorder()
	a := f.start(t, "a", roleMember, ha)
	f.start(t, "b", roleMember, hb)
	var wg sync.WaitGroup
	for s := range senders {
		wg.Go(func() {
			for i := range each {
				a.Send(request("a", "b", s*each+i))
			}
		})
	}
	wg.Wait()
	seen := make(map[uint64]bool)
	for _, m := range hb.waitCount(t, senders*each) {
		seen[m.ID.Counter] = true
	}
	if len(seen) != senders*each {
		t.Errorf("%d different messages arrived, want %d", len(seen), senders*each)
	}
}
