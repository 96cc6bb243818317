package grid

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const apiToken = "grid-7f3a9c1e5b8d2046a1c3e5f7092b4d6e"

// world has three members, and a machine with the callers. The links between them are the
// bottleneck.
type world struct {
	row

	t       *testing.T
	net     *lab.TCPNetwork
	cluster *lab.Cluster
	nodes   []*dmutex.Node   // The client nodes on the machine of the callers.
	lockers []*dmutex.Locker // The way to call each of these nodes.
	seed    uint64
	random  *rand.Rand
	calls   sync.WaitGroup
	serial  atomic.Int64
}

// boot starts a cluster with the default settings, and prepares it for the calls of a row.
func boot(t *testing.T, r row, seed uint64) *world {
	w := &world{row: r, t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 0))}
	w.net = lab.NewTCPNetwork(seed, "callers", "n01", "n02", "n03")
	w.net.SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: r.roundTrip / 2} })
	w.cluster = lab.NewStopped(t, lab.Options{Machines: w.net, Config: func(string) dmutex.Config {
		return dmutex.Config{LeaseTTL: 15 * time.Second}
	}})
	for _, name := range w.cluster.Members() {
		_, err := w.cluster.StartNode(name, nil)
		w.must(err)
	}
	w.must(w.cluster.Node("n01").Init(t.Context()))
	w.must(w.cluster.WaitReady(t.Context()))
	for range r.way.nodes() {
		w.addNode()
	}
	if r.kind.prepare != nil {
		w.must(r.kind.prepare(t.Context(), w.cluster.Node("n01").Locker))
	}
	time.Sleep(5 * time.Second)
	w.setLinks(nil)
	t.Cleanup(w.calls.Wait)
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// addNode starts a client node on the machine of the callers.
func (w *world) addNode() {
	cfg := dmutex.Config{Name: fmt.Sprintf("c%02d", len(w.nodes)), Role: dmutex.RoleClient, Credentials: dmutex.Insecure()}
	for _, name := range w.cluster.Members() {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: name, Addr: w.net.Machine(name).Addr(dmutex.DefaultPort)})
	}
	w.net.Machine("callers").Start().Configure(&cfg)
	n, err := dmutex.Start(cfg)
	w.must(err)
	w.t.Cleanup(func() { _ = n.Close(context.Background()) })
	w.nodes = append(w.nodes, n)
	if w.way == connect {
		w.lockers = append(w.lockers, w.connect(n))
	} else {
		w.lockers = append(w.lockers, n.Locker)
	}
}

// connect serves the HTTP API of a node, and returns a Locker that calls it from the same machine.
func (w *world) connect(n *dmutex.Node) *dmutex.Locker {
	const port = 7980
	handler, err := dmutexhttp.NewHandler(n, dmutexhttp.Options{Tokens: []string{apiToken}})
	w.must(err)
	machine := w.net.Machine("callers")
	listener, err := machine.Start().Listen("tcp", machine.Addr(port))
	w.must(err)
	go func() { _ = handler.Serve(listener) }()
	caller := machine.Start()
	locks := lab.Connect(client.New(client.Config{Addr: "http://" + machine.Addr(port), Token: apiToken, Host: "callers", Dial: caller.Dial, Clock: caller.Now}))
	w.t.Cleanup(func() { _ = locks.Close(context.Background()) })
	return locks
}

// call makes one call of the row's kind. The nodes take turns.
func (w *world) call(ctx context.Context) error {
	i := int(w.serial.Add(1))
	return w.kind.call(ctx, w.lockers[i%len(w.lockers)], i)
}

// offer starts calls at random times with a mean rate per second, and returns after d.
func (w *world) offer(ctx context.Context, rate float64, d, deadline time.Duration) *tally {
	s := new(tally)
	for end := time.Now().Add(d); time.Now().Before(end); {
		s.offered++
		s.calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, deadline)
			defer cancel()
			began := time.Now()
			err := w.call(ctx)
			s.add(time.Since(began), deadline, err)
		})
		time.Sleep(time.Duration(w.random.ExpFloat64() / rate * float64(time.Second)))
	}
	w.calls.Go(s.calls.Wait)
	return s
}
