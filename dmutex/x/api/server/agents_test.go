package server

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// These are the addresses of the agents on n01 and n02. The node n03 has no agent.
const firstAgent, secondAgent = "10.0.0.1:7980", "10.0.0.2:7980"

// lossyCaller adds a caller to a cluster with two agents. It has a name server that lists both, and
// its connections to the first agent can fail.
type lossyCaller struct {
	*cluster

	client *client.Client

	mu      sync.Mutex
	answer  []string          // The agents that the name stands for.
	silent  bool              // The network drops what the caller sends to the first agent.
	resets  int               // So many responses of the first agent are replaced by a reset.
	onWrite func(text string) // onWrite is called before each write to the first agent.
	conns   []net.Conn        // The connections to the first agent.
}

func withLossyCaller(t *testing.T, f func(t *testing.T, caller *lossyCaller)) {
	t.Helper()
	withLossyCallerAndTTL(t, testTTL, f)
}

func withLossyCallerAndTTL(t *testing.T, ttl time.Duration, f func(t *testing.T, caller *lossyCaller)) {
	t.Helper()
	opts := clusterOptions{members: 3, agents: 2, state: inMemory, ttl: ttl, tokens: []string{testToken}, anyHost: true}
	inCluster(t, opts, func(t *testing.T, c *cluster) {
		caller := &lossyCaller{cluster: c, answer: []string{firstAgent, secondAgent}}
		for prefersFirst := false; !prefersFirst; synctest.Sleep(time.Nanosecond) { // The order depends on the time.
			caller.client = client.New(client.Config{
				Addr: "http://agents.example:7980", Token: testToken, Host: "web", Dial: caller.dial, Lookup: caller.lookup,
				IsOwnIP: func(netip.Addr) bool { return false },
			})
			ips, _ := caller.client.Resolve(t.Context())
			prefersFirst = ips[0] == netip.MustParseAddrPort(firstAgent).Addr()
		}
		f(t, caller)
		synctest.Sleep(3 * ttl)
	})
}

func (caller *lossyCaller) set(change func()) {
	caller.mu.Lock()
	defer caller.mu.Unlock()
	change()
}

func (caller *lossyCaller) lookup(context.Context, string, string) (ips []netip.Addr, _ error) {
	caller.set(func() {
		for _, addr := range caller.answer {
			ips = append(ips, netip.MustParseAddrPort(addr).Addr())
		}
	})
	return ips, nil
}

func (caller *lossyCaller) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host := map[string]string{firstAgent: "n01", secondAgent: "n02"}[addr]
	conn, err := caller.agents[host].listener.dial(ctx, network, addr)
	if err != nil {
		return nil, syscall.ECONNREFUSED
	}
	if addr != firstAgent {
		return conn, nil
	}
	caller.set(func() { caller.conns = append(caller.conns, conn) })
	return lossyConn{conn, caller}, nil
}

// lossyConn is a connection to the first agent.
type lossyConn struct {
	net.Conn
	caller *lossyCaller
}

func (c lossyConn) Write(text []byte) (int, error) {
	var silent bool
	var onWrite func(string)
	if c.caller.set(func() { silent, onWrite = c.caller.silent, c.caller.onWrite }); silent {
		return len(text), nil
	}
	if onWrite != nil {
		onWrite(string(text))
	}
	return c.Conn.Write(text)
}

func (c lossyConn) Read(text []byte) (n int, err error) {
	n, err = c.Conn.Read(text)
	c.caller.set(func() {
		if c.caller.resets > 0 {
			c.caller.resets, n, err = c.caller.resets-1, 0, syscall.ECONNRESET
		}
	})
	return n, err
}

// kill makes the first agent refuse connections, and closes the open ones.
func (caller *lossyCaller) kill() {
	_ = caller.agents["n01"].listener.Close()
	caller.set(func() {
		for _, conn := range caller.conns {
			_ = conn.Close()
		}
	})
}

// fault is a way in which the first agent can fail.
type fault struct {
	inject func(*lossyCaller)
	within time.Duration // A caller that waits there must have turned to the second agent by then.
}

func faults() map[string]fault {
	return map[string]fault{
		"killed":      {(*lossyCaller).kill, 0},
		"draining":    {func(caller *lossyCaller) { caller.agents["n01"].Stop() }, 0},
		"silent":      {func(caller *lossyCaller) { caller.set(func() { caller.silent = true }) }, 5 * time.Second},
		"partitioned": {func(caller *lossyCaller) { caller.nodes.Links().Isolate("n01") }, testTTL + 2*time.Second},
	}
}

