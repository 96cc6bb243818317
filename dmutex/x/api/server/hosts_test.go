package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// onThreeAgents runs f in a cluster in which each member has an agent.
func onThreeAgents(t *testing.T, f func(t *testing.T, c *cluster)) {
	t.Helper()
	inCluster(t, clusterOptions{members: 3, agents: 3, state: onDisk, tokens: []string{testToken}, anyHost: true}, f)
}

// caller returns a client on a host that lists all agents, unless cfg has an address.
func (c *cluster) caller(host string, cfg client.Config) *client.Client {
	if cfg.Addr == "" {
		cfg.Addr = c.addr("n01") + "," + c.addr("n02") + "," + c.addr("n03")
	}
	cfg.Addr = "http://" + strings.ReplaceAll(cfg.Addr, ",", ",http://")
	if cfg.TokenFile == "" {
		cfg.Token = testToken
	}
	cfg.IsOwnIP = func(ip netip.Addr) bool { return ip == netip.MustParseAddrPort(c.addr(host)).Addr() }
	cfg.Lookup = func(context.Context, string, string) (ips []netip.Addr, _ error) {
		for _, name := range agentHosts() {
			ips = append(ips, netip.MustParseAddrPort(c.addr(name)).Addr())
		}
		return ips, nil
	}
	if cfg.Dial == nil {
		cfg.Dial = c.net.Machine(host).Start().Dial
	}
	cfg.Host = host
	return client.New(cfg)
}

// lockWith acquires a lock until the end of the test, unless the test unlocks it.
func (c *cluster) lockWith(caller *client.Client, name string) *client.Lease {
	lease, err := caller.Lock(c.t.Context(), name, client.Options{MaxWait: 10 * time.Minute})
	if err != nil {
		c.t.Errorf("Lock: %v", err)
	}
	return lease
}

