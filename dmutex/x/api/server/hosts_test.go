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
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// hosts are three machines with an agent each, and the machine "web" without one, in virtual time.
type hosts struct {
	*rig

	tokens []string // The API tokens of the next agent that starts.
	agents map[string]*testAgent
}

func onHosts(t *testing.T, f func(t *testing.T, h *hosts)) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("clean restarts need Linux")
	}
	inRig(t, func(t *testing.T, r *rig) {
		h := &hosts{rig: r, tokens: []string{testToken}, agents: map[string]*testAgent{}}
		r.startNodes(lab.Options{Nodes: 3}, testTTL, map[string]string{"n01": t.TempDir(), "n02": t.TempDir(), "n03": t.TempDir()})
		for _, name := range agentHosts() {
			h.serve(name)
		}
		defer func() {
			for _, a := range h.agents {
				_ = a.http.Close()
				a.listener.process.Kill()
			}
			sleep(time.Minute)
		}()
		f(t, h)
	})
}

func (h *hosts) addr(host string) string { return h.net.Machine(host).Addr(apiPort) }

func (h *hosts) serve(host string) {
	cfg := h.configOf(host)
	cfg.Tokens, cfg.AnyHost = h.tokens, true
	h.agents[host] = h.startAgent(host, cfg)
}

// stop stops an agent cleanly, and returns the function that starts its successor.
func (h *hosts) stop(host string) (start func()) {
	if err := h.agents[host].Shutdown(h.t.Context(), func() error { return h.cluster.Node(host).Close(h.t.Context()) }); err != nil {
		h.t.Error(err)
	}
	return func() {
		if _, err := h.cluster.Restart(host); err != nil {
			h.t.Error(err)
		}
		h.serve(host)
	}
}

// caller returns a client on a host that lists all agents, unless cfg has an address.
func (h *hosts) caller(host string, cfg client.Config) *client.Client {
	if cfg.Addr == "" {
		cfg.Addr = h.addr("n01") + "," + h.addr("n02") + "," + h.addr("n03")
	}
	if cfg.TokenFile == "" {
		cfg.Token = testToken
	}
	cfg.IsOwnIP = func(ip netip.Addr) bool { return ip == netip.MustParseAddrPort(h.addr(host)).Addr() }
	cfg.Lookup = func(context.Context, string, string) (ips []netip.Addr, _ error) {
		for _, name := range agentHosts() {
			ips = append(ips, netip.MustParseAddrPort(h.addr(name)).Addr())
		}
		return ips, nil
	}
	if cfg.Dial == nil {
		cfg.Dial = h.net.Machine(host).Start().Dial
	}
	cfg.Host = host
	return client.New(cfg)
}

// lock acquires a lock until the end of the test, unless the test unlocks it.
func (h *hosts) lock(c *client.Client, name string) *client.Lease {
	lease, err := c.Lock(h.t.Context(), name, client.Options{MaxWait: 10 * time.Minute})
	if err != nil {
		h.t.Errorf("Lock: %v", err)
	}
	return lease
}

// wantLeaders checks on which hosts /leaderz is 200 for the lock x.
func (h *hosts) wantLeaders(when string, want ...string) {
	h.t.Helper()
	var got []string
	for _, host := range agentHosts() {
		request, _ := http.NewRequest(http.MethodOptions, "http://"+h.addr(host)+"/leaderz?lock=x", nil)
		response, err := (&http.Transport{DialContext: h.net.Machine("web").Start().Dial, DisableKeepAlives: true}).RoundTrip(request)
		if err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK {
			got = append(got, host)
		}
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("%s: /leaderz is 200 on %v, want %v", when, got, want)
	}
}