func (caller *lossyCaller) wantLease(lease *client.Lease, err error) {
	caller.t.Helper()
	if err != nil {
		caller.t.Fatal(err)
	}
	if err := lease.Unlock(caller.t.Context()); err != nil || lease.Agent() != secondAgent {
		caller.t.Errorf("got a lease of %s and %v, want one of the second agent", lease.Agent(), err)
	}
}

func TestEachCallFindsTheAgentThatWorks(t *testing.T) {
	testsize.LeaveToCI(t)
	for what, f := range faults() {
		for name, call := range map[string]func(context.Context, *lossyCaller){
			"Lock": func(ctx context.Context, caller *lossyCaller) {
				caller.wantLease(caller.client.Lock(ctx, "x", client.Options{}))
			},
			"TryLock": func(ctx context.Context, caller *lossyCaller) {
				caller.wantLease(caller.client.TryLock(ctx, "x", client.Options{}))
			},
			"MaxWait": func(ctx context.Context, caller *lossyCaller) {
				caller.wantLease(caller.client.Lock(ctx, "x", client.Options{MaxWait: time.Second}))
			},
			"SetValue and Status": func(ctx context.Context, caller *lossyCaller) {
				_, err := caller.client.SetValue(ctx, "x", client.Write{Data: []byte("a")}, 0)
				if node, _ := caller.client.Status(ctx); err != nil || node.Name != "n02" {
					caller.t.Errorf("got %v and the status of %q", err, node.Name)
				}
			},
			"Watch": func(ctx context.Context, caller *lossyCaller) {
				for _, err := range caller.client.Watch(ctx, "x") {
					if err != nil {
						caller.t.Error(err)
					}
					break
				}
			},
		} {
			t.Run(what+"/"+name, func(t *testing.T) {
				withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
					f.inject(caller)
					synctest.Sleep(testTTL)
					ctx, cancel := context.WithTimeout(t.Context(), min(f.within, 3*time.Second)+100*time.Millisecond)
					defer cancel()
					if call(ctx, caller); ctx.Err() != nil {
						t.Error("the call took too long")
					}
				})
			})
		}
	}
}

func TestWaiterTurnsToTheNextAgent(t *testing.T) {
	for what, f := range faults() {
		t.Run(what, func(t *testing.T) {
			withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
				blocker, err := caller.nodes.Node("n03").Mutex("y").Lock(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				// The caller holds x at the first agent, and waits there for y.
				result := inBackground(func() client.Leases {
					leases, _ := caller.client.LockAll(t.Context(), map[string]client.Options{"x": {}, "y": {}})
					return leases
				})
				alone := inBackground(func() *client.Lease {
					lease, _ := caller.client.Lock(t.Context(), "y", client.Options{})
					return lease
				})
				synctest.Sleep(5 * time.Second)
				f.inject(caller)
				if synctest.Sleep(f.within + 100*time.Millisecond); caller.nodes.Node("n02").Status().Waiting == 0 {
					t.Errorf("nobody waits at the second agent after %v", f.within)
				}
				_ = blocker.Unlock()
				for range 2 {
					select {
					case lease := <-alone:
						caller.wantLease(lease, nil)
					case leases := <-result:
						caller.wantLease(leases[0], nil)
						caller.wantLease(leases[1], nil)
					case <-time.After(3 * testTTL):
						t.Fatal("a waiter was not served")
					}
				}
			})
		})
	}
}

// One member that is down is no reason to give up a place in the queue.
func TestWaiterStaysWithAnAgentThatHasAQuorum(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		caller.nodes.Links().Isolate("n03")
		blocker, err := caller.nodes.Node("n02").Mutex("x").Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*time.Second, func() { _ = blocker.Unlock() })
		lease, err := caller.client.Lock(t.Context(), "x", client.Options{})
		if err != nil || lease.Agent() != firstAgent || lease.Unlock(t.Context()) != nil {
			t.Errorf("got %v, want a lease of the first agent", err)
		}
	})
}

// With a long lease TTL, an agent needs several polls to decide that a try has failed.
func TestLimitedWaitEndsIfNoAgentHasAQuorum(t *testing.T) {
	const ttl = 2 * time.Minute
	withLossyCallerAndTTL(t, ttl, func(t *testing.T, caller *lossyCaller) {
		caller.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Cut: true} })
		synctest.Sleep(ttl)
		ctx, cancel := context.WithTimeout(t.Context(), ttl)
		defer cancel()
		if _, err := caller.client.TryLock(ctx, "x", client.Options{}); status.CodeOf(err) != status.CodeNoQuorum {
			t.Errorf("TryLock: got %v, want no_quorum", err)
		}
		if _, err := caller.client.Lock(ctx, "x", client.Options{MaxWait: time.Second}); status.CodeOf(err) != status.CodeNoQuorum {
			t.Errorf("Lock: got %v, want no_quorum", err)
		}
	})
}

