package dmutex_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/treequorum/dmutex/dmutex"
)

// Each candidate calls Lead with its address as the label. Followers watch the lock, usually on
// other nodes.
func ExampleMutex_Watch() {
	ctx := context.Background()
	n, stop := startStandalone()
	defer stop()

	lead := func(ctx context.Context, _ *dmutex.Lease) error { <-ctx.Done(); return nil } // Lead until ctx ends.
	go n.Mutex("leader", dmutex.WithLabel("10.0.0.1:8080")).Lead(ctx, lead)

	for holders, err := range n.Mutex("leader").Watch(ctx) {
		if err == nil && len(holders) > 0 { // Otherwise no leader is known.
			fmt.Println("the leader is at", holders[0].Label)
			break // A real follower continues, to learn of the next leader.
		}
	}
	// Output: the leader is at 10.0.0.1:8080
}

// At most 3 of 10 workers run at a time, on whichever nodes they are.
func ExampleWithLimit() {
	ctx := context.Background()
	n, stop := startStandalone()
	defer stop()
	var workers sync.WaitGroup
	for range 10 {
		workers.Go(func() {
			if lease, err := n.Mutex("db", dmutex.WithLimit(3)).Lock(ctx); err == nil {
				defer lease.Unlock()
				fmt.Print(lease.Slot() <= 3, " ") // Work until lease.Context() ends.
			}
		})
	}
	workers.Wait()
	// Output: true true true true true true true true true true
}

// A transfer needs the locks of both accounts. A transfer in the opposite direction at the same
// time causes no deadlock.
func ExampleLockAll() {
	ctx := context.Background()
	n, stop := startStandalone()
	defer stop()

	held, err := dmutex.LockAll(ctx, n.Mutex("account/bob"), n.Mutex("account/alice"))
	if err != nil {
		panic(err) // Neither lock is held.
	}
	defer held.Unlock()
	if held.Context().Err() == nil { // The context ends if either lock is lost.
		fmt.Println("transfer from", held[0].Name(), "to", held[1].Name())
	}
	// Output: transfer from account/bob to account/alice
}

// Readers hold a lock together. A writer needs no option, and excludes all readers.
func ExampleWithShared() {
	ctx := context.Background()
	n, stop := startStandalone()
	defer stop()
	work := func(context.Context, *dmutex.Lease) error { return nil }

	reader, err := n.Mutex("config", dmutex.WithShared()).Lock(ctx)
	if err != nil {
		panic(err)
	}
	fmt.Println("another reader:", n.Mutex("config", dmutex.WithShared()).TryDo(ctx, work) == nil)
	fmt.Println("a writer:", n.Mutex("config").TryDo(ctx, work) == nil)
	fmt.Println("a writer after Unlock:", reader.Unlock() == nil && n.Mutex("config").Do(ctx, work) == nil)
	// Output:
	// another reader: true
	// a writer: false
	// a writer after Unlock: true
}
