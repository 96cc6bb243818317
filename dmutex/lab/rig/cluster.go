package rig

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// The times of most tests.
const (
	OneWay  = 10 * time.Millisecond // the default delay of a message in memory
	TestTTL = 3 * time.Second       // the lease TTL of most tests
)

// Options describes a cluster. The zero value selects a network in memory, and no members.
type Options struct {
	Members     int           // the number of members, which are named n01, n02 and so on
	LeaseTTL    time.Duration // zero for TestTTL
	Seed        uint64        // the seed of the network, or zero for 1
	NoStateDirs bool          // The members have a fixed list, need no Init, and issue no tokens.
	TCP         bool          // The nodes use a model of TCP, and the members are n0, n1 and so on.
	Steps       string        // what Run does before the test; see Cluster.Do
}

// Cluster is a set of nodes on a testbed. Inside a synctest bubble its time is virtual, so the time
// bounds in the tests hold exactly.
//
// By default the members have state directories in memory, and call Init at each start. A test that
// changes the members names none in the options, and starts its nodes with [Cluster.Do].
type Cluster struct {
	T           *testing.T
	Net         *testbed.Network
	Hosts       *testbed.Hosts[*dmutex.Node]
	Tap         *testbed.Wiretap
	Peers       []dmutex.Peer
	TTL         time.Duration            // the lease TTL of the nodes that start next
	noStateDirs bool                     // as in Options
	Disks       map[string]statedir.Disk // the state directories by name
	configs     map[string]dmutex.Config // the latest configuration of each node
	Dir         string                   // the parent of new state directories, or empty for memory
	Limit       *time.Timer              // ends the tests if this one hangs

	Walls map[string]time.Duration // the error of the wall clock of each node that a step starts
	Log   testutil.Log             // the log of the nodes that steps start

	machines *testbed.TCPNetwork // nil without the option TCP
	outside  *testbed.Process    // the process in which all TCP connections start
}

// New returns a cluster in which no node runs yet. The caller must close it, unless it uses
// TCP.
func New(t *testing.T, opts Options) *Cluster {
	cl := &Cluster{
		T:           t,
		Net:         testbed.NewNetwork(cmp.Or(opts.Seed, 1)),
		Tap:         testbed.NewWiretap(),
		TTL:         cmp.Or(opts.LeaseTTL, TestTTL),
		noStateDirs: opts.NoStateDirs,
		Disks:       make(map[string]statedir.Disk),
		configs:     make(map[string]dmutex.Config),
		Walls:       make(map[string]time.Duration),
	}
	if opts.TCP {
		cl.addMachines(opts.Members)
		return cl
	}
	cl.Net.SetAll(testbed.Link{Delay: OneWay})
	cl.Hosts = testbed.NewHosts[*dmutex.Node](cl.Net, 0)
	cl.Limit = time.AfterFunc(math.MaxInt64, func() { panic(t.Name() + " hangs: 1000 lease TTLs have passed") })
	for i := range opts.Members {
		name := fmt.Sprintf("n%02d", i+1)
		cl.Peers = append(cl.Peers, dmutex.Peer{Name: name, Addr: name + ":1"})
	}
	return cl
}

// Run runs a test in virtual time, after the steps of the options.
func Run(t *testing.T, opts Options, test func(*testing.T, *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cl := New(t, opts)
		defer cl.Close()
		cl.Do(opts.Steps)
		test(t, cl)
	})
}

// Disk returns the state directory of a member.
func (cl *Cluster) Disk(name string) statedir.Disk {
	switch {
	case cl.Disks[name] != nil:
	case cl.Dir != "":
		cl.Disks[name] = statedir.NewOS(filepath.Join(cl.Dir, name))
	default:
		cl.Disks[name] = new(testbed.MemoryDisk)
	}
	return cl.Disks[name]
}

// Memory is like Disk, for a state directory in memory.
func (cl *Cluster) Memory(name string) *testbed.MemoryDisk {
	return cl.Disk(name).(*testbed.MemoryDisk)
}

// Start starts one node. If change is not nil, it may alter the node's configuration.
func (cl *Cluster) Start(name string, change func(*dmutex.Config)) *dmutex.Node {
	cl.T.Helper()
	n, err := cl.TryStart(name, change)
	if err != nil {
		cl.T.Fatalf("start %s: %v", name, err)
	}
	return n
}