// wantLeaders checks on which hosts /leaderz is 200 for the lock x.
func (c *cluster) wantLeaders(when string, want ...string) {
	c.t.Helper()
	var got []string
	for _, host := range agentHosts() {
		request, _ := http.NewRequest(http.MethodOptions, "http://"+c.addr(host)+"/leaderz?lock=x", nil)
		response, err := (&http.Transport{DialContext: c.net.Machine("web").Start().Dial, DisableKeepAlives: true}).RoundTrip(request)
		if err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK {
			got = append(got, host)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("%s: /leaderz is 200 on %v, want %v", when, got, want)
	}
}

func TestCallersPreferTheirOwnHostAndSpreadOverTheOthers(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, addr := range []string{"", "agents.example:7980"} {
		onThreeAgents(t, func(t *testing.T, c *cluster) {
			chosen := func(host string) map[string]int {
				counts := map[string]int{}
				for range 60 {
					synctest.Sleep(time.Millisecond)
					lease := c.lockWith(c.caller(host, client.Config{Addr: addr}), "x")
					counts[lease.Agent()]++
					_ = lease.Unlock(t.Context())
				}
				return counts
			}
			remote := chosen("web")
			for _, host := range agentHosts() {
				if local := chosen(host); local[c.addr(host)] != 60 || remote[c.addr(host)] < 10 {
					t.Errorf("with the address %q, the callers on %s chose %v, and those on web %v", addr, host, local, remote)
				}
			}
			c.stopAgent("n01")
			if others := chosen("n01"); others[c.addr("n02")] < 15 || others[c.addr("n03")] < 15 {
				t.Errorf("without their local agent, the callers chose %v", others)
			}
		})
	}
}

// everyCall returns each kind of call that chooses an agent.
func everyCall() map[string]func(context.Context, *client.Client) error {
	second := func(_ any, err error) error { return err }
	nothing := func(context.Context, *dmutex.Lease) error { return nil }
	return map[string]func(context.Context, *client.Client) error{
		"Lock": func(ctx context.Context, c *client.Client) error { return lab.Connect(c).Mutex("y").Do(ctx, nothing) },
		"TryLock": func(ctx context.Context, c *client.Client) error {
			lease, err := c.TryLock(ctx, "y", client.Options{})
			if err != nil {
				return err
			}
			return lease.Unlock(ctx)
		},
		"LockAll": func(ctx context.Context, c *client.Client) error {
			leases, err := c.LockAll(ctx, map[string]client.Options{"y": {}, "z": {MaxWait: time.Second}})
			return errors.Join(err, leases.Unlock(ctx))
		},
		"DoOnce": func(ctx context.Context, c *client.Client) error {
			return second(lab.Connect(c).Mutex("job").DoOnce(ctx, dmutex.Schedule{Period: "ever"}, nothing))
		},
		"SetValue": func(ctx context.Context, c *client.Client) error {
			return second(c.SetValue(ctx, "y", client.Write{Data: []byte("a")}, 0))
		},
		"PeekValue":  func(ctx context.Context, c *client.Client) error { return second(c.PeekValue(ctx, "y")) },
		"ListValues": func(ctx context.Context, c *client.Client) error { return second(c.ListValues(ctx, "", "")) },
		"Jobs":       func(ctx context.Context, c *client.Client) error { return second(c.Jobs(ctx, "")) },
		"Status":     func(ctx context.Context, c *client.Client) error { return second(c.Status(ctx)) },
		"Inspect":    func(ctx context.Context, c *client.Client) error { return second(c.InspectLock(ctx, "y")) },
		"Watch": func(ctx context.Context, c *client.Client) error {
			for _, err := range c.Watch(ctx, "y") {
				return err
			}
			return ctx.Err()
		},
	}
}

func TestNoCallWaitsBehindASilentAgent(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for what, silence := range map[string]func(*cluster) (undo func()){
		"paused": func(c *cluster) func() { return c.agents["n01"].listener.process.Pause() },
		"unreachable": func(c *cluster) func() {
			c.net.Isolate("n01")
			return c.net.Heal
		},
	} {
		for name, call := range everyCall() {
			t.Run(what+"/"+name, func(t *testing.T) {
				onThreeAgents(t, func(t *testing.T, c *cluster) {
					// The caller prefers n01, and has used it a moment ago.
					caller := c.caller("n01", client.Config{Dial: c.net.Machine("web").Start().Dial})
					_, _ = caller.Status(t.Context())
					undo := silence(c)
					for _, limit := range []time.Duration{300 * time.Millisecond, 100 * time.Millisecond} {
						began := time.Now()
						if err := call(t.Context(), caller); err != nil || time.Since(began) > limit {
							t.Errorf("got %v after %v, want a result within %v", err, time.Since(began), limit)
						}
					}
					undo()
					if synctest.Sleep(testTTL); c.nodes.Node("n01").Status().Acquired != 0 {
						t.Error("the silent agent has received a request for a lock")
					}
				})
			})
		}
	}
}

func TestStandbyReturnsToItsLocalAgent(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, time.Minute} {
		onThreeAgents(t, func(t *testing.T, c *cluster) {
			leader := c.lockWith(c.caller("n02", client.Config{}), "x")
			standby := inBackground(func() *client.Lease { return c.lockWith(c.caller("n01", client.Config{}), "x") })
			synctest.Sleep(testTTL)
			start := c.stopAgent("n01")
			if synctest.Sleep(outage); c.nodes.Node("n02").Status().Waiting+c.nodes.Node("n03").Status().Waiting != 1 {
				t.Error("the standby does not wait at another agent")
			}
			start()
			for c.nodes.Node("n01").Ready() != nil {
				synctest.Sleep(10 * time.Millisecond)
			}
			synctest.Sleep(300 * time.Millisecond)
			released := time.Now()
			_ = leader.Unlock(t.Context())
			lease := <-standby
			if lease.Agent() != c.addr("n01") || time.Since(released) > 100*time.Millisecond {
				t.Errorf("after an outage of %v, the lease came from %s after %v", outage, lease.Agent(), time.Since(released))
			}
			c.wantLeaders("after the return", "n01")
			_ = lease.Unlock(t.Context())
			if synctest.Sleep(time.Second); c.nodes.Node("n03").Status().Acquired+c.nodes.Node("n02").Status().Acquired != 1 {
				t.Error("a remote agent has acquired the lock for the standby too")
			}
		})
	}
}

