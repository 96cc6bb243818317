package server

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// These tests run package client against a real agent.

func TestClientRenewsItsLeaseUntilUnlock(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		lease := s.lock(client.Options{Label: "backup"})
		for range 100 {
			if sleep(testTTL / 10); lease.Remaining() < testTTL/2 {
				t.Fatalf("only %v remain", lease.Remaining())
			}
		}
		if token, err := lease.Token(t.Context()); token == 0 {
			t.Errorf("got no token: %v", err)
		}
		_, err := s.client.Lock(t.Context(), "x", client.Options{MaxWait: 5 * time.Second})
		if busy, _ := errors.AsType[*status.Error](err); !errors.Is(err, status.CodeBusy) || busy.Label != "backup" {
			t.Errorf("a second caller got %v, want busy with the holder's label", err)
		}
		s.unlock(lease)
		s.wantHeld(false, "after Unlock")
		if cause := context.Cause(lease.Context()); !errors.Is(cause, client.ErrUnlocked) || lease.Remaining() != 0 {
			t.Errorf("got the cause %v with %v remaining", cause, lease.Remaining())
		}
	})
}

func TestShortLeasesWithTokensShareOneConnection(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		var dials atomic.Int32
		s.client = client.New(client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return s.dial(ctx, network, addr)
		}})
		done, cancel := context.WithCancel(t.Context())
		cancel()
		for range 10 {
			lease := s.lock(client.Options{PrefetchToken: true})
			if _, err := lease.Token(done); err != nil {
				t.Errorf("the token did not come with the lease: %v", err)
			}
			s.unlock(lease)
			sleep(0)
		}
		if dials.Load() != 1 {
			t.Errorf("got %d connections, want 1", dials.Load())
		}
	})
}

func TestClientContextEndsBeforeARivalAcquiresTheLock(t *testing.T) {
	for name, fault := range map[string]func(s *site){
		"partition":        func(s *site) { s.cluster.Links().Isolate("n01") },
		"agent is stopped": (*site).stop,
		"agent's API dies": func(s *site) { _ = s.server.http.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			atSite(t, 3, true, func(t *testing.T, s *site) {
				lease := s.lock(client.Options{})
				ctx := lease.Context()
				fault(s)
				s.rival("n02")
				if !errors.Is(context.Cause(ctx), status.CodeLost) || !errors.Is(lease.Unlock(t.Context()), status.CodeLost) {
					t.Errorf("got the cause %v, want a loss from the context and from Unlock", context.Cause(ctx))
				}
			})
		})
	}
}

func TestClientWithItsOwnClockGetsAUsableLeaseAfterAWait(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		s.want("200", "x/acquire", `{"ttl_ms":1900}`)
		s.client = client.New(client.Config{Dial: s.dial})
		lease := s.lock(client.Options{})
		if lease.Remaining() < testTTL/2 {
			t.Errorf("only %v remain", lease.Remaining())
		}
		s.unlock(lease)
	})
}

func TestCanceledLockLeavesTheQueue(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		holder := s.lock(client.Options{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.client.Lock(ctx, "x", client.Options{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		s.unlock(holder)
		sleep(0)
		s.wantHeld(false, "after the waiter was canceled")
	})
}

func TestClientsKeepLeaseAndQueueOrderAcrossRestarts(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		holder := s.lock(client.Options{PrefetchToken: true})
		var waiters []<-chan *client.Lease
		for range 4 {
			waiters = append(waiters, inBackground(func() *client.Lease { return s.lock(client.Options{}) }))
			sleep(7 * time.Millisecond)
		}
		s.restart()
		sleep(2 * testTTL)
		s.stop()
		unlocked := inBackground(func() error { return holder.Unlock(t.Context()) })
		s.start()
		if err := <-unlocked; err != nil {
			t.Errorf("Unlock during a restart: %v", err)
		}
		for i, waiter := range waiters {
			if sleep(time.Second); len(waiter) == 0 {
				t.Fatalf("waiter %d has lost its place", i)
			}
			s.unlock(<-waiter)
		}
	})
}

// The members still honor the lease, so a command has time to clean up.
func TestClientKeepsItsDeadlineIfTheAgentForgetsTheLease(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		lease := s.lock(client.Options{})
		deadline := lease.Deadline()
		_ = s.server.http.Close()
		s.cluster.Kill("n01")
		s.start()
		sleep(testTTL / 2)
		if lease.Context().Err() != nil || lease.Deadline() != deadline {
			t.Errorf("got %v and the deadline %v, want the unchanged deadline %v", lease.Context().Err(), lease.Deadline(), deadline)
		}
		<-lease.Context().Done()
	})
}
