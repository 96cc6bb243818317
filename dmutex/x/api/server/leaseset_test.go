package server

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// renewSet makes a call that names a set, or lists the keys if the name is empty. The agent must keep a common
// result for each lease.
func (c *cluster) renewSet(token, name string, wait time.Duration, keys ...wire.LeaseKey) (response wire.RenewAllResponse) {
	c.t.Helper()
	request := wire.RenewAllRequest{Leases: keys, WaitMS: wait.Milliseconds(), Set: name}
	if name != "" {
		request.Leases = keys[:1]
	}
	body, _ := json.Marshal(request)
	sent := time.Now()
	code, text := c.send(token, "POST "+wire.RenewAllPath, string(body))
	if err := json.Unmarshal([]byte(text), &response); err != nil || code != 200 {
		c.t.Fatalf("got %d %s", code, text)
	}
	for _, key := range keys {
		if r := response.Common; r != nil {
			promise := &reply{LeaseResponse: *r, text: text, deadline: sent.Add(milliseconds(r.ValidMS) * 11 / 9)}
			l := c.server.leases.findExclusive(key.Lock)
			if l == nil {
				c.t.Fatalf("got %s, although the lease of %s has ended", text, key.Lock)
			}
			promise.ID = l.held.ID()
			c.promises.Store(promise, key.Secret)
		}
	}
	return response
}

func hasEnded(r wire.RenewAllResponse) bool {
	return len(r.Leases) == 0 && r.Common == nil && r.Set == ""
}

func TestSetKeepsAllOfItsLeasesUntilItsCallerStops(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		first := wire.LeaseKey{Lock: "y", Secret: c.want("200", "y/acquire", `{"token":true}`).Secret}
		keys := append([]wire.LeaseKey{first}, c.acquireKeys("x")...)
		name := c.renewSet("", "", time.Second, keys...).Set
		for range 8 {
			r := c.renewSet("", name, time.Second, keys...)
			if r.Common == nil || r.Common.Token != 0 || r.Common.ID != "" || r.Set != name || len(r.Leases) > 0 {
				t.Fatalf("got %+v and %+v, want a common result of no single lease", r, r.Common)
			}
		}
		c.wantHeld(true, "in a set")
		synctest.Sleep(2 * testTTL) // The agent checks the promises as the leases expire.
		c.wantHeld(false, "without renewals")
	})
}

func TestSetEndsWithAnyChangeOfItsLeases(t *testing.T) {
	for name, act := range map[string]func(*cluster, wire.LeaseKey){
		"a loss":       func(c *cluster, _ wire.LeaseKey) { c.force("x"); synctest.Sleep(time.Second) },
		"another call": func(c *cluster, x wire.LeaseKey) { c.renewAll(0, x) },
		"a release":    func(c *cluster, x wire.LeaseKey) { c.want("200", "x/release", fmt.Sprintf(`{"secret":%q}`, x.Secret)) },
		"a restart":    func(c *cluster, _ wire.LeaseKey) { c.restart() },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
				keys := c.acquireKeys("y", "x")
				set := c.renewSet("", "", 0, keys...).Set
				act(c, keys[1])
				began := time.Now()
				if r := c.renewSet("", set, time.Second, keys...); set == "" || !hasEnded(r) || time.Since(began) > 0 {
					t.Errorf("the set %q gets %+v after %v, want its end at once", set, r, time.Since(began))
				}
				synctest.Sleep(2 * testTTL)
			})
		})
	}
}

func TestNewsOfOneLeaseIsNoCommonResult(t *testing.T) {
	for name, act := range map[string]func(*cluster){
		"a loss": func(c *cluster) { c.force("x") },
		"a stop": func(c *cluster) { c.server.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
				keys := c.acquireKeys("y", "x")
				set := c.renewSet("", "", 0, keys...).Set
				time.AfterFunc(time.Second/2, func() { act(c) })
				if r := c.renewSet("", set, time.Second, keys...); len(r.Leases) != 2 || r.Common != nil {
					t.Errorf("got %+v, want a result for each lease", r)
				}
				synctest.Sleep(2 * testTTL)
			})
		})
	}
}

func TestCommonResultIsTheShortestOfNearlyEqualOnes(t *testing.T) {
	for validity, want := range map[int64]int64{995: 995, 1005: 1000, 500: 0, 1500: 0} {
		results := []wire.Renewal{{Lease: &wire.LeaseResponse{ValidMS: 1000}}, {Lease: &wire.LeaseResponse{ValidMS: validity}}}
		var got int64
		if common := commonResult(results, 10*time.Millisecond); common != nil {
			got = common.ValidMS
		}
		if got != want {
			t.Errorf("1000 and %d ms have %d ms in common, want %d", validity, got, want)
		}
	}
}

func TestSetGivesNoRightThatItsListWouldNot(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		keys := c.acquireKeys("y", "x")
		if r := c.renewSet("", "", 0, keys[0], wire.LeaseKey{Lock: "x", Secret: "0123456789abcdef.0"}); r.Set != "" {
			t.Error("a call with a wrong secret has named a set")
		}
		set := c.renewSet("", "", 0, keys...).Set
		if r := c.renewSet("", "guessed", 0, keys...); !hasEnded(r) {
			t.Errorf("a wrong name gets %+v", r)
		}
		narrow := tokensOf("y", "1")[1]
		c.setTokens(narrow)
		if r := c.renewSet(narrow, set, 0, keys...); len(r.Leases) != 2 || r.Leases[0].Lease == nil || r.Leases[1].Error == nil {
			t.Errorf("a token for only the first lease gets %+v", r)
		}
		synctest.Sleep(2 * testTTL)
	})
}