func TestChosenSuccessorStaysAtItsRemoteAgent(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		operator := c.caller("n02", client.Config{})
		leader := c.lockWith(operator, "x")
		other := inBackground(func() *client.Lease { return c.lockWith(c.caller("n03", client.Config{}), "x") })
		start := c.stopAgent("n01")
		synctest.Sleep(testTTL)
		chosen := inBackground(func() *client.Lease { return c.lockWith(c.caller("n01", client.Config{}), "x") })
		synctest.Sleep(testTTL)
		if err := operator.RequestStepDown(t.Context(), "x", leader.ID(), "ann", "n01"); err != nil {
			t.Error(err)
		}
		start()
		synctest.Sleep(3 * testTTL)
		if lock, _ := operator.InspectLock(t.Context(), "x"); !lock.Holders[0].SteppingDown {
			t.Errorf("an inspection shows %+v, want that the holder is stepping down", lock.Holders[0])
		}
		_ = leader.Unlock(t.Context())
		select {
		case lease := <-chosen:
			synctest.Sleep(100 * time.Millisecond)
			if lease.Agent() == c.addr("n01") {
				t.Error("the successor has moved to its local agent")
			}
			_ = lease.Unlock(t.Context())
			_ = (<-other).Unlock(t.Context())
		case lease := <-other:
			t.Error("another candidate is next")
			_ = lease.Unlock(t.Context())
			_ = (<-chosen).Unlock(t.Context())
		}
	})
}

// refusingConn breaks when an acquire call is written to it.
type refusingConn struct{ net.Conn }

func (c refusingConn) Write(text []byte) (int, error) {
	if strings.Contains(string(text), "/acquire") {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(text)
}

// Each return costs the standby its place in the queue.
func TestStandbyBacksOffFromALocalAgentThatOnlySeemsReady(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		leader, process := c.lockWith(c.caller("n03", client.Config{}), "x"), c.net.Machine("n01").Start()
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := process.Dial(ctx, network, addr)
			if err == nil && addr == c.addr("n01") {
				return refusingConn{conn}, nil
			}
			return conn, err
		}
		standby := inBackground(func() *client.Lease {
			return c.lockWith(c.caller("n01", client.Config{Addr: c.addr("n01") + "," + c.addr("n02"), Dial: dial}), "x")
		})
		synctest.Sleep(20 * time.Second)
		table := c.agents["n02"].leases
		table.mu.Lock()
		returns := len(table.ended)
		table.mu.Unlock()
		if returns < 1 || returns > 6 {
			t.Errorf("the standby has returned %d times in 20 s, want 1 to 6", returns)
		}
		_, _ = leader.Unlock(t.Context()), (<-standby).Unlock(t.Context())
	})
}