func TestCallersPreferTheirOwnHostAndSpreadOverTheOthers(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, addr := range []string{"", "agents.example:7980"} {
		onHosts(t, func(t *testing.T, h *hosts) {
			chosen := func(host string) map[string]int {
				counts := map[string]int{}
				for range 60 {
					sleep(time.Millisecond)
					lease := h.lock(h.caller(host, client.Config{Addr: addr}), "x")
					counts[lease.Agent()]++
					_ = lease.Unlock(t.Context())
				}
				return counts
			}
			remote := chosen("web")
			for _, host := range agentHosts() {
				if local := chosen(host); local[h.addr(host)] != 60 || remote[h.addr(host)] < 10 {
					t.Errorf("with the address %q, the callers on %s chose %v, and those on web %v", addr, host, local, remote)
				}
			}
			h.stop("n01")
			if others := chosen("n01"); others[h.addr("n02")] < 15 || others[h.addr("n03")] < 15 {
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
	for what, silence := range map[string]func(*hosts) (undo func()){
		"paused": func(h *hosts) func() { return h.agents["n01"].listener.process.Pause() },
		"unreachable": func(h *hosts) func() {
			h.net.Isolate("n01")
			return h.net.Heal
		},
	} {
		for name, call := range everyCall() {
			t.Run(what+"/"+name, func(t *testing.T) {
				onHosts(t, func(t *testing.T, h *hosts) {
					// The caller prefers n01, and has used it a moment ago.
					c := h.caller("n01", client.Config{Dial: h.net.Machine("web").Start().Dial})
					_, _ = c.Status(t.Context())
					undo := silence(h)
					for _, limit := range []time.Duration{300 * time.Millisecond, 100 * time.Millisecond} {
						began := time.Now()
						if err := call(t.Context(), c); err != nil || time.Since(began) > limit {
							t.Errorf("got %v after %v, want a result within %v", err, time.Since(began), limit)
						}
					}
					undo()
					if sleep(testTTL); h.cluster.Node("n01").Status().Acquired != 0 {
						t.Error("the silent agent has received a request for a lock")
					}
				})
			})
		}
	}
}

func TestStandbyReturnsToItsLocalAgent(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, time.Minute} {
		onHosts(t, func(t *testing.T, h *hosts) {
			leader := h.lock(h.caller("n02", client.Config{}), "x")
			standby := inBackground(func() *client.Lease { return h.lock(h.caller("n01", client.Config{}), "x") })
			sleep(testTTL)
			start := h.stop("n01")
			if sleep(outage); h.cluster.Node("n02").Status().Waiting+h.cluster.Node("n03").Status().Waiting != 1 {
				t.Error("the standby does not wait at another agent")
			}
			start()
			for h.cluster.Node("n01").Ready() != nil {
				sleep(10 * time.Millisecond)
			}
			sleep(300 * time.Millisecond)
			released := time.Now()
			_ = leader.Unlock(t.Context())
			lease := <-standby
			if lease.Agent() != h.addr("n01") || time.Since(released) > 100*time.Millisecond {
				t.Errorf("after an outage of %v, the lease came from %s after %v", outage, lease.Agent(), time.Since(released))
			}
			h.wantLeaders("after the return", "n01")
			_ = lease.Unlock(t.Context())
			if sleep(time.Second); h.cluster.Node("n03").Status().Acquired+h.cluster.Node("n02").Status().Acquired != 1 {
				t.Error("a remote agent has acquired the lock for the standby too")
			}
		})
	}
}

func TestChosenSuccessorStaysAtItsRemoteAgent(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		operator := h.caller("n02", client.Config{})
		leader := h.lock(operator, "x")
		other := inBackground(func() *client.Lease { return h.lock(h.caller("n03", client.Config{}), "x") })
		start := h.stop("n01")
		sleep(testTTL)
		chosen := inBackground(func() *client.Lease { return h.lock(h.caller("n01", client.Config{}), "x") })
		sleep(testTTL)
		if err := operator.RequestStepDown(t.Context(), "x", leader.ID(), "ann", "n01"); err != nil {
			t.Error(err)
		}
		start()
		sleep(3 * testTTL)
		if lock, _ := operator.InspectLock(t.Context(), "x"); !lock.Holders[0].SteppingDown {
			t.Errorf("an inspection shows %+v, want that the holder is stepping down", lock.Holders[0])
		}
		_ = leader.Unlock(t.Context())
		select {
		case lease := <-chosen:
			sleep(100 * time.Millisecond)
			if lease.Agent() == h.addr("n01") {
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
	onHosts(t, func(t *testing.T, h *hosts) {
		leader, process := h.lock(h.caller("n03", client.Config{}), "x"), h.net.Machine("n01").Start()
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := process.Dial(ctx, network, addr)
			if err == nil && addr == h.addr("n01") {
				return refusingConn{conn}, nil
			}
			return conn, err
		}
		standby := inBackground(func() *client.Lease {
			return h.lock(h.caller("n01", client.Config{Addr: h.addr("n01") + "," + h.addr("n02"), Dial: dial}), "x")
		})
		sleep(20 * time.Second)
		table := h.agents["n02"].leases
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
	onHosts(t, func(t *testing.T, h *hosts) {
		for holder, want := range map[string][]string{"n01": {"n01"}, "n03": {"n03"}, "web": nil} {
			lease := h.lock(h.caller(holder, client.Config{}), "x")
			h.wantLeaders("with a holder on "+holder, want...)
			for _, host := range agentHosts() {
				h.stop(host)()
				sleep(time.Second)
				h.wantLeaders("with a holder on "+holder+", after a restart of "+host, want...)
			}
			if err := lease.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLeaderCheckDoesNotKnowTheLeasesOfOtherAgents(t *testing.T) {
	onHosts(t, func(t *testing.T, h *hosts) {
		start := h.stop("n01")
		lease := h.lock(h.caller("n01", client.Config{}), "x")
		start()
		for range 3 {
			sleep(testTTL)
			h.wantLeaders("with a holder on n01 whose lease is from " + lease.Agent())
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
			onHosts(t, func(t *testing.T, h *hosts) {
				file := filepath.Join(t.TempDir(), "token")
				write := func(text string) { _ = os.WriteFile(file, []byte(text), 0o600) }
				write("# The token of the tests.\n\n" + testToken + "\n")
				c := h.caller("web", client.Config{TokenFile: file})
				holder := h.lock(c, "x")
				waiter := inBackground(func() *client.Lease {
					lease, err := c.Lock(t.Context(), "x", client.Options{Label: "waiter", MaxWait: time.Hour})
					if err != nil {
						t.Errorf("the waiter: %v", err)
					}
					return lease
				})
				latest, stopWatching := follow(t, c)
				for step := range strings.FieldsSeq(steps) {
					if text, ok := map[string]string{"write": next, "write-other": next + "2", "half": next[:20], "empty": "", "binary": "\x00\x00"}[step]; ok {
						write(text)
					}
					h.rotate(step, file, next)
					sleep(2 * testTTL)
				}
				for name, call := range everyCall() {
					if err := call(t.Context(), c); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
				wantMonitor(t, holder)
				if err := holder.Unlock(t.Context()); err != nil {
					t.Errorf("the holder: %v", err)
				}
				if lease := <-waiter; lease != nil {
					if sleep(time.Second); latest() != "waiter" {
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
func (h *hosts) rotate(step, file, token string) {
	for _, host := range agentHosts() {
		switch {
		case step == "remove":
			_ = os.Remove(file)
		case step == "reload", step == "reload-one" && host == "n02":
			h.agents[host].SetTokens(token)
		case step == "restart":
			h.tokens = []string{token}
			h.stop(host)()
			sleep(testTTL)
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
	sleep(2 * time.Second)
	_ = conn.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := conn.Read(make([]byte, 1)); !os.IsTimeout(err) {
		t.Errorf("the connection of Monitor has ended: %v", err)
	}
}

func TestRevokedTokenEndsAWaitAfterFiveMinutes(t *testing.T) {
	testsize.SkipUnlessFull(t)
	onHosts(t, func(t *testing.T, h *hosts) {
		file := filepath.Join(t.TempDir(), "token")
		c := h.caller("web", client.Config{TokenFile: file})
		if _, err := c.Lock(t.Context(), "x", client.Options{}); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("without the file: got %v", err)
		}
		_ = os.WriteFile(file, []byte(testToken), 0o600)
		holder := h.lock(c, "x")
		h.rotate("restart", file, "the-next-token-of-a-test-0123456789")
		if _, err := h.caller("web", client.Config{TokenFile: file}).Lock(t.Context(), "y", client.Options{}); status.CodeOf(err) != status.CodeUnauthorized {
			t.Errorf("a token that has never worked: got %v, want unauthorized", err)
		}
		if _, err := c.TryLock(t.Context(), "y", client.Options{}); !errors.Is(err, client.ErrRotating) || !strings.Contains(err.Error(), file) {
			t.Errorf("a new lease: got %v, want ErrRotating", err)
		}
		if err := holder.Unlock(t.Context()); err != nil {
			t.Errorf("the existing lease: %v", err)
		}
		began := time.Now()
		if _, err := c.Lock(t.Context(), "y", client.Options{}); status.CodeOf(err) != status.CodeUnauthorized || time.Since(began).Round(time.Minute) != 5*time.Minute {
			t.Errorf("got %v after %v, want unauthorized after 5m", err, time.Since(began))
		}
	})
}
