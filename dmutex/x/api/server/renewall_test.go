package server

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func (c *cluster) acquireKeys(names ...string) (keys []wire.LeaseKey) {
	for _, name := range names {
		keys = append(keys, wire.LeaseKey{Lock: name, Secret: c.want("200", name+"/acquire", "{}").Secret})
	}
	return keys
}

// renewAll returns the result for each lease, and how long the call has taken.
func (c *cluster) renewAll(wait time.Duration, keys ...wire.LeaseKey) ([]wire.Renewal, time.Duration) {
	c.t.Helper()
	body, _ := json.Marshal(wire.RenewAllRequest{Leases: keys, WaitMS: wait.Milliseconds()})
	sent := time.Now()
	code, text := c.send("", "POST "+wire.RenewAllPath, string(body))
	var response wire.RenewAllResponse
	if err := json.Unmarshal([]byte(text), &response); err != nil || code != 200 || len(response.Leases) != len(keys) {
		c.t.Errorf("got %d %s", code, text)
	}
	for i, r := range response.Leases { // The agent must keep each promise.
		if r.Lease != nil {
			promise := &reply{LeaseResponse: *r.Lease, text: text, deadline: sent.Add(milliseconds(r.Lease.ValidMS) * 11 / 9)}
			c.promises.Store(promise, keys[i].Secret)
		}
	}
	return response.Leases, time.Since(sent)
}

func TestOneCallRenewsItsLeasesAndNoOthers(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		keys := c.acquireKeys("x", "y", "z")
		for range 8 {
			if results, took := c.renewAll(time.Second, keys[:2]...); took != time.Second || results[1].Lease == nil {
				t.Fatalf("got %+v after %v", results, took)
			}
		}
		results, took := c.renewAll(time.Second, keys...)
		if took != 0 || results[0].Error != nil || results[2].Error == nil || results[2].Error.Reason != wire.ReasonTTL {
			t.Errorf("with an expired lease: got %+v after %v", results, took)
		}
		synctest.Sleep(2 * testTTL) // The agent checks the promises as the leases expire.
		c.wantHeld(false, "without renewals")
	})
}

func TestRenewalCoversNoLeaseThatIsGrantedMeanwhile(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		holder, queued := c.hold("n02", "x"), wire.LeaseKey{Lock: "x", Secret: "0123456789abcdef"}
		c.want("202 waiting", "x/acquire", fmt.Sprintf(`{"secret":%q,"wait_ms":9000,"poll_ms":1}`, queued.Secret))
		time.AfterFunc(time.Second/2, func() { _ = holder.Unlock() })
		for range 2 { // The second call finds the lock acquired.
			if results, _ := c.renewAll(time.Second, queued); results[0].Error == nil || results[0].Lease != nil {
				t.Errorf("the secret of a request got %+v", results)
			}
			synctest.Sleep(time.Second)
		}
	})
}

func TestNewsOfOneLeaseEndsTheWaitForAll(t *testing.T) {
	for name, test := range map[string]struct {
		act  func(c *cluster, keys []wire.LeaseKey)
		want func(wire.Renewal) bool
		took time.Duration
	}{
		"a loss": {
			func(c *cluster, _ []wire.LeaseKey) { c.force("x") },
			func(r wire.Renewal) bool { return r.Error != nil && r.Error.Reason == status.ReasonForced }, time.Second,
		},
		"a drain": {
			func(c *cluster, _ []wire.LeaseKey) { c.server.Stop() },
			func(r wire.Renewal) bool { return r.Lease != nil && r.Lease.StepDown.Draining }, time.Second,
		},
		"the next call": {
			func(c *cluster, keys []wire.LeaseKey) { c.renewAll(0, keys...) },
			func(r wire.Renewal) bool { return r.Lease != nil }, time.Second,
		},
		"a release is no news": {
			func(c *cluster, keys []wire.LeaseKey) {
				c.want("200", "x/release", fmt.Sprintf(`{"secret":%q}`, keys[1].Secret))
			},
			func(r wire.Renewal) bool { return r.Error != nil }, 2 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
				keys := c.acquireKeys("y", "x")
				time.AfterFunc(time.Second, func() { test.act(c, keys) })
				results, took := c.renewAll(2*time.Second, keys...)
				if took.Round(time.Second/10) != test.took || !test.want(results[1]) || results[0].Error != nil {
					t.Errorf("got %+v after %v", results, took)
				}
				synctest.Sleep(2 * testTTL)
			})
		})
	}
}

func TestRenewalOfSeveralLeasesRefusesBadBodies(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		tooMany := strings.Join(slices.Repeat([]string{`{"lock":"x"}`}, wire.MaxRenewed+1), ",")
		for body, want := range map[string]string{
			`{}`: "send 1 to 500", `{"leases":[` + tooMany + `]}`: "send 1 to 500", `{"leases":"x"}`: "an array",
			`{"leases":[{}],"wait_ms":-1}`: "wait_ms", strings.Repeat(" ", maxRenewAllBytes+1): "too long",
		} {
			if code, text := c.send("", "POST "+wire.RenewAllPath, body); code/100 != 4 || !strings.Contains(text, want) {
				t.Errorf("%.40s: got %d %s, want %q", body, code, text, want)
			}
		}
	})
}

func TestManyLeasesSurviveARestartOnFewConnections(t *testing.T) {
	testsize.LeaveToCI(t)
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		var leases client.Leases
		for i := range wire.MaxRenewed + 20 {
			leases = append(leases, c.lockWith(c.client, fmt.Sprint("lock-", i)))
		}
		synctest.Sleep(time.Second)
		c.restart()
		synctest.Sleep(2 * testTTL)
		polls := map[*follower]bool{}
		for _, lease := range leases {
			l := c.server.leases.exclusive[lease.Name()]
			l.mu.Lock()
			polls[l.hold.follower] = true
			l.mu.Unlock()
		}
		if len(polls) != 2 || polls[nil] {
			t.Errorf("%d calls are waiting, want two for all leases", len(polls))
		}
		for _, lease := range leases {
			c.unlock(lease)
		}
	})
}

func TestRenewalUsesTheConnectionThatItsLeaseHasReserved(t *testing.T) {
	withConns(t, func(t *testing.T, c *cluster) {
		polling := wire.LeaseKey{Lock: "x", Secret: c.want("200", "x/acquire", `{"secret":"0123456789abcdef","poll_ms":1}`).Secret}
		for c.server.leases.takeConn("") == nil {
			defer c.server.leases.freeConn("")
		}
		if _, took := c.renewAll(time.Second, polling); took != time.Second {
			t.Errorf("the call has waited for %v", took)
		}
		c.want("200", "x/release", fmt.Sprintf(`{"secret":%q}`, polling.Secret))
	})
}

func TestLeasesThatShareTheirRenewalsOutnumberTheConnections(t *testing.T) {
	withConns(t, func(t *testing.T, c *cluster) {
		var leases client.Leases
		for i := range 40 {
			lease, err := c.client.TryLock(t.Context(), fmt.Sprint(i), client.Options{})
			if err != nil {
				t.Errorf("lease %d: %v", i, err)
				break
			}
			leases = append(leases, lease)
			synctest.Sleep(100 * time.Millisecond)
		}
		synctest.Sleep(2 * testTTL)
		if err := leases.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
