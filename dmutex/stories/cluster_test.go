package stories

import (
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	oneWay  = 10 * time.Millisecond // the delay of a message in a new cluster
	testTTL = 3 * time.Second       // the lease TTL of most tests
)

// newCluster returns a cluster in memory in which no node runs yet. The default lease TTL is
// testTTL. Inside a synctest bubble time is virtual, so the time bounds in the tests hold exactly.
func newCluster(t *testing.T, opts lab.Options) *lab.Cluster {
	t.Helper()
	if opts.Config == nil {
		opts.Config = withLeaseTTL(testTTL)
	}
	cl := lab.NewStopped(t, opts)
	cl.Network().SetAll(testbed.Link{Delay: oneWay})
	// The timers of a node keep synctest from noticing a deadlock. Only slow tests take this long.
	if !testsize.Full && !testsize.Race {
		limit := time.AfterFunc(1000*opts.Config("").LeaseTTL, func() { panic(t.Name() + " hangs") })
		t.Cleanup(func() { limit.Stop() })
	}
	return cl
}

// startCluster is like newCluster, but starts the members and waits out their startup wait.
func startCluster(t *testing.T, opts lab.Options) *lab.Cluster {
	t.Helper()
	cl := newCluster(t, opts)
	startMembers(t, cl, nil)
	return cl
}

// withLeaseTTL returns a value for lab.Options.Config.
func withLeaseTTL(ttl time.Duration) func(string) dmutex.Config {
	return func(string) dmutex.Config { return dmutex.Config{LeaseTTL: ttl} }
}

// startNode starts one node. A member with a state directory calls Init. If change is not nil, it
// may alter the node's configuration.
func startNode(t *testing.T, cl *lab.Cluster, name string, change func(*dmutex.Config)) *dmutex.Node {
	t.Helper()
	var isFounder bool
	n, err := cl.StartNode(name, func(c *dmutex.Config) {
		isFounder = c.StateDir != ""
		if change != nil {
			change(c)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if isFounder {
		go func() { _ = n.Init(t.Context()) }() // Init returns when the node knows a cluster or stops.
	}
	return n
}

// startMembers starts all members, and waits until their startup wait is over.
func startMembers(t *testing.T, cl *lab.Cluster, change func(*dmutex.Config)) {
	t.Helper()
	var ttl time.Duration
	for _, name := range cl.Members() {
		ttl = leaseTTL(startNode(t, cl, name, change))
	}
	time.Sleep(ttl * 4 / 3) // The startup wait is 1.1 lease TTLs.
}

// startClient starts a client with the members' lease TTL, and lets it measure its round trips.
func startClient(t *testing.T, cl *lab.Cluster, name string) *dmutex.Node {
	t.Helper()
	ttl := leaseTTL(member(cl, 1))
	n := startNode(t, cl, name, func(c *dmutex.Config) { c.LeaseTTL = ttl })
	time.Sleep(ttl / 3)
	return n
}

// newClient starts a client that has not heard from a member yet.
func newClient(t *testing.T, cl *lab.Cluster, name string) *dmutex.Node {
	t.Helper()
	return startNode(t, cl, name, func(c *dmutex.Config) { c.LeaseTTL = 0 })
}

// startLogged starts a node and returns its log.
func startLogged(t *testing.T, cl *lab.Cluster, name string) *testutil.Log {
	t.Helper()
	out := new(testutil.Log)
	log := logrus.New()
	log.SetOutput(out)
	startNode(t, cl, name, func(c *dmutex.Config) { c.Logger = log })
	return out
}

// member returns a member by its number, which starts at 1.
func member(cl *lab.Cluster, number int) *dmutex.Node { return cl.Node(cl.Members()[number-1]) }

func leaseTTL(n *dmutex.Node) time.Duration { return proxy.Of(n).LeaseTTL() }
