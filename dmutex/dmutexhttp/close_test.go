package dmutexhttp_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
)

// beginClose closes the node in the background, with a time limit.
func (s *site) beginClose(limit time.Duration) <-chan error {
	closed := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(s.t.Context(), limit)
		defer cancel()
		closed <- s.node.Close(ctx)
	}()
	time.Sleep(100 * time.Millisecond)
	return closed
}

// wantEnded checks that a blocked call has returned with a status.
func (s *site) wantEnded(what string, call <-chan reply, status int) reply {
	s.t.Helper()
	select {
	case r := <-call:
		if r.status != status {
			s.t.Errorf("%s: got %d %s, want %d", what, r.status, r.text, status)
		}
		return r
	default:
		s.t.Fatalf("%s still blocks", what)
		return reply{}
	}
}

// wantStopped checks that the handler has stopped with its node.
func (s *site) wantStopped() {
	s.t.Helper()
	<-s.node.Done()
	if _, err := dmutexhttp.NewHandler(s.node, dmutexhttp.Options{}); !errors.Is(err, dmutex.ErrClosed) {
		s.t.Errorf("NewHandler: got %v, want ErrClosed", err)
	}
	if err := s.handler.Serve(s.listen(7980)); !errors.Is(err, dmutex.ErrClosed) { // The port is free again.
		s.t.Errorf("a late Serve: %v", err)
	}
	if s.served != nil {
		if err := <-s.served; !errors.Is(err, dmutex.ErrClosed) {
			s.t.Errorf("Serve: %v", err)
		}
		return
	}
	for _, path := range []string{"/v1/status", "/healthz", "/readyz"} {
		if got := s.want(503, "GET", path, ""); got.Code != "closed" {
			s.t.Errorf("%s: %s", path, got.text)
		}
	}
}

func TestHolderFinishesWhileTheNodeCloses(t *testing.T) {
	bothWays(t, func(t *testing.T, s *site) {
		lease := s.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		sequence := 0
		store := func(method, call, body string) {
			t.Helper()
			sequence++
			s.want(200, method, "/v1/locks/x/"+call, body, "Lease-Secret: "+lease.Secret, "Lease-Sequence: "+strconv.Itoa(sequence))
		}
		store("POST", "begin", fmt.Sprintf(`{"period":"ever","asked":%q,"now":%[1]q}`, time.Now().Format(time.RFC3339Nano)))
		index := s.want(200, "GET", "/v1/locks/x/holders", "").Index
		watch := s.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		waiter := s.start("POST", "/v1/locks/x/acquire", `{"wait_ms":600000}`)
		follower := s.start("GET", "/v1/locks/x/holders?index="+index, "")

		closed := s.beginClose(time.Hour)
		if got := s.wantEnded("the watch", watch, 200); !got.StepDown.Draining {
			t.Errorf("the holder is not asked to step down: %s", got.text)
		}
		s.wantEnded("the waiter", waiter, 503)
		s.wantEnded("the follower", follower, 503)
		s.want(503, "POST", "/v1/locks/y/acquire", `{}`)
		s.want(503, "GET", "/readyz", "")
		s.want(200, "GET", "/healthz", "")
		for range 24 { // This is longer than an agent waits.
			time.Sleep(ttl / 3)
			s.want(200, "POST", "/v1/locks/x/renew", lease.with(""))
			if s.isFree("x") || len(closed) > 0 {
				t.Fatal("Close has not waited for the holder")
			}
		}
		store("PUT", "value", `{"data":"NDI="}`)
		store("POST", "finish", fmt.Sprintf(`{"state":"succeeded","now":%q}`, time.Now().Format(time.RFC3339Nano)))
		released := time.Now()
		s.want(200, "POST", "/v1/locks/x/release", lease.with(""))
		if err := <-closed; err != nil || time.Since(released) > time.Second || !s.isFree("x") {
			t.Errorf("Close has returned %v, %v after the release, or the lock is not free", err, time.Since(released))
		}
		s.wantStopped()
	})
}

func TestVanishedCallerDelaysCloseUntilItsExpiry(t *testing.T) {
	bothWays(t, func(t *testing.T, s *site) {
		lease := s.want(200, "POST", "/v1/locks/x/acquire", `{"ttl_ms":3600000}`)
		s.want(200, "POST", "/v1/locks/x/renew", lease.with(""))
		began := time.Now()
		err := <-s.beginClose(time.Hour)
		if took := time.Since(began); err != nil || took < ttl || took > ttl+time.Second {
			t.Errorf("Close has returned %v after %v, want nil after the TTL", err, took)
		}
		s.wantStopped()
	})
}

// If Close runs out of time, the lock stays held for as long as the last response has promised.
func TestCloseKeepsTheLockOfASlowHolder(t *testing.T) {
	bothWays(t, func(t *testing.T, s *site) {
		lease := s.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		closed := s.beginClose(2 * time.Second)
		promised := time.Now().Add(time.Duration(s.want(200, "POST", "/v1/locks/x/renew", lease.with("")).ValidMS) * time.Millisecond)
		watch := s.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		if err := <-closed; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close: got %v, want its context's error", err)
		}
		s.wantStopped()
		time.Sleep(100 * time.Millisecond)
		s.wantEnded("the watch", watch, 409)
		if _, err := s.cluster.Node("n02").Mutex("x").Lock(t.Context()); err != nil || time.Now().Before(promised) {
			t.Errorf("another node has the lock %v before the end of the promise (error: %v)", time.Until(promised), err)
		}
		s.cluster.Kill("n02")
	})
}

func TestHandlerStopsWithANodeThatFails(t *testing.T) {
	bothWays(t, func(t *testing.T, s *site) {
		lease := s.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		watch := s.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		waiter := s.start("POST", "/v1/locks/x/acquire", `{"wait_ms":600000}`)
		idle, err := s.dial(t.Context(), "tcp", s.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer idle.Close()
		s.cluster.Kill("n01")
		s.wantStopped()
		time.Sleep(100 * time.Millisecond)
		s.wantEnded("the waiter", waiter, 503)
		if len(watch) == 0 {
			t.Error("the watch still blocks")
		}
	})
}

func TestRemoteLeaderSavesItsStateWhileTheNodeCloses(t *testing.T) {
	bothWays(t, func(t *testing.T, s *site) {
		locks, err := dmutex.Connect(dmutex.Remote{Addr: s.addr, Token: token, Dial: s.dial})
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close(t.Context())
		saved := make(chan error, 1)
		go locks.Mutex("x").Lead(t.Context(), func(ctx context.Context, lease *dmutex.Lease) error {
			<-ctx.Done()
			time.Sleep(4 * ttl)
			saved <- lease.Update(lease.Context(), func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("42")} })
			return nil
		})
		time.Sleep(time.Second)
		if err := errors.Join(<-s.beginClose(time.Hour), <-saved); err != nil || !s.isFree("x") {
			t.Errorf("got %v, or the lock is not free", err)
		}
		if value, err := s.cluster.Node("n02").Mutex("x").Peek(t.Context()); string(value.Data) != "42" {
			t.Errorf("the value is %q (error: %v)", value.Data, err)
		}
	})
}
