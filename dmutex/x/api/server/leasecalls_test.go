package server

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	ownSecret = `"secret":"chosen-by-the-caller"`
	pollBody  = `{"wait_ms":60000,"poll_ms":1000,` + ownSecret + `}`
)

func TestLockPassesFromHolderToWaiter(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		first := c.want("200", "x/acquire", "{\n\"label\": \"backup\",\n\"token\": true, \"ttl_ms\": 60000}\n")
		c.want("200", "x/renew", first.body())
		for _, body := range []string{"", `{"wait_ms":500}`} {
			if busy := c.want("409 busy", "x/acquire", body); busy.Holder != "n01" || busy.Label != "backup" {
				t.Errorf("busy does not name the holder: %+v", busy.Waiting)
			}
		}
		c.want("409 not_held unknown", "y/renew", first.body())
		ctx, disconnect := context.WithCancel(t.Context())
		c.waiter(ctx)
		next := c.waiter(t.Context())
		time.Sleep(2 * bodyTimeout)
		disconnect()
		c.want("200", "x/renew", first.body())
		c.want("200", "x/release", first.body())
		released := time.Now()
		second := <-next
		if first.Token == 0 || second.Token <= first.Token || time.Since(released) > testTTL/4 {
			t.Errorf("%v after the release of token %d: %s with token %d", time.Since(released), first.Token, second.outcome, second.Token)
		}
		c.want("409 not_held released", "x/release", first.body())
		c.want("409 not_held released", "x/renew", first.body())
		c.want("200", "x/renew", second.body())
		time.Sleep(testTTL + time.Millisecond)
		c.want("409 not_held ttl", "x/release", second.body())
		c.want("409 not_held ttl", "x/renew", second.body())
	})
}

func TestInvalidCallsAreRefused(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		for _, body := range []string{
			`{"ttl":5000}`, `{"ttl_ms":0}`, `{"ttl_ms":3600001}`, `{"wait_ms":-1}`, `{"wait_ms":86400001}`, `{"wait_ms":1.5}`,
			`wait_ms=1`, `{}{}`, `{`, `[]`, `{"secret":"fifteen-letters"}`, `{"poll_ms":1}`, `{"ttl_ms":99}`, `{"token_wait_ms":-1}`,
			`{"limit":-1}`, `{"limit":257}`, `{"limit":1,"shared":true}`, `{"poll_ms":86400001,` + ownSecret + `}`,
		} {
			for _, call := range []string{"acquire", "renew", "watch", "release"} {
				c.want("400 bad_request", "x/"+call, body)
			}
		}
		c.want("400 bad_request", "x/release", "")
		c.want("400 bad_request", "x/acquire?wait_ms=1", "")
		c.want("400 bad_request", "%00/acquire", "")
		c.want("404 bad_request", "a/b/acquire", "")
		c.want("404 bad_request", "/acquire", "")
		c.want("413 bad_request", "x/acquire", strings.Repeat(" ", maxBodyBytes+1))
		c.want("400 bad_request", "x/watch", c.supervised().with(strings.ReplaceAll(commandField, "200", "201")))
		c.processes.kill(callerPID, guardPID, groupPID)
		c.server.SetTokens(testToken)
		c.want("401 unauthorized", "x/acquire", "")
	})
}

// A proxy keeps its request open after its own client has timed out (haproxy/haproxy#136).
func TestRetryWithTheSameSecretGetsTheSameLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		holder := c.want("200", "x/acquire", "")
		body := `{"wait_ms":60000,"ttl_ms":60000,` + ownSecret + `}`
		acquire := func() *reply { return c.call(t.Context(), "x/acquire", body) }
		abandoned, retry := inBackground(acquire), inBackground(acquire)
		c.want("200", "x/release", holder.body())
		first, second, third := <-abandoned, <-retry, acquire()
		if first.ID == "" || second.ID != first.ID || third.ID != first.ID {
			t.Errorf("got the leases %q, %q and %q, want one lease", first.ID, second.ID, third.ID)
		}
		c.want("200", "x/release", first.body())
		c.want("409 not_held released", "x/acquire", body) // A delayed duplicate must not lock again.
	})
}

