package dmutextest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// agent is the code under test: it works for as long as it holds a lock.
func agent(n *dmutex.Node, working chan<- string) error {
	return n.Do(context.Background(), "dns/example.com", func(ctx context.Context) error {
		working <- n.Name()
		<-ctx.Done() // a real one works, and looks at ctx
		return nil
	})
}

// fast is a short lease TTL, so that a lock is lost soon.
func fast(string) dmutex.Config {
	cfg := dmutex.DefaultLocalConfig()
	cfg.LeaseTTL = dmutex.MinLeaseTTL
	return cfg
}

// An agent stops its work when the lock is lost, before another one begins. Here the
// node that holds is cut off from the others.
func Example() {
	c, err := dmutextest.StartMemory(context.Background(), dmutextest.Options{Config: fast})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	working, stopped := make(chan string), make(chan error)
	go func() { stopped <- agent(c.Node("n01"), working) }()
	fmt.Println("works:", <-working)

	c.Links().Isolate("n01")
	fmt.Println("lost:", errors.Is(<-stopped, dmutex.ErrLost))

	go func() { stopped <- agent(c.Node("n02"), working) }()
	fmt.Println("works:", <-working)

	c.Kill("n02") // as kill -9 does
	<-stopped
	// Output:
	// works: n01
	// lost: true
	// works: n02
}

// A lock can be had after the root of its tree was killed, and nothing is lost.
func ExampleCluster_Kill() {
	ctx := context.Background()
	c, err := dmutextest.StartMemory(ctx, dmutextest.Options{Nodes: 7})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	cluster, _ := c.Node("n01").Inspect(context.Background(), "report")
	root := cluster.Tree[0].Name
	c.Kill(root)
	for _, name := range c.Names() {
		if name == root {
			continue
		}
		err := c.Node(name).Do(ctx, "report", func(context.Context) error { return nil })
		if err != nil {
			fmt.Println(name, err)
		}
	}
	fmt.Println("all others had it")
	// Output:
	// all others had it
}

// Relays alone, between nodes that run anywhere on this machine. A member listens at
// an address of its own, and reaches each other member at one of the relays.
func ExampleLinks() {
	l, err := dmutextest.NewLinks(dmutextest.LinksConfig{Members: []string{"a", "b", "c"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer l.Close()
	for _, p := range l.Peers("a") {
		fmt.Println(p.Name, p.Addr == l.Addr("a", "b"), p.Addr == l.Addr("a", "c"))
	}
	l.Set("a", "b", dmutextest.Link{Delay: 20 * time.Millisecond, Jitter: 5 * time.Millisecond})
	l.Set("b", "a", dmutextest.Link{Cut: true}) // one way only
	fmt.Println(l.Link("a", "b").Delay, l.Link("b", "a").Cut)
	// Output:
	// a false false
	// b true false
	// c false true
	// 20ms true
}

// Inside of a bubble of testing/synctest an hour of a cut takes no time. NewMemory
// replaced by New, and without the bubble, this is a test over real sockets.
func ExampleNewMemory() {
	TestAgent := func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 3})
			lease, err := c.Node("n01").Mutex("report").Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c.Links().Isolate("n01")
			time.Sleep(time.Hour)
			if lease.Context().Err() == nil {
				t.Error("the lease outlives an hour without a quorum")
			}
		})
	}
	_ = TestAgent
}