// The next agent would report the lock as busy, because the first one has acquired it.
func TestRequestIsRepeatedAfterABrokenConnection(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		var once sync.Once
		caller.onWrite = func(text string) {
			if strings.Contains(text, "/acquire") {
				once.Do(func() { caller.set(func() { caller.resets = 2 }) }) // net/http itself repeats the request once.
			}
		}
		lease, err := caller.client.TryLock(t.Context(), "x", client.Options{})
		if err != nil || lease.Agent() != firstAgent || lease.Unlock(t.Context()) != nil {
			t.Errorf("got %v, want the lease that the first agent has acquired", err)
		}
	})
}

func TestLeaseStaysWithItsAgentWhenTheNameMoves(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		ctx := t.Context()
		caller.set(func() { caller.answer = []string{firstAgent} })
		lease, err := caller.client.Lock(ctx, "x", client.Options{})
		if err != nil {
			t.Fatal(err)
		}
		caller.set(func() { caller.answer = []string{secondAgent} })
		synctest.Sleep(31 * time.Second)
		_, _ = caller.client.Status(ctx) // This call starts a new lookup.
		synctest.Sleep(time.Second)
		caller.wantLease(caller.client.Lock(ctx, "y", client.Options{}))
		caller.client.Close()
		_, tokenErr := lease.Token(ctx)
		_, writeErr := lease.SetValue(ctx, client.Write{Data: []byte("a")})
		_, readErr := lease.Value(ctx)
		jobErr := lease.ForgetJob(ctx)
		monitor, monitorErr := lease.Monitor(ctx)
		if _, atFirst := monitor.(lossyConn); errors.Join(tokenErr, writeErr, readErr, jobErr, monitorErr, lease.Unlock(ctx)) != nil || !atFirst {
			t.Errorf("calls under the lease: %v, %v, %v, %v, %v, %T", tokenErr, writeErr, readErr, jobErr, monitorErr, monitor)
		}
	})
}

func TestLeaseOfADeadAgentEndsAtItsDeadline(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		lease, err := caller.client.Lock(t.Context(), "x", client.Options{})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Sleep(testTTL)
		caller.kill()
		left := lease.Remaining()
		if synctest.Sleep(left - time.Millisecond); left < testTTL/2 || lease.Context().Err() != nil {
			t.Errorf("the lease has ended before its deadline, which was %v away", left)
		}
		time.AfterFunc(time.Millisecond, func() {
			if !errors.Is(context.Cause(lease.Context()), status.CodeLost) {
				t.Error("the lease has outlived its deadline")
			}
		})
		next, err := caller.client.Lock(t.Context(), "x", client.Options{})
		if lease.Context().Err() == nil {
			t.Error("two leases are valid")
		}
		caller.wantLease(next, err)
	})
}

// The first agent stores the value, but the response is lost. The agent then refuses connections.
func TestWriteWithAnUnknownOutcomeIsNotRepeated(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		caller.onWrite = func(text string) {
			if strings.HasPrefix(text, "PUT") {
				caller.set(func() { caller.resets = 1 })
				_ = caller.agents["n01"].listener.Close()
			}
		}
		_, err := caller.client.SetValue(t.Context(), "x", client.Write{Data: []byte("a")}, 0)
		if _, unknown := errors.AsType[*client.UnreachableError](err); !unknown {
			t.Errorf("got %v, want an UnreachableError", err)
		}
		for name, want := range map[string]uint64{"n01": 1, "n02": 0} {
			if got := caller.nodes.Node(name).Status().Acquired; got != want {
				t.Errorf("%s acquired the lock %d times, want %d", name, got, want)
			}
		}
	})
}

// The release that withdraws a request may be delayed. It must not end a later lease of the caller.
func TestWithdrawnSecretIsNotUsedAgain(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		var acquires, releases []string
		caller.onWrite = func(text string) {
			if _, secret, ok := strings.Cut(text, `"secret":"`); ok && strings.Contains(text, "/release") {
				caller.set(func() { releases = append(releases, secret[:26]) })
			} else if ok && strings.Contains(text, "/acquire") {
				caller.set(func() { acquires = append(acquires, secret[:26]) })
			}
		}
		caller.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Cut: true} })
		synctest.Sleep(testTTL)
		began := time.Now()
		_, err := caller.client.Lock(t.Context(), "x", client.Options{MaxWait: 7 * time.Second})
		if status.CodeOf(err) != status.CodeNoQuorum || time.Since(began) > 8*time.Second {
			t.Errorf("got %v after %v, want no_quorum after 7s", err, time.Since(began))
		}
		caller.set(func() {
			if len(acquires) < 2 || len(releases) == 0 || releases[0] != acquires[0] || acquires[1] == acquires[0] {
				t.Errorf("the first agent saw the requests %v and the withdrawals %v", acquires, releases)
			}
		})
	})
}

