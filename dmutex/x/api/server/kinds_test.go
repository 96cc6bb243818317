package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// These tests cover semaphores, shared locks, several locks, and the health check for a leader.

// hold acquires a lock on another node than the agent's.
func (c *cluster) hold(node, name string, opts ...dmutex.Option) *dmutex.Lease {
	c.t.Helper()
	lease, err := c.nodes.Node(node).Mutex(name, opts...).Lock(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return lease
}

// get makes a GET request without a connection, and returns the status and the body.
func (c *cluster) get(target string) (int, string) {
	w := httptest.NewRecorder()
	checked(c.t, c.server.Handler()).ServeHTTP(w, httptest.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://localhost"+target, nil))
	return w.Code, w.Body.String()
}

func TestSlotsAndReadersSurviveARestart(t *testing.T) {
	for name, opts := range map[string]client.Options{"slots": {Limit: 2}, "readers": {Shared: true, PrefetchToken: true}} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
				first, second := c.lock(opts), c.lock(opts)
				if opts.Limit > 0 && first.Slot()*second.Slot() != 2 || opts.Shared && first.Slot() != 0 {
					t.Errorf("got the slots %d and %d", first.Slot(), second.Slot())
				}
				waiter := inBackground(func() *client.Lease { return c.lock(client.Options{Limit: opts.Limit}) })
				synctest.Sleep(time.Second)
				c.restart()
				synctest.Sleep(3 * testTTL)
				if code, _ := c.get("/leaderz?lock=x"); code != http.StatusServiceUnavailable || len(waiter) > 0 {
					t.Errorf("after the restart, /leaderz has status %d, and %d waiters hold the lock", code, len(waiter))
				}
				c.unlock(second)
				if opts.Shared {
					c.unlock(first)
				} else {
					defer c.unlock(first)
				}
				next := <-waiter
				if next.Slot() != second.Slot() {
					t.Errorf("the waiter has slot %d, want %d", next.Slot(), second.Slot())
				}
				c.unlock(next)
			})
		})
	}
}

func TestCallsThatNeedAnExclusiveLeaseAreRefused(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		for _, body := range []string{
			`{"limit":-1}`, `{"limit":257}`, `{"limit":2,"shared":true}`, `{"shared":true,"token":true}`, `{"shared":true,"token_wait_ms":9}`,
		} {
			c.want("400 bad_request", "x/acquire", body)
		}
		for _, opts := range []client.Options{{Limit: 1}, {Limit: 3}, {Shared: true}} {
			lease := c.lock(opts)
			_, readErr := lease.Value(t.Context())
			_, writeErr := lease.SetValue(t.Context(), client.Write{Data: []byte("1")})
			opts.Job = asJob().Job
			_, dueErr := c.client.TryLock(t.Context(), "y", opts)
			doneErr := lease.FinishJob(t.Context(), nil)
			for _, err := range []error{readErr, writeErr, dueErr, doneErr} {
				if status.CodeOf(err) != status.CodeBadRequest {
					t.Errorf("%+v: got %v, want a bad request", opts, err)
				}
			}
			if token, err := lease.Token(t.Context()); (status.CodeOf(err) == status.CodeBadRequest) != opts.Shared || (token == 0) != opts.Shared {
				t.Errorf("%+v: got the token %d and %v", opts, token, err)
			}
			c.unlock(lease)
		}
	})
}

func TestWarningAboutAnotherLimitArrivesBeforeThePollEnds(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		holder, warning := c.lock(client.Options{Limit: 1}), ""
		other := c.lock(client.Options{Limit: 2})
		waiter := inBackground(func() *client.Lease {
			return c.lock(client.Options{Limit: 2, OnWaiting: func(w *status.Error) { warning = w.Warning }})
		})
		synctest.Sleep(testTTL / 10)
		c.unlock(holder)
		c.unlock(<-waiter)
		c.unlock(other)
		if !strings.Contains(warning, "limit") {
			t.Errorf("got the warning %q", warning)
		}
	})
}

func TestOnlyTheAgentOfAValidExclusiveLeaseIsTheLeader(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		want := func(want int, when string) {
			t.Helper()
			c.server.SetTokens(testToken)
			defer c.server.SetTokens()
			if code, body := c.get("/leaderz?lock=x"); code != want || strings.Contains(body, "n0") {
				t.Errorf("%s: got %d %s, want %d and no names", when, code, body, want)
			}
		}
		elsewhere := c.hold("n02", "x")
		waiter := inBackground(func() *client.Lease { return c.lock(client.Options{}) })
		want(503, "while another node holds the lock")
		_ = elsewhere.Unlock()
		lease := <-waiter
		want(200, "while the lock is held")
		c.restart()
		want(200, "after a restart")
		c.unlock(lease)
		want(503, "after the release")
		for _, opts := range []client.Options{{Limit: 1}, {Shared: true}} {
			lease = c.lock(opts)
			want(503, fmt.Sprintf("with %+v", opts))
			c.unlock(lease)
		}
		c.lock(client.Options{})
		c.nodes.Links().Isolate("n01")
		c.rival("n02")
		want(503, "when another node has acquired the lock after a partition")
	})
}

func TestProbesAcceptTheDefaultRequestOfHAProxy(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.server.SetTokens(testToken)
		for target, want := range map[string]int{"/leaderz?lock=x": 503, "/leaderz": 400, "/readyz": 200, "/healthz": 200, "/v1/status": 403} {
			for _, method := range []string{"GET", "HEAD", "OPTIONS"} {
				if code, body := s.listener.raw(method + " " + target + " HTTP/1.0\r\n\r\n"); code != want {
					t.Errorf("%s %s: got %d %s, want %d", method, target, code, body, want)
				}
			}
		}
	})
}

