package stories

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// The files suite_*_test.go test the public API. Each test runs once against a node, and once
// against an agent. This file has their fixture.

const (
	suiteTTL   = 15 * time.Second
	suiteToken = "0123456789abcdef0123456789abcdef"
)

// suite adds two Lockers and their checks to a cluster of three members.
type suite struct {
	*dmutextest.Cluster

	t     *testing.T
	ctx   context.Context // It ends a test that hangs.
	own   *dmutex.Locker  // the Locker under test, which uses the member n01
	other *dmutex.Locker  // the member n02
	agent *suiteAgent     // nil if own is the node itself
}

func withNodeAndAgent(t *testing.T, test func(*testing.T, *suite)) {
	t.Run("node", func(t *testing.T) { withNode(t, test) })
	t.Run("agent", func(t *testing.T) { withAgent(t, test) })
}

func withNode(t *testing.T, test func(*testing.T, *suite)) {
	synctest.Test(t, func(t *testing.T) {
		s := newSuite(t, startSuiteCluster(t))
		s.want(s.own.WaitReady(s.ctx))
		test(t, s)
	})
}

func withAgent(t *testing.T, test func(*testing.T, *suite)) {
	synctest.Test(t, func(t *testing.T) {
		s := newSuite(t, startSuiteCluster(t))
		s.serveAgent()
		s.own = s.connect(suiteToken)
		s.want(s.own.WaitReady(s.ctx))
		test(t, s)
	})
}

// startSuiteCluster starts three members with the default configuration.
func startSuiteCluster(t *testing.T) *dmutextest.Cluster {
	c := dmutextest.NewMemory(t, dmutextest.Options{
		Config: func(string) dmutex.Config { return dmutex.Config{} },
	})
	c.SetLink(dmutextest.Link{Delay: oneWay})
	return c
}

func newSuite(t *testing.T, c *dmutextest.Cluster) *suite {
	s := &suite{Cluster: c, t: t, own: c.Node("n01").Locker, other: c.Node("n02").Locker}
	s.ctx = s.within(time.Hour)
	return s
}

// serveAgent serves the HTTP API of n01.
func (s *suite) serveAgent() {
	handler, err := dmutexhttp.NewHandler(s.Node("n01"), dmutexhttp.Options{Tokens: []string{suiteToken}})
	s.want(err)
	machine := lab.NewTCPNetwork(1, "n01").Machine("n01")
	s.agent = &suiteAgent{addr: machine.Addr(7980), caller: machine.Start()}
	listener, err := machine.Start().Listen("tcp", s.agent.addr)
	s.want(err)
	s.agent.server = &http.Server{Handler: handler, ConnState: s.agent.count}
	go func() { _ = s.agent.server.Serve(listener) }()
	s.t.Cleanup(s.agent.stop)
}

// connect returns a Locker that uses the agent. The clock of Connect itself is not virtual.
func (s *suite) connect(token string) *dmutex.Locker {
	locks := lab.Connect(client.New(client.Config{Token: token, Host: "n01", Dial: s.agent.dial}))
	s.t.Cleanup(func() { _ = locks.Close(s.within(time.Second)) })
	return locks
}

func (s *suite) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	s.t.Cleanup(cancel)
	return ctx
}

// want requires an error that matches all targets, or nil if there is no target.
func (s *suite) want(err error, targets ...error) {
	s.t.Helper()
	if len(targets) == 0 && err != nil {
		s.t.Errorf("got %v, want nil", err)
	}
	for _, target := range targets {
		if !errors.Is(err, target) {
			s.t.Errorf("got %v, want %v", err, target)
		}
		if e, ok := errors.AsType[*dmutex.Error](err); ok && !errors.Is(err, e.Code) || !ok && status.CodeOf(target) != "" {
			s.t.Errorf("%v is no *Error, or does not match its own code", err)
		}
	}
}

func (s *suite) wantLoss(err error, lease *dmutex.Lease, reason status.Reason) *dmutex.Error {
	s.t.Helper()
	lost, ok := errors.AsType[*dmutex.Error](err)
	if !ok || lost.Reason != reason || lost.Lock != lease.Name() || lost.LeaseID != lease.ID() {
		s.t.Fatalf("got %#v, want the loss of %s with the reason %s", err, lease.ID(), reason)
	}
	return lost
}

func (s *suite) lock(m *dmutex.Mutex) *dmutex.Lease {
	s.t.Helper()
	lease, err := m.Lock(s.ctx)
	if err != nil {
		s.t.Fatal(err)
	}
	return lease
}

// wantHeld requires that another member finds a lock busy, or free.
func (s *suite) wantHeld(name string, held bool) {
	s.t.Helper()
	err := s.other.Mutex(name, dmutex.WithMaxWait(time.Second)).Do(s.ctx, nothing)
	if errors.Is(err, dmutex.ErrBusy) != held || !held && err != nil {
		s.t.Errorf("%s: got %v, want held: %v", name, err, held)
	}
}

// later calls f in a new goroutine.
func later(f func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	return result
}

func nothing(context.Context, *dmutex.Lease) error { return nil }

func second[T any](_ T, err error) error { return err }

func valueOf(text string) func(dmutex.Value) dmutex.Value {
	return func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(text)} }
}

// everyKind returns the options of each kind of lock.
func everyKind() map[string]dmutex.Option {
	return map[string]dmutex.Option{
		"mutex":   dmutex.WithLabel("mutex"),
		"reader":  dmutex.WithShared(),
		"slot":    dmutex.WithLimit(2),
		"own TTL": dmutex.WithTTL(3 * time.Second),
	}
}

// suiteAgent is an HTTP server on a simulated machine.
type suiteAgent struct {
	server *http.Server
	addr   string
	caller *lab.Process
	open   atomic.Int64 // the number of connections that the server has
}

func (a *suiteAgent) count(_ net.Conn, state http.ConnState) {
	a.open.Add(map[http.ConnState]int64{http.StateNew: 1, http.StateClosed: -1}[state])
}

// dial connects to the server, whatever the address is.
func (a *suiteAgent) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return a.caller.Dial(ctx, network, a.addr)
}

// stop closes the listener and all connections.
func (a *suiteAgent) stop() { _ = a.server.Close() }