func TestPollingWaiterKeepsItsPlace(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		holder := c.want("200", "x/acquire", `{"ttl_ms":60000,"label":"backup"}`)
		c.want("200", "x/renew", holder.body())
		if got := c.want("202 "+string(status.CodeWaiting), "x/acquire", pollBody); got.Label != "backup" {
			t.Errorf("the response does not name the holder: %+v", got.Waiting)
		}
		c.want("400 bad_request", "x/renew", "{"+ownSecret+"}")
		second := c.waiter(t.Context())
		for began := time.Now(); time.Since(began) < 3*testTTL; {
			synctest.Sleep(testTTL / 2)
			if got := c.want("202 waiting", "x/acquire", pollBody); time.Duration(got.Since) < time.Since(began) {
				t.Errorf("the lock is reported as held for %v, want at least %v", time.Duration(got.Since), time.Since(began))
			}
		}
		c.want("200", "x/release", holder.body())
		c.want("200", "x/release", c.want("200", "x/acquire", pollBody).body())
		<-second
	})
}

func TestWatchReturnsAsSoonAsTheLeaseChanges(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		lease, began := c.want("200", "x/acquire", ""), time.Now()
		if c.want("200", "x/watch", lease.with(`"wait_ms":1000`)); time.Since(began) != time.Second {
			t.Errorf("without a change it returned after %v, want 1s", time.Since(began))
		}
		if c.want("200", "x/watch", lease.with(`"wait_ms":1000,"token":true`)).Token == 0 {
			t.Error("it returned without the token")
		}
		watch := inBackground(func() *reply { return c.call(t.Context(), "x/watch", lease.with(`"wait_ms":1000`)) })
		if err := c.nodes.Node("n02").Mutex("x").ForceUnlock(t.Context(), dmutex.UnlockRequest{LeaseID: lease.ID, By: "the night shift"}); err != nil {
			t.Fatal(err)
		}
		if got := <-watch; got.outcome != "409 not_held forced" || got.By != "the night shift" || time.Since(began) >= 2*time.Second {
			t.Errorf("got %s by %q after %v, want the forced unlock at once", got.outcome, got.By, time.Since(began))
		}
	})
}

func TestWatchReportsAStepDownOnceAndAtOnce(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		for _, duringWatch := range []bool{true, false} {
			lease := c.want("200", "x/acquire", "")
			watch := func() *reply { return c.call(t.Context(), "x/watch", lease.with(`"wait_ms":1000`)) }
			ask := func() *reply { return c.want("200", "x/step-down", `{"who":"ann","lease_id":"`+lease.ID+`"}`) }
			began := time.Now()
			if duringWatch {
				defer time.AfterFunc(100*time.Millisecond, func() { ask() }).Stop()
			} else {
				ask()
			}
			if got := watch(); got.StepDown.By != "ann" || got.ValidMS == 0 || time.Since(began) >= time.Second {
				t.Errorf("got %+v after %v, want a valid lease and the request at once", got.LeaseResponse, time.Since(began))
			}
			if began = time.Now(); watch().StepDown.By != "ann" || time.Since(began) != time.Second {
				t.Errorf("the next watch returned after %v, want the request after 1s", time.Since(began))
			}
			c.want("409 no_successor", "x/step-down", `{"who":"ann","successor":"h9","lease_id":"`+lease.ID+`"}`)
			c.want("400 bad_request", "x/step-down", `{"who":"ann"}`)
			c.want("200", "x/release", lease.body())
			c.want("409 not_held", "x/step-down", `{"who":"ann","lease_id":"`+lease.ID+`"}`)
		}
	})
}

func TestPartitionedAgentWarnsAndThenReportsTheLoss(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", `{"ttl_ms":60000}`)
		if c.want("200", "x/renew", lease.body()).Losing != nil {
			t.Error("a healthy lease has a warning")
		}
		c.nodes.Links().Isolate("n01")
		synctest.Sleep(testTTL / 2)
		if losing := c.want("200", "x/renew", lease.body()).Losing; losing == nil || len(losing.Missing) != 2 {
			t.Errorf("got the warning %+v, want two missing members", losing)
		}
		synctest.Sleep(testTTL / 2)
		c.want("409 not_held "+string(status.ReasonPartitioned), "x/renew", lease.body())
		c.want("503 no_quorum", "x/acquire", "")
	})
}

func TestOnlyRecentlyEndedLeasesAreRemembered(t *testing.T) {
	testsize.LeaveToCI(t)
	inCluster(t, clusterOptions{members: 1}, func(_ *testing.T, c *cluster) {
		first := c.want("200", "x/acquire", "")
		c.want("200", "x/release", first.body())
		for range maxEnded {
			c.want("200", "x/release", c.want("200", "x/acquire", "").body())
		}
		c.want("409 not_held unknown", "x/renew", first.body())
	})
}

