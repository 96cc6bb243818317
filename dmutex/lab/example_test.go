//go:build slow

// These examples hold short leases in real time, so a plain "go test" must not run them.

package lab_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// updater is the code under test. It works for as long as it holds a lock.
func updater(n *dmutex.Node, working chan<- string) error {
	return n.Mutex("dns/example.com").Do(context.Background(), func(ctx context.Context, _ *dmutex.Lease) error {
		working <- n.Name()
		<-ctx.Done() // Real code would work here, and check ctx.
		return nil
	})
}

// fast selects a short lease TTL, so that a partitioned node loses its lock quickly.
func fast(string) dmutex.Config {
	return dmutex.Config{LeaseTTL: proxy.MinLeaseTTL}
}

// The code under test stops working when it loses the lock, before another node acquires it. In
// this example the holder's node is partitioned from the others.
func Example() {
	c, err := lab.StartMemory(context.Background(), lab.Options{Config: fast})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	working, stopped := make(chan string), make(chan error)
	go func() { stopped <- updater(c.Node("n01"), working) }()
	fmt.Println("works:", <-working)

	c.Links().Isolate("n01")
	fmt.Println("lost:", errors.Is(<-stopped, dmutex.ErrLost))

	go func() { stopped <- updater(c.Node("n02"), working) }()
	fmt.Println("works:", <-working)

	c.Kill("n02") // The node stops as if by kill -9.
	<-stopped
	// Output:
	// works: n01
	// lost: true
	// works: n02
}

// A lock remains available after the root of its quorum tree has been killed.
func ExampleCluster_Kill() {
	ctx := context.Background()
	c, err := lab.StartMemory(ctx, lab.Options{Nodes: 7})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	cluster, _ := proxy.Of(c.Node("n01")).Inspect(context.Background(), "report", "")
	root := cluster.Tree[0].Name
	c.Kill(root)
	for _, name := range c.Names() {
		if name == root {
			continue
		}
		err := c.Node(name).Mutex("report").Do(ctx, func(context.Context, *dmutex.Lease) error { return nil })
		if err != nil {
			fmt.Println(name, err)
		}
	}
	fmt.Println("all other nodes acquired the lock")
	// Output:
	// all other nodes acquired the lock
}

// Links can connect nodes that run in any process on this machine. Each member listens on its own
// address, and reaches each other member through a relay.
func ExampleLinks() {
	l, err := lab.NewLinks(lab.LinksConfig{Members: []string{"a", "b", "c"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Close()
	for _, p := range l.Peers("a") {
		fmt.Println(p.Name, p.Addr == l.Addr("a", "b"), p.Addr == l.Addr("a", "c"))
	}
	l.Set("a", "b", lab.Link{Delay: 20 * time.Millisecond, Jitter: 5 * time.Millisecond})
	l.Set("b", "a", lab.Link{Cut: true}) // This partitions only one direction.
	fmt.Println(l.Link("a", "b").Delay, l.Link("b", "a").Cut)
	// Output:
	// a false false
	// b true false
	// c false true
	// 20ms true
}
