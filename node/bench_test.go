package node

import (
	"fmt"
	"testing"
)

// loopback connects nodes whose startup wait is over, and delivers messages without delay.
type loopback struct {
	nodes map[string]*Core
	now   Instant
	queue []Message
	sent  int
}

func newLoopback(b *testing.B, n int) *loopback {
	b.Helper()
	l := &loopback{nodes: map[string]*Core{}, now: 1_000_000}
	for _, name := range letters(n) {
		node, err := New(testConfig(name, letters(n)), l.now, int64(l.now))
		if err != nil {
			b.Fatal(err)
		}
		l.nodes[name] = node
	}
	for range 64 { // Wait out the startup wait.
		l.now = l.now.Add(testTTL / 32)
		for _, name := range letters(n) {
			l.nodes[name].Tick(l.now)
			l.settle(l.nodes[name])
		}
	}
	return l
}

// settle delivers a node's messages and all messages that they cause. It drops events.
func (l *loopback) settle(n *Core) {
	l.queue = append(l.queue[:0], n.TakeOutput().Messages...)
	for i := 0; i < len(l.queue); i++ {
		to := l.nodes[l.queue[i].To]
		to.Step(l.now, l.queue[i])
		l.queue = append(l.queue, to.TakeOutput().Messages...)
	}
	l.sent += len(l.queue)
}

// BenchmarkLockUnlock measures one uncontended Lock and Unlock by a member. It includes the work of
// all participating cores, but no network.
func BenchmarkLockUnlock(b *testing.B) {
	for _, size := range []int{3, 7, 15} {
		b.Run(fmt.Sprint("n=", size), func(b *testing.B) {
			l := newLoopback(b, size)
			n := l.nodes["a"]
			b.ReportAllocs()
			l.sent = 0
			call := CallID(0)
			for b.Loop() {
				call++
				clear(n.requester.cache.streaks) // Prevent the lock from being cached.
				n.Lock(l.now, call, lockL, CallOptions{})
				l.settle(n)
				if !n.Unlock(l.now, call) {
					b.Fatal("the lock was not held")
				}
				l.settle(n)
			}
			b.ReportMetric(float64(l.sent)/float64(b.N), "messages/op")
		})
	}
}

// BenchmarkKeepAlive measures how long a member takes to handle one KeepAlive.
func BenchmarkKeepAlive(b *testing.B) {
	l := newLoopback(b, 3)
	member := l.nodes["b"]
	m := Message{
		Type: MsgKeepAlive, From: "x", To: "b", FromIncarnation: Incarnation{Start: 2}, ToIncarnation: member.env.inc,
		Fingerprint: member.env.fingerprint, TTL: member.env.timing.ttl, Cluster: member.env.latest().Cluster, Version: 1, Timestamp: 1, Sent: 1,
	}
	b.ReportAllocs()
	for b.Loop() {
		member.Step(l.now, m)
		member.TakeOutput()
	}
}
