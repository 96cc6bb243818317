package dmutex

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	oneWay  = 10 * time.Millisecond // the default delay of a message in memory
	testTTL = 3 * time.Second       // the lease TTL of most tests
)

// options describes a cluster. The zero value selects a network in memory, and no members.
type options struct {
	members     int           // the number of members, which are named n01, n02 and so on
	leaseTTL    time.Duration // zero for testTTL
	seed        uint64        // the seed of the network, or zero for 1
	noStateDirs bool          // The members have a fixed list, need no Init, and issue no tokens.
	tcp         bool          // The nodes use a model of TCP, and the members are n0, n1 and so on.
	steps       string        // what runCluster does before the test; see cluster.do
}

// cluster is the harness of the tests in this package, which cannot import package lab. It runs on
// the same testbed, and adds the shortcuts that need this package's internals. Inside a synctest
// bubble its time is virtual, so the time bounds in the tests hold exactly.
//
// By default the members have state directories in memory, and call Init at each start. A test that
// changes the members names none in the options, and starts its nodes with [cluster.do].
type cluster struct {
	t           *testing.T
	net         *testbed.Network
	hosts       *testbed.Hosts[*Node]
	tap         *testbed.Wiretap
	peers       []Peer
	ttl         time.Duration            // the lease TTL of the nodes that start next
	noStateDirs bool                     // as in options
	disks       map[string]statedir.Disk // the state directories by name
	dir         string                   // the parent of new state directories, or empty for memory
	limit       *time.Timer              // ends the tests if this one hangs

	walls map[string]time.Duration // the error of the wall clock of each node that a step starts
	log   testutil.Log             // the log of the nodes that steps start

	machines *testbed.TCPNetwork // nil without the option tcp
	outside  *testbed.Process    // the process in which all TCP connections start
}

// newCluster returns a cluster in which no node runs yet. The caller must close it, unless it uses
// TCP.
func newCluster(t *testing.T, opts options) *cluster {
	cl := &cluster{
		t:           t,
		net:         testbed.NewNetwork(cmp.Or(opts.seed, 1)),
		tap:         testbed.NewWiretap(),
		ttl:         cmp.Or(opts.leaseTTL, testTTL),
		noStateDirs: opts.noStateDirs,
		disks:       make(map[string]statedir.Disk),
		walls:       make(map[string]time.Duration),
	}
	if opts.tcp {
		cl.addMachines(opts.members)
		return cl
	}
	cl.net.SetAll(testbed.Link{Delay: oneWay})
	cl.hosts = testbed.NewHosts[*Node](cl.net, 0)
	cl.limit = time.AfterFunc(math.MaxInt64, func() { panic(t.Name() + " hangs: 1000 lease TTLs have passed") })
	for i := range opts.members {
		name := fmt.Sprintf("n%02d", i+1)
		cl.peers = append(cl.peers, Peer{Name: name, Addr: name + ":1"})
	}
	return cl
}

// runCluster runs a test in virtual time, after the steps of the options.
func runCluster(t *testing.T, opts options, test func(*testing.T, *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, opts)
		defer cl.close()
		cl.do(opts.steps)
		test(t, cl)
	})
}

// disk returns the state directory of a member.
func (cl *cluster) disk(name string) statedir.Disk {
	switch {
	case cl.disks[name] != nil:
	case cl.dir != "":
		cl.disks[name] = statedir.NewOS(filepath.Join(cl.dir, name))
	default:
		cl.disks[name] = new(testbed.MemoryDisk)
	}
	return cl.disks[name]
}

func (cl *cluster) memory(name string) *testbed.MemoryDisk {
	return cl.disk(name).(*testbed.MemoryDisk)
}

// start starts one node. If change is not nil, it may alter the node's configuration.
func (cl *cluster) start(name string, change func(*Config)) *Node {
	cl.t.Helper()
	n, err := cl.tryStart(name, change)
	if err != nil {
		cl.t.Fatalf("start %s: %v", name, err)
	}
	return n
}

// tryStart is like start, for a node that may fail to start.
func (cl *cluster) tryStart(name string, change func(*Config)) (*Node, error) {
	return cl.hosts.Start(name, func(in hidden.Inputs) (*Node, error) {
		cfg := insecureConfig()
		cfg.Name, cfg.Peers, cfg.LeaseTTL = name, cl.peers, cl.ttl
		cfg.NoStateDir = cl.noStateDirs
		isFounder := !cl.noStateDirs && cfg.isListed()
		if isFounder {
			cfg.StateDir, in.Disk = testbed.MemoryPath, cl.disk(name)
		}
		launch := cl.launchInMemory
		if cl.machines != nil {
			launch = cl.launchOnMachine
			cl.useSockets(&cfg)
		} else {
			in.Transport, in.NewMutex = cl.tap.On(in.Transport), testbed.NewMutex
			*cfg.inputs() = in
		}
		if change != nil {
			change(&cfg)
		}
		n, err := launch(cfg)
		if isFounder && err == nil {
			initInBackground(cl.t, n)
		}
		return n, err
	})
}

