package dmutex

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"
)

// lockMessages sums the lock messages of all nodes, KeepAlives left out.
func lockMessages(nodes []*Node) uint64 {
	var sum uint64
	for _, n := range nodes {
		sum += n.Status().Counters.LockMessages
	}
	return sum
}

// startSteady starts a cluster and waits until all members vote for the tree again:
// while they were quarantined, those that wanted a lock asked for the majority.
func startSteady(b *testing.B, members int) []*Node {
	b.Helper()
	return startSteadyWith(b, members, func(*Config) {})
}

// startSteadyWith is startSteady with each configuration changed.
func startSteadyWith(b *testing.B, members int, change func(*Config)) []*Node {
	b.Helper()
	nodes := startTCPWith(b, members, change)
	steady := func() bool {
		for _, n := range nodes {
			for _, m := range n.Status().Members {
				if m.Vote != "tree" {
					return false
				}
			}
		}
		return true
	}
	for deadline := time.Now().Add(20 * time.Second); !steady(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.Fatal("members do not vote for the tree 20 s after the start")
		}
	}
	return nodes
}

func lockUnlock(b testing.TB, m *Mutex) {
	ctx := context.Background()
	lease, err := m.Lock(ctx)
	if err != nil {
		b.Fatal(err)
	}
	if err := lease.Unlock(); err != nil {
		b.Fatal(err)
	}
}

// freeName is a new name each time: the same lock again and again would be kept.
func freeName(i int) string { return "bench-" + strconv.Itoa(i) }

// BenchmarkKept locks and unlocks a lock that stays with its node.
func BenchmarkKept(b *testing.B) {
	nodes := startSteady(b, 3)
	defer closeAll(b, nodes)
	m, before := nodes[0].Mutex("bench"), lockMessages(nodes)
	b.ReportAllocs()
	for b.Loop() {
		lockUnlock(b, m)
	}
	b.ReportMetric(float64(lockMessages(nodes)-before)/float64(b.N), "msgs/op")
}

// BenchmarkLockUnlock locks and unlocks a free lock over real TCP on loopback.
// msgs/op counts the messages between nodes: 3k, k being the members of a quorum
// besides oneself, and what repeats and repairs add. n=1 is the same without a
// network, to compare with.
func BenchmarkLockUnlock(b *testing.B) {
	for _, members := range []int{1, 3, 7, 15} {
		b.Run(fmt.Sprintf("n=%d", members), func(b *testing.B) {
			nodes := startSteady(b, members)
			defer closeAll(b, nodes)
			before := lockMessages(nodes)
			b.ReportAllocs()
			b.ResetTimer()
			for i := range b.N {
				lockUnlock(b, nodes[0].Mutex(freeName(i)))
			}
			b.StopTimer()
			b.ReportMetric(float64(lockMessages(nodes)-before)/float64(b.N), "msgs/op")
		})
	}
}

// BenchmarkLockUnlockParallel has 64 goroutines take free locks from 7 members at a
// time: no contention for a lock, all of it for the connections.
func BenchmarkLockUnlockParallel(b *testing.B) {
	nodes := startSteady(b, 7)
	defer closeAll(b, nodes)
	before := lockMessages(nodes)
	var next atomic.Int32
	b.SetParallelism(32) // times GOMAXPROCS, 64 on 2 cores
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			i := int(next.Add(1))
			lockUnlock(b, nodes[i%len(nodes)].Mutex(freeName(i)))
		}
	})
	b.StopTimer()
	b.ReportMetric(float64(lockMessages(nodes)-before)/float64(b.N), "msgs/op")
}

// BenchmarkTLS locks and unlocks by turns in a cluster with TLS and in one without, so
// that what else the machine does meets both alike. plain-ns and tls-ns are the medians of
// the times of one lock and unlock, tls/plain is their ratio.
func BenchmarkTLS(b *testing.B) {
	for _, members := range []int{3, 7} {
		b.Run(fmt.Sprintf("n=%d", members), func(b *testing.B) {
			ca := newTestCA(b)
			plain := startSteady(b, members)
			defer closeAll(b, plain)
			secured := startSteadyWith(b, members, func(c *Config) { secure(b, ca, c) })
			defer closeAll(b, secured)
			var took [2][]time.Duration
			b.ResetTimer()
			for round := range b.N {
				for i, nodes := range [][]*Node{plain, secured} {
					began := time.Now()
					lockUnlock(b, nodes[0].Mutex(freeName(round)))
					took[i] = append(took[i], time.Since(began))
				}
			}
			b.StopTimer()
			var median [2]float64
			for i, times := range took {
				slices.Sort(times)
				median[i] = float64(times[len(times)/2])
			}
			b.ReportMetric(median[0], "plain-ns")
			b.ReportMetric(median[1], "tls-ns")
			b.ReportMetric(median[1]/median[0], "tls/plain")
		})
	}
}

// BenchmarkLockUnlockTLS is BenchmarkLockUnlock with TLS, for its allocations.
func BenchmarkLockUnlockTLS(b *testing.B) {
	ca := newTestCA(b)
	nodes := startSteadyWith(b, 7, func(c *Config) { secure(b, ca, c) })
	defer closeAll(b, nodes)
	b.ReportAllocs()
	b.ResetTimer()
	for i := range b.N {
		lockUnlock(b, nodes[0].Mutex(freeName(i)))
	}
}
