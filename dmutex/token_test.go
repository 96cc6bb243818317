package dmutex

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

func mustToken(t *testing.T, l *Lease) uint64 {
	t.Helper()
	token, err := l.Token(t.Context())
	if err != nil {
		t.Fatalf("token of %q: %v", l.Name(), err)
	}
	return token
}

func TestTokenArrivesWithTheGrants(t *testing.T) {
	for _, members := range []int{3, 7} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t, options{members: members}).startAll()
				defer cl.close()
				var commits atomic.Int64
				cl.tap.Observe(func(m *node.Message) {
					if m.Type == node.MsgCommit {
						commits.Add(1)
					}
				})
				var last uint64
				for i, n := range []*Node{cl.node(1), cl.node(2), cl.client("c"), cl.node(3)} {
					time.Sleep(testTTL)
					began := time.Now()
					lease, err := n.Mutex("x", WithToken()).lock(t.Context(), i%2 == 1)
					if err != nil {
						t.Fatal(err)
					}
					// The lease needs only a tree quorum. The other grants arrive at the same instant,
					// and a call of Token that overtakes them sends Commits as well.
					synctest.Wait()
					token := mustToken(t, lease)
					if took := time.Since(began); took != 2*oneWay || token <= last || commits.Load() != 0 {
						t.Errorf("%s: token %d after %v and %d Commits, want more than %d after one round trip and none",
							n.Name(), token, took, commits.Load(), last)
					}
					last = token
					mustUnlock(t, lease)
				}
			})
		})
	}
}

func TestTokenAndValueArriveWithTheGrants(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
		var last uint64
		for _, name := range letters("abca") {
			time.Sleep(cl.ttl)
			began := time.Now()
			lease := mustLock(t, cl.at(name).Mutex("l", WithToken()))
			token := mustToken(t, lease)
			err := lease.Update(t.Context(), increment)
			if took := time.Since(began); err != nil || took != 4*oneWay || token <= last {
				t.Errorf("%s: got token %d and %v after %v, want more than %d after two round trips", name, token, err, took, last)
			}
			last = token
			mustUnlock(t, lease)
		}
		if value, err := cl.at("b").Mutex("l").Peek(t.Context()); err != nil || string(value.Data) != "4" {
			t.Errorf("got the value %q and %v, want 4", value.Data, err)
		}
	})
}

func TestTokenNeedsStateDirs(t *testing.T) {
	runCluster(t, options{steps: "fixed abcde abcde, client x abcde, wait"}, func(t *testing.T, cl *cluster) {
		cl.start("s", func(c *Config) {
			cl.settings("fixed", "s", "s")(c)
			c.Role = RoleStandalone
		})
		cl.do("kill e, wait") // The warning about missing tokens needs a silent member.
		var commits atomic.Int64
		cl.tap.Observe(func(m *node.Message) {
			if m.Type == node.MsgCommit {
				commits.Add(1)
			}
		})
		for role, name := range map[string]string{"member": "a", "client": "x", "standalone node": "s"} {
			n := cl.at(name)
			wantNoToken(t, role+", mutex", n.Mutex("l").Lock)
			wantNoToken(t, role+", mutex WithToken", n.Mutex("l", WithToken()).Lock)
			wantNoToken(t, role+", slot", n.Mutex("slots", WithLimit(2)).Lock)
			wantNoToken(t, role+", slot WithToken", n.Mutex("slots", WithLimit(2), WithToken()).Lock)
			cl.wantLogged(name, 0, "warning", "no fencing tokens")
		}
		if got := commits.Load(); got != 0 {
			t.Errorf("the nodes sent %d Commits, want none", got)
		}
	})
}

// wantNoToken acquires a lock, and checks that Token fails at once and that the lock stays held.
func wantNoToken(t *testing.T, what string, lock func(context.Context) (*Lease, error)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTTL)
	defer cancel()
	lease, err := lock(ctx)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	began := time.Now()
	token, err := lease.Token(ctx)
	if token != 0 || !errors.Is(err, ErrNoStorage) || !strings.Contains(err.Error(), "Config.StateDir") {
		t.Errorf("%s: got the token %d and %v, want ErrNoStorage and the name of the setting", what, token, err)
	}
	if took := time.Since(began); took != 0 {
		t.Errorf("%s: Token took %v, want it to return at once", what, took)
	}
	time.Sleep(2 * testTTL) // A lease that waited for its token would cause a warning by now.
	mustUnlock(t, lease)
}