// TryStart is like Start, for a node that may fail to start.
func (cl *Cluster) TryStart(name string, change func(*dmutex.Config)) (*dmutex.Node, error) {
	return cl.Hosts.Start(name, func(in hidden.Inputs) (*dmutex.Node, error) {
		cfg := InsecureConfig()
		cfg.Name, cfg.Peers, cfg.LeaseTTL = name, cl.Peers, cl.TTL
		cfg.NoStateDir = cl.noStateDirs
		isFounder := !cl.noStateDirs && OwnAddr(&cfg) != ""
		if isFounder {
			cfg.StateDir, in.Disk = testbed.MemoryPath, cl.Disk(name)
		}
		launch := cl.launchInMemory
		if cl.machines != nil {
			launch = cl.launchOnMachine
			cl.useSockets(&cfg)
		} else {
			in.Transport, in.NewMutex = cl.Tap.On(in.Transport), testbed.NewMutex
			*hidden.Pointer(&cfg) = in
		}
		if change != nil {
			change(&cfg)
		}
		cl.configs[name] = cfg
		n, err := launch(cfg)
		if isFounder && err == nil {
			InitInBackground(cl.T, n)
		}
		return n, err
	})
}

func (cl *Cluster) launchInMemory(cfg dmutex.Config) (*dmutex.Node, error) {
	// The timers of a node keep synctest from noticing a deadlock. Only slow tests take this long.
	if !FullSize && !testsize.Race {
		cl.Limit.Reset(time.Duration(1000**Volume) * cmp.Or(cfg.LeaseTTL, proxy.DefaultLeaseTTL))
	}
	return dmutex.Start(cfg)
}

// StartAll starts all members, and waits until their startup wait is over.
func (cl *Cluster) StartAll() *Cluster { return cl.StartEach(nil) }

// StartEach is like StartAll, and lets change alter the configuration of each member.
func (cl *Cluster) StartEach(change func(*dmutex.Config)) *Cluster {
	cl.T.Helper()
	var ttl time.Duration
	for _, p := range cl.Peers {
		ttl = proxy.Of(cl.Start(p.Name, change)).LeaseTTL()
	}
	if cl.machines != nil {
		time.Sleep(3 * ttl) // The members also dial each other, and have long round trips.
	} else {
		time.Sleep(ttl * 4 / 3) // The startup wait is 1.1 lease TTLs.
	}
	return cl
}

// Close stops all nodes.
func (cl *Cluster) Close() {
	defer cl.Limit.Stop()
	cl.Hosts.Close()
}

// Members returns the latest node of each member.
func (cl *Cluster) Members() (nodes []*dmutex.Node) {
	for _, p := range cl.Peers {
		nodes = append(nodes, cl.At(p.Name))
	}
	return nodes
}

// At returns the latest node of a name.
func (cl *Cluster) At(name string) *dmutex.Node { return cl.Hosts.Node(name) }

// Node returns a member by its number, which starts at 1.
func (cl *Cluster) Node(i int) *dmutex.Node { return cl.Hosts.Node(cl.Peers[i-1].Name) }

// Client starts a client with the settings of the members, and lets it measure its round trips.
func (cl *Cluster) Client(name string) *dmutex.Node {
	cl.T.Helper()
	ttl := proxy.Of(cl.Node(1)).LeaseTTL()
	n := cl.Start(name, func(c *dmutex.Config) {
		c.Role, c.LeaseTTL = dmutex.RoleClient, ttl
	})
	time.Sleep(ttl / 3)
	return n
}

// SetDelays sets the delay in both directions between a node and some others.
func (cl *Cluster) SetDelays(name string, delay time.Duration, others ...string) {
	for _, other := range others {
		cl.Net.Set(name, other, testbed.Link{Delay: delay})
		cl.Net.Set(other, name, testbed.Link{Delay: delay})
	}
}

// NewClient starts a client that has not heard from a member yet.
func (cl *Cluster) NewClient(name string) *dmutex.Node {
	return cl.Start(name, func(c *dmutex.Config) { c.Role, c.LeaseTTL = dmutex.RoleClient, 0 })
}

// Restart crashes a node, and starts it again. Only its state directory survives.
func (cl *Cluster) Restart(name string) *dmutex.Node {
	cl.T.Helper()
	cfg := cl.configs[name]
	cl.Hosts.Crash(name)
	return cl.Start(name, func(c *dmutex.Config) {
		c.Role, c.LeaseTTL = cfg.Role, cfg.LeaseTTL
	})
}

// RestartOnFullDisk restarts a member with a full disk, and waits until its startup wait is over.
// The member then grants locks but accepts no fencing token, because it cannot reserve new ones.
func (cl *Cluster) RestartOnFullDisk(name string) {
	cl.T.Helper()
	cl.Memory(name).SetFull(true)
	time.Sleep(2 * proxy.Of(cl.Restart(name)).LeaseTTL())
}

// HoldByOnePath makes client a hold the lock testutil.Unrotated("x") with the grants of only three of seven
// members.
func (cl *Cluster) HoldByOnePath() *dmutex.Lease {
	cl.T.Helper()
	held := MustLock(cl.T, cl.Client("a").Mutex(testutil.Unrotated("x")))
	if got := cl.Tap.Granters("a", testutil.Unrotated("x")); len(got) != 3 || !slices.Contains(got, "n04") {
		cl.T.Fatalf("a holds by %v, want three members with the root", got)
	}
	return held
}
