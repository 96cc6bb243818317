package server

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// These tests run package client against a real agent.

func TestClientRenewsItsLeaseUntilUnlock(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		lease := c.lock(client.Options{Label: "backup"})
		for range 100 {
			if synctest.Sleep(testTTL / 10); lease.Remaining() < testTTL/2 {
				t.Fatalf("only %v remain", lease.Remaining())
			}
		}
		if token, err := lease.Token(t.Context()); token == 0 {
			t.Errorf("got no token: %v", err)
		}
		_, err := c.client.Lock(t.Context(), "x", client.Options{MaxWait: 5 * time.Second})
		if busy, _ := errors.AsType[*status.Error](err); !errors.Is(err, status.CodeBusy) || busy.Label != "backup" {
			t.Errorf("a second caller got %v, want busy with the holder's label", err)
		}
		c.unlock(lease)
		c.wantHeld(false, "after Unlock")
		if cause := context.Cause(lease.Context()); !errors.Is(cause, client.ErrUnlocked) || lease.Remaining() != 0 {
			t.Errorf("got the cause %v with %v remaining", cause, lease.Remaining())
		}
	})
}

func TestShortLeasesWithTokensShareOneConnection(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		var dials atomic.Int32
		c.client = client.New(client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return c.dial(ctx, network, addr)
		}})
		done, cancel := context.WithCancel(t.Context())
		cancel()
		for range 10 {
			lease := c.lock(client.Options{PrefetchToken: true})
			if _, err := lease.Token(done); err != nil {
				t.Errorf("the token did not come with the lease: %v", err)
			}
			c.unlock(lease)
			synctest.Sleep(0)
		}
		if dials.Load() != 1 {
			t.Errorf("got %d connections, want 1", dials.Load())
		}
	})
}

func TestClientContextEndsBeforeARivalAcquiresTheLock(t *testing.T) {
	for name, fault := range map[string]func(c *cluster){
		"partition":        func(c *cluster) { c.nodes.Links().Isolate("n01") },
		"agent is stopped": (*cluster).stop,
		"agent's API dies": func(c *cluster) { _ = c.server.http.server.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
				lease := c.lock(client.Options{})
				ctx := lease.Context()
				fault(c)
				c.rival("n02")
				if !errors.Is(context.Cause(ctx), status.CodeLost) || !errors.Is(lease.Unlock(t.Context()), status.CodeLost) {
					t.Errorf("got the cause %v, want a loss from the context and from Unlock", context.Cause(ctx))
				}
			})
		})
	}
}

func TestClientWithItsOwnClockGetsAUsableLeaseAfterAWait(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		c.want("200", "x/acquire", `{"ttl_ms":1900}`)
		c.client = client.New(client.Config{Dial: c.dial})
		lease := c.lock(client.Options{})
		if lease.Remaining() < testTTL/2 {
			t.Errorf("only %v remain", lease.Remaining())
		}
		c.unlock(lease)
	})
}

func TestCanceledLockLeavesTheQueue(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		holder := c.lock(client.Options{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.client.Lock(ctx, "x", client.Options{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		c.unlock(holder)
		synctest.Sleep(0)
		c.wantHeld(false, "after the waiter was canceled")
	})
}

func TestClientsKeepLeaseAndQueueOrderAcrossRestarts(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		holder := c.lock(client.Options{PrefetchToken: true})
		var waiters []<-chan *client.Lease
		for range 4 {
			waiters = append(waiters, inBackground(func() *client.Lease { return c.lock(client.Options{}) }))
			synctest.Sleep(7 * time.Millisecond)
		}
		c.restart()
		synctest.Sleep(2 * testTTL)
		c.stop()
		unlocked := inBackground(func() error { return holder.Unlock(t.Context()) })
		c.start()
		if err := <-unlocked; err != nil {
			t.Errorf("Unlock during a restart: %v", err)
		}
		for i, waiter := range waiters {
			if synctest.Sleep(time.Second); len(waiter) == 0 {
				t.Fatalf("waiter %d has lost its place", i)
			}
			c.unlock(<-waiter)
		}
	})
}

// The members still honor the lease, so a command has time to clean up.
func TestClientKeepsItsDeadlineIfTheAgentForgetsTheLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		lease := c.lock(client.Options{})
		deadline := lease.Deadline()
		_ = c.server.http.server.Close()
		c.nodes.Kill("n01")
		c.start()
		synctest.Sleep(testTTL / 2)
		if lease.Context().Err() != nil || lease.Deadline() != deadline {
			t.Errorf("got %v and the deadline %v, want the unchanged deadline %v", lease.Context().Err(), lease.Deadline(), deadline)
		}
		<-lease.Context().Done()
	})
}
