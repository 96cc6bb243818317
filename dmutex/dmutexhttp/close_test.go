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
func (api *embeddedAPI) beginClose(limit time.Duration) <-chan error {
	closed := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(api.t.Context(), limit)
		defer cancel()
		closed <- api.node.Close(ctx)
	}()
	time.Sleep(100 * time.Millisecond)
	return closed
}

// wantEnded checks that a blocked call has returned with a status.
func (api *embeddedAPI) wantEnded(what string, call <-chan reply, status int) reply {
	api.t.Helper()
	select {
	case r := <-call:
		if r.status != status {
			api.t.Errorf("%s: got %d %s, want %d", what, r.status, r.text, status)
		}
		return r
	default:
		api.t.Fatalf("%s still blocks", what)
		return reply{}
	}
}

// wantStopped checks that the handler has stopped with its node.
func (api *embeddedAPI) wantStopped() {
	api.t.Helper()
	<-api.node.Done()
	if _, err := dmutexhttp.NewHandler(api.node, dmutexhttp.Options{}); !errors.Is(err, dmutex.ErrClosed) {
		api.t.Errorf("NewHandler: got %v, want ErrClosed", err)
	}
	if err := api.handler.Serve(api.listen(7980)); !errors.Is(err, dmutex.ErrClosed) { // The port is free again.
		api.t.Errorf("a late Serve: %v", err)
	}
	if api.served != nil {
		if err := <-api.served; !errors.Is(err, dmutex.ErrClosed) {
			api.t.Errorf("Serve: %v", err)
		}
		return
	}
	for _, path := range []string{"/v1/status", "/healthz", "/readyz"} {
		if got := api.want(503, "GET", path, ""); got.Code != "closed" {
			api.t.Errorf("%s: %s", path, got.text)
		}
	}
}

func TestHolderFinishesWhileTheNodeCloses(t *testing.T) {
	bothWays(t, func(t *testing.T, api *embeddedAPI) {
		lease := api.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		sequence := 0
		store := func(method, call, body string) {
			t.Helper()
			sequence++
			api.want(200, method, "/v1/locks/x/"+call, body, "Lease-Secret: "+lease.Secret, "Lease-Sequence: "+strconv.Itoa(sequence))
		}
		store("POST", "begin", fmt.Sprintf(`{"period":"ever","asked":%q,"now":%[1]q}`, time.Now().Format(time.RFC3339Nano)))
		index := api.want(200, "GET", "/v1/locks/x/holders", "").Index
		watch := api.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		waiter := api.start("POST", "/v1/locks/x/acquire", `{"wait_ms":600000}`)
		follower := api.start("GET", "/v1/locks/x/holders?index="+index, "")

		closed := api.beginClose(time.Hour)
		if got := api.wantEnded("the watch", watch, 200); !got.StepDown.Draining {
			t.Errorf("the holder is not asked to step down: %s", got.text)
		}
		api.wantEnded("the waiter", waiter, 503)
		api.wantEnded("the follower", follower, 503)
		api.want(503, "POST", "/v1/locks/y/acquire", `{}`)
		api.want(503, "GET", "/readyz", "")
		api.want(200, "GET", "/healthz", "")
		for range 24 { // This is longer than an agent waits.
			time.Sleep(ttl / 3)
			api.want(200, "POST", "/v1/locks/x/renew", lease.with(""))
			if api.isFree("x") || len(closed) > 0 {
				t.Fatal("Close has not waited for the holder")
			}
		}
		store("PUT", "value", `{"data":"NDI="}`)
		store("POST", "finish", fmt.Sprintf(`{"state":"succeeded","now":%q}`, time.Now().Format(time.RFC3339Nano)))
		released := time.Now()
		api.want(200, "POST", "/v1/locks/x/release", lease.with(""))
		if err := <-closed; err != nil || time.Since(released) > time.Second || !api.isFree("x") {
			t.Errorf("Close has returned %v, %v after the release, or the lock is not free", err, time.Since(released))
		}
		api.wantStopped()
	})
}

func TestVanishedCallerDelaysCloseUntilItsExpiry(t *testing.T) {
	bothWays(t, func(t *testing.T, api *embeddedAPI) {
		lease := api.want(200, "POST", "/v1/locks/x/acquire", `{"ttl_ms":3600000}`)
		api.want(200, "POST", "/v1/locks/x/renew", lease.with(""))
		began := time.Now()
		err := <-api.beginClose(time.Hour)
		if took := time.Since(began); err != nil || took < ttl || took > ttl+time.Second {
			t.Errorf("Close has returned %v after %v, want nil after the TTL", err, took)
		}
		api.wantStopped()
	})
}

// If Close runs out of time, the lock stays held for as long as the last response has promised.
func TestCloseKeepsTheLockOfASlowHolder(t *testing.T) {
	bothWays(t, func(t *testing.T, api *embeddedAPI) {
		lease := api.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		closed := api.beginClose(2 * time.Second)
		promised := time.Now().Add(time.Duration(api.want(200, "POST", "/v1/locks/x/renew", lease.with("")).ValidMS) * time.Millisecond)
		watch := api.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		if err := <-closed; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close: got %v, want its context's error", err)
		}
		api.wantStopped()
		time.Sleep(100 * time.Millisecond)
		api.wantEnded("the watch", watch, 409)
		if _, err := api.cluster.Node("n02").Mutex("x").Lock(t.Context()); err != nil || time.Now().Before(promised) {
			t.Errorf("another node has the lock %v before the end of the promise (error: %v)", time.Until(promised), err)
		}
		api.cluster.Kill("n02")
	})
}

func TestHandlerStopsWithANodeThatFails(t *testing.T) {
	bothWays(t, func(t *testing.T, api *embeddedAPI) {
		lease := api.want(200, "POST", "/v1/locks/x/acquire", `{}`)
		watch := api.start("POST", "/v1/locks/x/watch", lease.with(`,"wait_ms":10000`))
		waiter := api.start("POST", "/v1/locks/x/acquire", `{"wait_ms":600000}`)
		idle, err := api.dial(t.Context(), "tcp", api.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer idle.Close()
		api.cluster.Kill("n01")
		api.wantStopped()
		time.Sleep(100 * time.Millisecond)
		api.wantEnded("the waiter", waiter, 503)
		if len(watch) == 0 {
			t.Error("the watch still blocks")
		}
	})
}

func TestRemoteLeaderSavesItsStateWhileTheNodeCloses(t *testing.T) {
	bothWays(t, func(t *testing.T, api *embeddedAPI) {
		locks, err := dmutex.Connect(dmutex.Remote{Addr: "http://" + api.addr, Token: token, Dial: api.dial})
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
		if err := errors.Join(<-api.beginClose(time.Hour), <-saved); err != nil || !api.isFree("x") {
			t.Errorf("got %v, or the lock is not free", err)
		}
		if value, err := api.cluster.Node("n02").Mutex("x").Peek(t.Context()); string(value.Data) != "42" {
			t.Errorf("the value is %q (error: %v)", value.Data, err)
		}
	})
}