func TestMissingTokenFailsOnlyIfItIsRequired(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		for _, name := range []string{"n02", "n03"} { // After a crash, a member must write before it accepts a token.
			c.nodes.SetDiskFull(name, true)
			c.nodes.Kill(name)
			if _, err := c.nodes.Restart(name); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * testTTL)
		c.want("503 no_storage", "x/acquire", `{"token":true}`)
		c.want("200", "x/acquire", `{"token_wait_ms":100}`)
	})
}

func TestIdleLeasesNeedNoGoroutines(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		before := runtime.NumGoroutine()
		for i := range 100 {
			c.want("200", fmt.Sprint(i, "/acquire"), `{"token":true}`)
		}
		if added := runtime.NumGoroutine() - before; added > 20 {
			t.Errorf("100 leases have added %d goroutines", added)
		}
	})
}

func TestNobodyAcquiresTheLockBeforeThePromisedDeadline(t *testing.T) {
	faults := map[string]func(*cluster){
		"cut":     func(c *cluster) { c.nodes.Links().Isolate("n01") },
		"kill":    func(c *cluster) { c.nodes.Kill("n01"); c.restart() },
		"stop":    (*cluster).stop,
		"restart": (*cluster).restart,
	}
	for name, fault := range faults {
		for _, test := range []struct {
			members, ttl int
			state        bool
		}{{3, 500, false}, {3, 9000, false}, {3, 2000, true}, {7, 9000, true}, {1, 9000, true}, {1, 9000, false}} {
			if test.members == 1 && (name == "stop" || name == "kill" && !test.state) { // --dev always has a state directory.
				continue
			}
			t.Run(fmt.Sprint(name, test), func(t *testing.T) {
				inCluster(t, clusterOptions{members: test.members, state: onDiskIf(test.state)}, func(t *testing.T, c *cluster) {
					lease := c.want("200", "x/acquire", fmt.Sprintf(`{"ttl_ms":%d}`, test.ttl))
					time.Sleep(400 * time.Millisecond)
					deadline := c.want("200", "x/renew", lease.body()).deadline
					over := inBackground(func() bool { fault(c); return true })
					if test.members == 1 { // The rival needs the restarted node.
						<-over
					} else {
						defer func() { <-over }()
					}
					if early := deadline.Sub(c.rival(c.nodes.Names()[test.members-1])); early > 0 {
						t.Errorf("another got the lock %v before the deadline", early)
					}
				})
			})
		}
	}
}

// A caller that renews after a third of valid_ms always has time to spare, even if a member fails.
func TestValidityLeavesTimeToRenew(t *testing.T) {
	for _, members := range []int{3, 7} {
		inCluster(t, clusterOptions{members: members}, func(t *testing.T, c *cluster) {
			c.nodes.Links().SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: 20 * time.Millisecond} })
			time.Sleep(2 * testTTL)
			lease := c.want("200", "x/acquire", "")
			valid, least := lease.ValidMS, lease.ValidMS
			for i := range 30 {
				if i == 10 {
					c.nodes.Kill("n02")
				}
				time.Sleep(time.Duration(valid) * time.Millisecond / 3)
				valid = c.want("200", "x/renew", lease.body()).ValidMS
				least = min(least, valid)
			}
			t.Logf("%d members: valid_ms is %d at first, %d at least", members, lease.ValidMS, least)
			if least < testTTL.Milliseconds()/2 {
				t.Error("that is less than half of the TTL")
			}
		})
	}
}

// A brief lease needs the grants of one path of the tree. Other leases collect those of all
// members.
func TestBriefLeasesCostFewerMessages(t *testing.T) {
	inCluster(t, clusterOptions{members: 7}, func(t *testing.T, c *cluster) {
		messages := func(opts client.Options) uint64 {
			before := lab.Traffic(c.nodes.Node("n01")).LockMessages
			lease := c.lock(opts)
			synctest.Sleep(0)
			c.unlock(lease)
			synctest.Sleep(0)
			return lab.Traffic(c.nodes.Node("n01")).LockMessages - before
		}
		if brief, long := messages(client.Options{Brief: true}), messages(client.Options{}); brief > 2*3 || long != 2*6 {
			t.Errorf("%d and %d requests and releases were sent, want at most 6, and 12", brief, long)
		}
	})
}