// behindBalancer returns a client that calls choose for the agent of each new connection.
func (caller *lossyCaller) behindBalancer(choose func() string) *client.Client {
	return client.New(client.Config{
		Addr: "http://10.0.0.9:7980", Token: testToken,
		Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return caller.dial(ctx, network, choose())
		},
	})
}

func TestLoadBalancerIsNamed(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		var dials atomic.Int32
		c := caller.behindBalancer(func() string { return []string{firstAgent, secondAgent}[dials.Add(1)%2] })
		defer c.Close()
		lease, err := c.Lock(t.Context(), "a", client.Options{})
		if err != nil {
			t.Fatal(err)
		}
		c.Close() // The first renewal needs another connection.
		synctest.Sleep(testTTL / 8)
		if err := context.Cause(lease.Context()); !errors.Is(err, client.ErrLoadBalancer) || status.CodeOf(err) != status.CodeLost {
			t.Errorf("got %v, want an early loss that names the load balancer", err)
		}
		if _, err := c.Lock(t.Context(), "b", client.Options{}); !errors.Is(err, client.ErrLoadBalancer) {
			t.Errorf("got %v, want a refusal before another lock is acquired", err)
		}
		for range 4 {
			if _, err := c.PeekValue(t.Context(), "a"); err != nil {
				t.Errorf("a call without a lease: %v", err)
			}
			c.Close()
		}
	})
}

func TestLoadBalancerIsNamedDuringTheProbesOfAnotherCall(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		const firstProbe = 3 // The acquire call and the first renewal dial before it.
		var dials atomic.Int32
		probing := make(chan struct{})
		c := caller.behindBalancer(func() string {
			n := dials.Add(1)
			if n == firstProbe {
				close(probing)
				synctest.Sleep(testTTL / 8)
			}
			return []string{firstAgent, secondAgent}[n%2]
		})
		defer c.Close()
		lease, err := c.Lock(t.Context(), "a", client.Options{})
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		<-probing
		if _, err := lease.Token(t.Context()); !errors.Is(err, client.ErrLoadBalancer) {
			t.Errorf("got %v, want an error that names the load balancer", err)
		}
		synctest.Sleep(testTTL / 4) // The probes of the renewal end.
	})
}

// Two calls that probe in lockstep would each reach only one of the two agents.
func TestLoadBalancerIsNamedByConcurrentCalls(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		var dials atomic.Int32
		c := caller.behindBalancer(func() string {
			n := dials.Add(1)
			time.Sleep(2 * time.Millisecond)
			return []string{firstAgent, secondAgent}[n%2]
		})
		defer c.Close()
		var leases []*client.Lease
		for _, name := range []string{"a", "b"} {
			lease, err := c.Lock(t.Context(), name, client.Options{})
			if err != nil {
				t.Fatal(err)
			}
			leases = append(leases, lease)
		}
		c.Close()
		var calls sync.WaitGroup
		for _, lease := range leases {
			calls.Go(func() {
				if _, err := lease.Token(t.Context()); err != nil && !errors.Is(err, client.ErrLoadBalancer) {
					t.Errorf("got %v, want an error that names the load balancer", err)
				}
			})
			synctest.Sleep(time.Millisecond)
		}
		calls.Wait()
		synctest.Sleep(testTTL / 4)
	})
}

func TestAgentUnderANewNameIsNoLoadBalancer(t *testing.T) {
	withLossyCaller(t, func(t *testing.T, caller *lossyCaller) {
		var agent atomic.Value
		c := caller.behindBalancer(func() string { return agent.Load().(string) })
		for _, next := range []string{firstAgent, secondAgent, firstAgent, secondAgent} {
			agent.Store(next)
			if _, err := c.SetValue(t.Context(), "a", client.Write{Data: []byte(next)}, 0); err != nil {
				t.Error(err)
			}
			c.Close()
		}
	})
}

// The code canceled exists only in Go. Callers back off only if they learn of the overload.
func TestWaitThatRunsOutUnderLoadIsAnOverload(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.node.lockErr = status.CodeCanceled.Errorf("too late").WithCause(context.DeadlineExceeded)
		for body, want := range map[string]string{`{"backlog":true}`: `"code":"overloaded"`, `{}`: `"code":"busy"`} {
			if _, got := s.listener.raw(post("a/acquire", body)); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", body, got, want)
			}
		}
	})
}
