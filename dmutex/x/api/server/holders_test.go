package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/metrics"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func (c *cluster) holders(query string) (response wire.HoldersResponse) {
	c.t.Helper()
	if code, body := c.get("/v1/locks/x/holders" + query); code != http.StatusOK || json.Unmarshal([]byte(body), &response) != nil || response.Holders == nil {
		c.t.Errorf("holders%s: got %d %s", query, code, body)
	}
	return response
}

func TestLongPollReturnsAtAChangeAndItsIndexSurvivesARestart(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		nobody := c.holders("")
		poll := inBackground(func() wire.HoldersResponse { return c.holders("?index=" + nobody.Index) })
		if synctest.Sleep(10 * testTTL); len(poll) > 0 {
			t.Fatal("the poll returned without a change")
		}
		lease := c.hold("n02", "x", dmutex.WithLabel("h2:80"))
		if synctest.Sleep(testTTL / 10); len(poll) == 0 {
			t.Fatal("the poll did not return at the change")
		}
		held := <-poll
		c.restart()
		began := time.Now()
		again := c.holders("?wait_ms=7000&index=" + held.Index)
		if again.Index != held.Index || time.Since(began) != 7*time.Second || len(again.Holders) != 1 ||
			again.Holders[0].Label != "h2:80" || time.Duration(again.Holders[0].Since) < 7*time.Second {
			t.Errorf("got %+v after %v, want the unchanged holder after 7s", again, time.Since(began))
		}
		c.stop()
		_ = lease.Unlock()
		c.start()
		began = time.Now()
		if got := c.holders("?index=" + held.Index); len(got.Holders) > 0 || time.Since(began) > time.Second {
			t.Errorf("got %+v after %v, want to learn at once of the release during the restart", got, time.Since(began))
		}
	})
}

// wantWatches checks the number of locks that the agent's node watches.
func (c *cluster) wantWatches(when string, want float64) {
	c.t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.NewCollector(c.nodes.Node("n01")))
	families, err := registry.Gather()
	for _, family := range families {
		if family.GetName() == "dmutex_watches" {
			if got := family.GetMetric()[0].GetGauge().GetValue(); got != want {
				c.t.Errorf("%s: %v watches are running, want %v", when, got, want)
			}
			return
		}
	}
	c.t.Fatalf("the metric dmutex_watches is missing: %v", err)
}

func TestPollsShareOneWatchThatEndsAfterTheLastPoll(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		query := "?wait_ms=20000&index=" + c.holders("").Index
		for range 20 {
			go c.holders(query)
		}
		synctest.Sleep(10 * time.Second)
		c.wantWatches("during the polls", 1)
		synctest.Sleep(10*time.Second + proxy.WatchLinger/2)
		c.wantWatches("between two polls", 1)
		c.holders("")
		synctest.Sleep(proxy.WatchLinger * 3 / 4)
		c.wantWatches("soon after the last poll", 1)
		synctest.Sleep(proxy.WatchLinger / 2)
		c.wantWatches("long after the last poll", 0)
	})
}

func TestLongPollDoesNotWaitWhileTheAgentDrains(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		query := "?wait_ms=20000&index=" + c.holders("").Index
		poll := inBackground(func() int {
			code, _ := c.get(locksPath + "x/holders" + query)
			return code
		})
		c.want("200", "y/acquire", "") // The lease keeps the agent draining.
		synctest.Sleep(time.Second)
		stopped := inBackground(func() error { return c.server.Shutdown(t.Context(), c.closeNode) })
		synctest.Sleep(time.Millisecond)
		if len(poll) == 0 || <-poll != http.StatusServiceUnavailable {
			t.Error("the poll did not fail when the agent began to drain")
		}
		c.holders("") // Holders that are already known are still reported.
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		c.start()
	})
}

func TestCallsAtAClosedNodeSayThatTheAgentStops(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		if err := c.closeNode(); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{locksPath + "x/holders", locksPath + "x/value", "/v1/cluster"} {
			if _, body := c.get(path); !strings.Contains(body, "the agent is shutting down") {
				t.Errorf("%s: %s", path, body)
			}
		}
	})
}

func TestLongPollRefusesBadQueriesAndTooManyLocks(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		for _, target := range []string{"x/holders?idx=1", "x/holders?wait_ms=1s", "x/holders?wait_ms=-1", "x%1Fy/holders"} {
			if code, body := c.get(locksPath + target); code != http.StatusBadRequest {
				t.Errorf("%s: got %d %s, want 400", target, code, body)
			}
		}
		for i := range 257 {
			if code, body := c.get(fmt.Sprintf("%s%d/holders", locksPath, i)); (code == http.StatusOK) != (i < 256) {
				t.Fatalf("lock %d: got %d %s", i, code, body)
			}
		}
		synctest.Sleep(proxy.WatchLinger)
		c.holders("")
	})
}

func TestClientWatchYieldsEachChangeAndEachOutageOnce(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		result := inBackground(func() (seen []string) {
			for holders, err := range c.client.Watch(ctx, "x") {
				seen = append(seen, fmt.Sprint(len(holders), string(status.CodeOf(err))))
			}
			return seen
		})
		var readers []*dmutex.Lease
		for _, step := range []func(){
			func() {},
			func() { readers = append(readers, c.hold("n02", "x", dmutex.WithShared())) },
			func() { readers = append(readers, c.hold("n03", "x", dmutex.WithShared())) },
			c.restart,
			func() { c.nodes.Links().Isolate("n01") },
			func() { _, _ = readers[0].Unlock(), readers[1].Unlock(); c.nodes.Links().Heal() },
			cancel,
		} {
			step()
			synctest.Sleep(3 * testTTL)
		}
		if got, want := <-result, []string{"0", "1", "2", "0closed", "2", "0no_quorum", "0"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		for _, err := range c.client.Watch(t.Context(), "x\n") {
			if status.CodeOf(err) != status.CodeBadRequest {
				t.Fatalf("got %v, want an invalid name", err)
			}
		}
	})
}

func TestAgentShowsNoLeaseOfItsOwnThatIsOver(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		c.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: 20 * time.Millisecond} })
		lease := c.hold("n01", "x")
		synctest.Sleep(testTTL / 10)
		if got := c.holders(""); len(got.Holders) != 1 {
			t.Fatalf("got %+v, want the holder", got)
		}
		_ = lease.Unlock()
		if got := c.holders(""); len(got.Holders) > 0 {
			t.Errorf("got %+v right after Unlock", got)
		}
	})
}
