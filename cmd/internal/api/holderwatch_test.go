package api

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

func (s *site) holders(query string) (response status.HoldersResponse) {
	s.t.Helper()
	if code, body := s.get("/v1/locks/x/holders" + query); code != http.StatusOK || json.Unmarshal([]byte(body), &response) != nil || response.Holders == nil {
		s.t.Errorf("holders%s: got %d %s", query, code, body)
	}
	return response
}

func TestLongPollReturnsAtAChangeAndItsIndexSurvivesARestart(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		nobody := s.holders("")
		poll := inBackground(func() status.HoldersResponse { return s.holders("?index=" + nobody.Index) })
		if sleep(10 * testTTL); len(poll) > 0 {
			t.Fatal("the poll returned without a change")
		}
		lease := s.hold("n02", "x", dmutex.WithLabel("h2:80"))
		if sleep(testTTL / 10); len(poll) == 0 {
			t.Fatal("the poll did not return at the change")
		}
		held := <-poll
		s.restart()
		began := time.Now()
		again := s.holders("?wait_ms=7000&index=" + held.Index)
		if again.Index != held.Index || time.Since(began) != 7*time.Second || len(again.Holders) != 1 ||
			again.Holders[0].Label != "h2:80" || time.Duration(again.Holders[0].Since) < 7*time.Second {
			t.Errorf("got %+v after %v, want the unchanged holder after 7s", again, time.Since(began))
		}
		s.stop()
		_ = lease.Unlock()
		s.start()
		began = time.Now()
		if got := s.holders("?index=" + held.Index); len(got.Holders) > 0 || time.Since(began) > time.Second {
			t.Errorf("got %+v after %v, want to learn at once of the release during the restart", got, time.Since(began))
		}
	})
}

// countingNode counts the calls of Watch that have started, and those that are still running.
type countingNode struct {
	Node

	started, running atomic.Int32
}

func (n *countingNode) Watch(ctx context.Context, name string) iter.Seq2[[]status.Holder, error] {
	return func(yield func([]status.Holder, error) bool) {
		n.started.Add(1)
		n.running.Add(1)
		defer n.running.Add(-1)
		n.Node.Watch(ctx, name)(yield)
	}
}

func TestPollsShareOneWatchThatEndsAfterTheLastPoll(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		node := &countingNode{Node: s.server.watches.node}
		s.server.watches.node = node
		query := "?wait_ms=20000&index=" + s.holders("").Index
		for range 20 {
			go s.holders(query)
		}
		sleep(20*time.Second + watchLinger/2)
		s.holders("")
		if sleep(2 * watchLinger); node.started.Load() != 1 || node.running.Load() != 0 {
			t.Errorf("%d watches have started and %d are running, want 1 and 0", node.started.Load(), node.running.Load())
		}
	})
}

func TestLongPollRefusesBadQueriesAndTooManyLocks(t *testing.T) {
	atSite(t, 1, false, func(t *testing.T, s *site) {
		for _, target := range []string{"x/holders?idx=1", "x/holders?wait_ms=1s", "x/holders?wait_ms=-1", "x%1Fy/holders"} {
			if code, body := s.get(locksPath + target); code != http.StatusBadRequest {
				t.Errorf("%s: got %d %s, want 400", target, code, body)
			}
		}
		for i := range 257 {
			if code, body := s.get(fmt.Sprintf("%s%d/holders", locksPath, i)); (code == http.StatusOK) != (i < 256) {
				t.Fatalf("lock %d: got %d %s", i, code, body)
			}
		}
		sleep(watchLinger)
		s.holders("")
	})
}

func TestClientWatchYieldsEachChangeAndEachOutageOnce(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		ctx, cancel := context.WithCancel(t.Context())
		result := inBackground(func() (seen []string) {
			for holders, err := range s.client.Watch(ctx, "x") {
				seen = append(seen, fmt.Sprint(len(holders), client.CodeOf(err)))
			}
			return seen
		})
		var readers []*dmutex.Lease
		for _, step := range []func(){
			func() {},
			func() { readers = append(readers, s.hold("n02", "x", dmutex.Shared())) },
			func() { readers = append(readers, s.hold("n03", "x", dmutex.Shared())) },
			s.restart,
			func() { s.cluster.Links().Isolate("n01") },
			func() { _, _ = readers[0].Unlock(), readers[1].Unlock(); s.cluster.Links().Heal() },
			cancel,
		} {
			step()
			sleep(3 * testTTL)
		}
		if got, want := <-result, []string{"0", "1", "2", "0closed", "2", "0no_quorum", "0"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		for _, err := range s.client.Watch(t.Context(), "x\n") {
			if client.CodeOf(err) != client.CodeInvalidName {
				t.Fatalf("got %v, want an invalid name", err)
			}
		}
	})
}

func TestLongPollsLeaveConnectionsForLeases(t *testing.T) {
	withConns(t, func(t *testing.T, s *site) {
		query := "?wait_ms=5000&index=" + s.holders("").Index
		for range 8 {
			go s.get(locksPath + "x/holders" + query)
		}
		sleep(time.Second)
		s.want("200", "y/acquire", "")
		sleep(5*time.Second + watchLinger)
	})
}