func TestLeaderCheckPassesOnlyOnTheHostOfTheHolder(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		for holder, want := range map[string][]string{"n01": {"n01"}, "n03": {"n03"}, "web": nil} {
			lease := c.lockWith(c.caller(holder, client.Config{}), "x")
			c.wantLeaders("with a holder on "+holder, want...)
			for _, host := range agentHosts() {
				c.stopAgent(host)()
				synctest.Sleep(time.Second)
				c.wantLeaders("with a holder on "+holder+", after a restart of "+host, want...)
			}
			if err := lease.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLeaderCheckDoesNotKnowTheLeasesOfOtherAgents(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		start := c.stopAgent("n01")
		lease := c.lockWith(c.caller("n01", client.Config{}), "x")
		start()
		for range 3 {
			synctest.Sleep(testTTL)
			c.wantLeaders("with a holder on n01 whose lease is from " + lease.Agent())
		}
		if err := lease.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A rotation is a sequence of steps. Callers must keep working after each one.
func TestCallersFollowARotatedToken(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const next = "the-next-token-of-a-test-0123456789"
	for _, steps := range []string{
		"write reload restart", "reload write restart", "write restart", "restart write", "reload restart write", "reload-one write restart",
		"remove reload empty half binary restart write", "half write-other write reload", "write remove restart",
	} {
		t.Run(steps, func(t *testing.T) {
			onThreeAgents(t, func(t *testing.T, c *cluster) {
				file := filepath.Join(t.TempDir(), "token")
				write := func(text string) { _ = os.WriteFile(file, []byte(text), 0o600) }
				write("# The token of the tests.\n\n" + testToken + "\n")
				caller := c.caller("web", client.Config{TokenFile: file})
				holder := c.lockWith(caller, "x")
				waiter := inBackground(func() *client.Lease {
					lease, err := caller.Lock(t.Context(), "x", client.Options{Label: "waiter", MaxWait: time.Hour})
					if err != nil {
						t.Errorf("the waiter: %v", err)
					}
					return lease
				})
				latest, stopWatching := follow(t, caller)
				for step := range strings.FieldsSeq(steps) {
					if text, ok := map[string]string{"write": next, "write-other": next + "2", "half": next[:20], "empty": "", "binary": "\x00\x00"}[step]; ok {
						write(text)
					}
					c.rotate(step, file, next)
					synctest.Sleep(2 * testTTL)
				}
				for name, call := range everyCall() {
					if err := call(t.Context(), caller); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
				wantMonitor(t, holder)
				if err := holder.Unlock(t.Context()); err != nil {
					t.Errorf("the holder: %v", err)
				}
				if lease := <-waiter; lease != nil {
					if synctest.Sleep(time.Second); latest() != "waiter" {
						t.Errorf("the watcher reports %s, want the waiter", latest())
					}
					_ = lease.Unlock(t.Context())
				}
				stopWatching()
			})
		})
	}
}

// rotate takes a step of a rotation that writes no file.
func (c *cluster) rotate(step, file, token string) {
	for _, host := range agentHosts() {
		switch {
		case step == "remove":
			_ = os.Remove(file)
		case step == "reload", step == "reload-one" && host == "n02":
			c.agents[host].SetTokens(token)
		case step == "restart":
			c.tokens = []string{token}
			c.stopAgent(host)()
			synctest.Sleep(testTTL)
		}
	}
}

// follow watches x. The function latest returns the label of its holder, or the error.
func follow(t *testing.T, c *client.Client) (latest func() string, stop func()) {
	ctx, stop := context.WithCancel(t.Context())
	var mu sync.Mutex
	var text string
	go func() {
		for holders, err := range c.Watch(ctx, "x") {
			mu.Lock()
			if text = fmt.Sprint(err); len(holders) > 0 {
				text = holders[0].Label
			}
			mu.Unlock()
		}
	}()
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		return text
	}, stop
}

// wantMonitor checks that the agent keeps the connection of Lease.Monitor open.
func wantMonitor(t *testing.T, lease *client.Lease) {
	t.Helper()
	conn, err := lease.Monitor(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	synctest.Sleep(2 * time.Second)
	_ = conn.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := conn.Read(make([]byte, 1)); !os.IsTimeout(err) {
		t.Errorf("the connection of Monitor has ended: %v", err)
	}
}

func TestRevokedTokenEndsAWaitAfterFiveMinutes(t *testing.T) {
	testsize.SkipUnlessFull(t)
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		file := filepath.Join(t.TempDir(), "token")
		caller := c.caller("web", client.Config{TokenFile: file})
		if _, err := caller.Lock(t.Context(), "x", client.Options{}); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("without the file: got %v", err)
		}
		_ = os.WriteFile(file, []byte(testToken), 0o600)
		holder := c.lockWith(caller, "x")
		c.rotate("restart", file, "the-next-token-of-a-test-0123456789")
		if _, err := c.caller("web", client.Config{TokenFile: file}).Lock(t.Context(), "y", client.Options{}); status.CodeOf(err) != status.CodeUnauthorized {
			t.Errorf("a token that has never worked: got %v, want unauthorized", err)
		}
		if _, err := caller.TryLock(t.Context(), "y", client.Options{}); !errors.Is(err, client.ErrRotating) || !strings.Contains(err.Error(), file) {
			t.Errorf("a new lease: got %v, want ErrRotating", err)
		}
		if err := holder.Unlock(t.Context()); err != nil {
			t.Errorf("the existing lease: %v", err)
		}
		began := time.Now()
		if _, err := caller.Lock(t.Context(), "y", client.Options{}); status.CodeOf(err) != status.CodeUnauthorized || time.Since(began).Round(time.Minute) != 5*time.Minute {
			t.Errorf("got %v after %v, want unauthorized after 5m", err, time.Since(began))
		}
	})
}