func (cl *cluster) launchInMemory(cfg Config) (*Node, error) {
	// The timers of a node keep synctest from noticing a deadlock. Only slow tests take this long.
	if !fullSize && !testsize.Race {
		cl.limit.Reset(time.Duration(1000**volume) * cmp.Or(cfg.LeaseTTL, proxy.DefaultLeaseTTL))
	}
	return Start(cfg)
}

// startAll starts all members, and waits until their startup wait is over.
func (cl *cluster) startAll() *cluster { return cl.startEach(nil) }

func (cl *cluster) startEach(change func(*Config)) *cluster {
	cl.t.Helper()
	var ttl time.Duration
	for _, p := range cl.peers {
		ttl = cl.start(p.Name, change).cfg.LeaseTTL
	}
	if cl.machines != nil {
		time.Sleep(3 * ttl) // The members also dial each other, and have long round trips.
	} else {
		time.Sleep(ttl * 4 / 3) // The startup wait is 1.1 lease TTLs.
	}
	return cl
}

func (cl *cluster) close() {
	defer cl.limit.Stop()
	cl.hosts.Close()
}

// members returns the latest node of each member.
func (cl *cluster) members() (nodes []*Node) {
	for _, p := range cl.peers {
		nodes = append(nodes, cl.at(p.Name))
	}
	return nodes
}

// at returns the latest node of a name.
func (cl *cluster) at(name string) *Node { return cl.hosts.Node(name) }

// node returns a member by its number, which starts at 1.
func (cl *cluster) node(i int) *Node { return cl.hosts.Node(cl.peers[i-1].Name) }

// client starts a client with the settings of the members, and lets it measure its round trips.
func (cl *cluster) client(name string) *Node {
	cl.t.Helper()
	cfg := cl.node(1).cfg
	n := cl.start(name, func(c *Config) {
		c.Role, c.LeaseTTL = RoleClient, cfg.LeaseTTL
	})
	time.Sleep(cfg.LeaseTTL / 3)
	return n
}

// setDelays sets the delay in both directions between a node and some others.
func (cl *cluster) setDelays(name string, delay time.Duration, others ...string) {
	for _, other := range others {
		cl.net.Set(name, other, testbed.Link{Delay: delay})
		cl.net.Set(other, name, testbed.Link{Delay: delay})
	}
}

// newClient starts a client that has not heard from a member yet.
func (cl *cluster) newClient(name string) *Node {
	return cl.start(name, func(c *Config) { c.Role, c.LeaseTTL = RoleClient, 0 })
}

// restart crashes a node, and starts it again. Only its state directory survives.
func (cl *cluster) restart(name string) *Node {
	cl.t.Helper()
	cfg := cl.hosts.Node(name).cfg
	cl.hosts.Crash(name)
	return cl.start(name, func(c *Config) {
		c.Role, c.LeaseTTL = cfg.Role, cfg.LeaseTTL
	})
}

// restartOnFullDisk restarts a member with a full disk, and waits until its startup wait is over.
// The member then grants locks but accepts no fencing token, because it cannot reserve new ones.
func (cl *cluster) restartOnFullDisk(name string) {
	cl.t.Helper()
	cl.memory(name).SetFull(true)
	time.Sleep(2 * cl.restart(name).cfg.LeaseTTL)
}

// holdByOnePath makes client a hold the lock testutil.Unrotated("x") with the grants of only three of seven
// members.
func (cl *cluster) holdByOnePath() *Lease {
	cl.t.Helper()
	held := mustLock(cl.t, cl.client("a").Mutex(testutil.Unrotated("x")))
	if got := cl.tap.Granters("a", testutil.Unrotated("x")); len(got) != 3 || !slices.Contains(got, "n04") {
		cl.t.Fatalf("a holds by %v, want three members with the root", got)
	}
	return held
}

// sent returns the number of messages that all nodes have sent.
func (cl *cluster) sent() (sum uint64) {
	for _, n := range cl.hosts.Running() {
		s := traffic(n)
		sum += s.LockMessages + s.KeepAlives
	}
	return sum
}

// sinceDeadline returns the time since the last known deadline of a lease.
func (cl *cluster) sinceDeadline(l *Lease) time.Duration {
	return time.Duration(nodeOf(l.state.locker).now()) - newProxyLease(l).Deadline()
}

// expectNoState fails the test if any node still has a lock, a request, or anything else that
// belongs to a caller.
func (cl *cluster) expectNoState() {
	cl.t.Helper()
	for name, n := range cl.hosts.Running() {
		if s := statusOf(n); s.Locks != 0 || s.Requests != 0 {
			cl.t.Errorf("%s still has %d locks and %d requests, want 0", name, s.Locks, s.Requests)
		}
		n.step(func(l *loop) {
			sizes := []int{len(l.calls), len(l.leases), len(l.watches), len(l.scans), len(n.scans), len(n.rounds.actions), len(n.rounds.inspections)}
			if slices.Max(sizes) > 0 {
				cl.t.Errorf("%s still has %v calls, leases, watches, scans and slots of its limiters", name, sizes)
			}
		})
	}
}