func (c *cluster) lockAll(locks map[string]client.Options) <-chan client.Leases {
	return inBackground(func() client.Leases {
		leases, err := c.client.LockAll(c.t.Context(), locks)
		if err != nil {
			c.t.Errorf("LockAll: %v", err)
		}
		return leases
	})
}

func (c *cluster) force(name string) {
	c.t.Helper()
	lock, _ := c.client.InspectLock(c.t.Context(), name)
	if _, err := c.client.ForceUnlock(c.t.Context(), name, lock.Holders[0].LeaseID, "ann"); err != nil {
		c.t.Error(err)
	}
	synctest.Sleep(testTTL / 10)
}

func TestLockAllBeginsAgainIfAnEarlierLockIsLost(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		blocker := c.hold("n02", "y")
		result := c.lockAll(map[string]client.Options{"z": {}, "y": {Shared: true}, "x": {}})
		synctest.Sleep(2 * testTTL)
		c.wantHeld(true, "during the wait for y")
		if lock, _ := c.client.InspectLock(t.Context(), "z"); len(lock.Holders) > 0 {
			t.Error("z was acquired before y")
		}
		c.force("x")
		c.wantHeld(true, "after x was forced during the wait for y")
		_ = blocker.Unlock()
		leases := <-result
		ctx := leases.Context()
		if ctx.Err() != nil || len(leases) != 3 {
			t.Fatalf("got %d leases and %v", len(leases), context.Cause(ctx))
		}
		c.force("z")
		if !errors.Is(context.Cause(ctx), status.CodeLost) || !errors.Is(leases.Unlock(t.Context()), status.CodeLost) {
			t.Errorf("got the cause %v, want a loss from the context and from Unlock", context.Cause(ctx))
		}
		c.wantHeld(false, "after Unlock")
	})
}

// The context of a supervised lease does not end if a crashed agent forgets that lease.
func TestLockAllNeverReturnsAnExpiredSupervisedLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		blocker, opts := c.hold("n02", "y"), client.Options{Process: wire.Process{PID: callerPID, Start: callerPID}}
		result := c.lockAll(map[string]client.Options{"x": opts, "y": opts})
		synctest.Sleep(time.Second)
		_ = c.server.http.server.Close()
		c.nodes.Kill("n01")
		c.start()
		synctest.Sleep(3 * testTTL)
		_ = blocker.Unlock()
		leases := <-result
		c.wantHeld(true, "after LockAll")
		if err := leases.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestFailedLockAllHoldsNothingAndWaitsOnlyOnce(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		first, blocker := c.hold("n02", "x"), c.hold("n02", "y")
		defer func() { _ = blocker.Unlock() }()
		time.AfterFunc(4*time.Second, func() { _ = first.Unlock() })
		began, opts := time.Now(), client.Options{MaxWait: 5 * time.Second}
		for _, lock := range []func(context.Context, map[string]client.Options) (client.Leases, error){c.client.LockAll, c.client.TryLockAll} {
			if _, err := lock(t.Context(), map[string]client.Options{"x": opts, "y": opts}); !errors.Is(err, status.CodeBusy) || time.Since(began) > 6*time.Second {
				t.Errorf("got %v after %v, want busy after 5s", err, time.Since(began))
			}
			c.wantHeld(false, "after the failure")
		}
	})
}

func TestLockAllDoesNotDelayAnAgentThatDrains(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		blocker := c.hold("n02", "y")
		defer func() { _ = blocker.Unlock() }()
		go func() { _, _ = c.client.LockAll(t.Context(), map[string]client.Options{"x": {}, "y": {}}) }()
		synctest.Sleep(time.Second)
		began := time.Now()
		if c.stop(); time.Since(began) > testTTL {
			t.Errorf("the agent stopped after %v", time.Since(began))
		}
	})
}

// "dmutex lock" makes the same calls as the client here.
func TestTokenTakesNoRoundTripOfItsOwn(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	inCluster(t, clusterOptions{members: 5, state: onDisk}, func(t *testing.T, c *cluster) {
		c.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
		takes := func(roundTrips time.Duration, what string, f func()) {
			t.Helper()
			synctest.Sleep(2 * testTTL)
			began := time.Now()
			if f(); time.Since(began) != roundTrips*roundTrip {
				t.Errorf("%s took %v, want %v", what, time.Since(began), roundTrips*roundTrip)
			}
		}
		for i, body := range []string{`"token":true`, `"token":true,"wait_ms":1000`, `"token_wait_ms":500`, `"token":true,"brief":true`} {
			takes(1, body, func() {
				if c.want("200", fmt.Sprint(i, "/acquire"), "{"+body+"}").Token == 0 {
					t.Errorf("%s: the response has no token", body)
				}
			})
		}
		mutex, slot := client.Options{PrefetchToken: true}, client.Options{PrefetchToken: true, Limit: 3}
		for _, locks := range []map[string]client.Options{{"a": mutex}, {"s": slot}, {"a": mutex, "b": mutex}} {
			for _, lock := range []func(context.Context, map[string]client.Options) (client.Leases, error){c.client.LockAll, c.client.TryLockAll} {
				takes(time.Duration(len(locks)), fmt.Sprint(slices.Collect(maps.Keys(locks))), func() {
					leases, err := lock(t.Context(), locks)
					for _, lease := range leases {
						_, tokenErr := lease.Token(t.Context())
						err = errors.Join(err, tokenErr)
					}
					if err := errors.Join(err, leases.Unlock(t.Context())); err != nil {
						t.Error(err)
					}
				})
			}
		}
	})
}
