package server

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file has the checks that the shared helpers make in every test.

// inVirtualTime is synctest.Test, but ends a test that spins. It counts ticks instead of reading a
// clock, so that a pause of the machine is not blamed on the test.
func inVirtualTime(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	go func() {
		for range 3000 {
			select {
			case <-t.Context().Done():
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
		panic(t.Name() + " is in a busy loop or waits for a mutex")
	}()
	synctest.Test(t, f)
}

// wantNothingLeft checks that a server without callers has freed everything that it counts.
func wantNothingLeft(t *testing.T, s *Server) {
	t.Helper()
	s.leases.mu.Lock()
	defer s.leases.mu.Unlock()
	if left := [4]int{len(s.leases.active), len(s.leases.exclusive), s.leases.conns.Total() + s.leases.leases.Total() + s.leases.spareConns.Total(), int(s.exitMonitors.Load())}; left != [4]int{} {
		t.Errorf("these numbers of leases, exclusive leases, connections and exit monitors are left: %v", left)
	}
}

// checkResponse checks what holds for all responses, and records the promise that one makes.
func (c *cluster) checkResponse(target, body string, header http.Header, got *reply, took time.Duration) {
	waited, left := took.Milliseconds(), max(0, got.DeadlineNS-got.NowNS)/1e6
	var request wire.RenewRequest
	_ = json.Unmarshal([]byte(body), &request) // An invalid body gets no lease.
	if got.ID != "" {
		c.promises.Store(got, request.Secret+" "+got.Secret)
	}
	for rule, holds := range map[string]bool{
		"it is JSON":                       header.Get("Content-Type") == "application/json" && header.Get("X-Content-Type-Options") == "nosniff",
		"it must not be cached":            header.Get("Cache-Control") == "no-store",
		"an error has a message":           (got.Code == "") == (got.Message == ""),
		"only acquire reveals the secret":  got.Secret+got.ValueSecret == "" || strings.HasSuffix(target, "/acquire"),
		"valid_ms allows for the drift":    0 <= got.ValidMS && got.ValidMS <= (min(got.TTLMS, c.ttl.Milliseconds())+waited)*9/11,
		"deadline_ns agrees with valid_ms": got.NowNS == 0 || got.ValidMS <= (left+waited)*9/11+1 && got.ValidMS >= left*9/11-1,
	} {
		if !holds {
			c.t.Errorf("%s: the response %s breaks the rule that %s", target, got.text, rule)
		}
	}
}

// forgetPromises is called before a release, which ends the promises of its lease.
func (c *cluster) forgetPromises(body string) {
	var request wire.ReleaseRequest
	_ = json.Unmarshal([]byte(body), &request) // An invalid body releases nothing.
	for got, secrets := range c.promises.Range {
		if request.Secret != "" && strings.Contains(secrets.(string), request.Secret) {
			c.promises.Delete(got)
		}
	}
}

// checkPromises is called when the agent unlocks a lease. Unless the caller has exited, no deadline
// that a response has promised may lie ahead.
func (c *cluster) checkPromises(id string) {
	for key := range c.promises.Range {
		if got := key.(*reply); got.ID == id && time.Now().Before(got.deadline) && c.processes.StartTime(callerPID) != 0 {
			c.t.Errorf("the agent unlocked %v before the deadline of %s", time.Until(got.deadline), got.text)
		}
	}
}

// delay blocks for the time that a script has set for a method of the node.
func (c *cluster) delay(ctx context.Context, method string) error {
	if d, slow := c.delays.Load(method); slow {
		select {
		case <-time.After(d.(time.Duration)):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// checkedLocks and checkedLease lie between the server and its node. They check each unlock, and
// add the delays of a script.
type checkedLocks struct {
	proxy.Target

	cluster *cluster
}

func (n checkedLocks) Lock(ctx context.Context, r proxy.Request) (proxy.Lease, error) {
	held, err := n.Target.Lock(ctx, r)
	_ = n.cluster.delay(context.WithoutCancel(ctx), "Lock") // The context never ends.
	return checkedLease{held, n.cluster}, err
}

func (n checkedLocks) Claim(ctx context.Context, lock, ticket string) (proxy.Lease, error) {
	held, err := n.Target.Claim(ctx, lock, ticket)
	return checkedLease{held, n.cluster}, err
}

func (n checkedLocks) AwaitHolders(ctx context.Context, lock string, wait time.Duration, done func([]status.Holder) bool) ([]status.Holder, error) {
	if err := n.cluster.delay(ctx, "AwaitHolders"); err != nil {
		return nil, err
	}
	return n.Target.AwaitHolders(ctx, lock, wait, done)
}

func (n checkedLocks) Suspend() error {
	_ = n.cluster.delay(context.Background(), "Suspend") // The context never ends.
	return n.Target.Suspend()
}

type checkedLease struct {
	proxy.Lease

	cluster *cluster
}

func (l checkedLease) Unlock() error { l.cluster.checkPromises(l.ID()); return l.Lease.Unlock() }

func (l checkedLease) End(e proxy.Ending) error {
	l.cluster.checkPromises(l.ID())
	return l.Lease.End(e)
}

func (l checkedLease) Token(ctx context.Context) (uint64, error) {
	if err := l.cluster.delay(ctx, "Token"); err != nil {
		return 0, err
	}
	return l.Lease.Token(ctx)
}

func (l checkedLease) Update(ctx context.Context, f func(status.Value) status.Value) error {
	if err := l.cluster.delay(ctx, "Update"); err != nil {
		return err
	}
	return l.Lease.Update(ctx, f)
}
