package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func adminOf(prefix string) string { return tokensOf(prefix, prefix)[2] }

func (c *cluster) clientWith(token string) *client.Client {
	return client.New(client.Config{Dial: c.dial, Token: token, Clock: c.clock})
}

// grab sends n requests, each on a connection that stays open. PREFIX and N in the request stand
// for the prefix and a number. grab returns how many are not refused within a moment.
func (c *cluster) grab(token, prefix string, n int, request string) (served int) {
	c.t.Helper()
	refusals := make(chan string, n)
	for i := range n {
		text := strings.NewReplacer("PREFIX", prefix, "NNNN", fmt.Sprintf("%04d", i), "\r\nConnection: close", "",
			"\r\nHost:", "\r\nAuthorization: Bearer "+token+"\r\nHost:").Replace(request)
		conn, err := c.dial(c.t.Context(), "", "")
		if err != nil {
			c.t.Fatal(err)
		}
		context.AfterFunc(c.t.Context(), func() { _ = conn.Close() })
		go func() {
			_, _ = io.WriteString(conn, text)
			if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil && response.StatusCode == 503 {
				body, _ := io.ReadAll(response.Body)
				refusals <- string(body)
			}
		}()
	}
	synctest.Sleep(50 * time.Millisecond)
	for served = n; len(refusals) > 0; served-- {
		if text := <-refusals; !strings.Contains(text, `"overloaded"`) || !strings.Contains(text, `prefix \"`+prefix+`\" have used up their share`) {
			c.t.Fatalf("the refusal does not name the share: %s", text)
		}
	}
	return served
}

// useEverything checks that a caller gets a lock, a value, a job, a watch and an inspection.
func (c *cluster) useEverything(token, name string) {
	c.t.Helper()
	caller := c.clientWith(token)
	ctx, cancel := context.WithTimeout(c.t.Context(), 100*time.Millisecond)
	defer cancel()
	lease, err := caller.TryLock(ctx, name, asJob())
	if err != nil {
		c.t.Errorf("%s: %v", name, err)
		return
	}
	defer c.unlock(lease)
	_, writeErr := lease.SetValue(ctx, client.Write{Data: []byte("a")})
	_, peekErr := caller.PeekValue(ctx, name)
	if err := errors.Join(writeErr, peekErr, lease.FinishJob(ctx, nil)); err != nil {
		c.t.Errorf("%s: %v", name, err)
	}
	for _, request := range []string{"GET /v1/locks/" + name + "/holders", "GET /v1/cluster?cached&lock=" + name} {
		if code, text := c.send(token, request, ""); code != 200 {
			c.t.Errorf("%s: got %d %s", request, code, text)
		}
	}
}

func TestGreedyPrefixesLeaveRoomForOthers(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, test := range map[string]struct {
		leases, conns int // The limits of the server.
		requests      int
		request       string
		want          string // What each greedy prefix gets.
	}{
		"leases":        {32, 600, 40, post("PREFIXNNNN/acquire", `{"ttl_ms":3600000}`), "16 8 4"},
		"waiters":       {32, 600, 40, post("PREFIX/acquire", `{"wait_ms":1000}`), "16 8 4"},
		"polling":       {999, 96, 40, post("PREFIXNNNN/acquire", `{"secret":"0123456789abcdef","poll_ms":9}`), "32 16 8"},
		"long polls":    {999, 96, 40, get("/v1/locks/PREFIX/holders?index=" + indexOf(nil)), "16 8 4"},
		"watched locks": {999, 2000, 140, get("/v1/locks/PREFIXNNNN/holders"), "128 64 32"},
		"cached":        {32, 600, 6, get("/v1/cluster?cached&lock=PREFIXNNNN"), "4 2"},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
				synctest.Sleep(0)
				c.server.cfg.MaxLeases = test.leases
				c.server.cfg.MaxConns = func() int { return test.conns }
				c.server.SetTokens(testToken, adminOf("a"), adminOf("b"), adminOf("c"), adminOf("d"), tokensOf("a", "second")[1])
				var got []string
				for _, prefix := range strings.Fields("a b c")[:len(strings.Fields(test.want))] {
					got = append(got, fmt.Sprint(c.grab(adminOf(prefix), prefix, test.requests, test.request)))
				}
				if strings.Join(got, " ") != test.want {
					t.Errorf("the prefixes got %v, want %s", got, test.want)
				}
				if more := c.grab(tokensOf("a", "second")[1], "a", 1, strings.Replace(test.request, "PREFIX", "PREFIXx", 1)); more != 0 {
					t.Error("a second token with the same prefix has a share of its own")
				}
				c.useEverything(adminOf("d"), "d1")
				c.useEverything(testToken, "e")
				synctest.Sleep(time.Minute)
				wantEmptyPools(t, c.server.pools)
			})
		})
	}
}

func wantEmptyPools(t *testing.T, all *pools) {
	t.Helper()
	for _, p := range []*share.Pool{&all.cached, &all.pages, &all.slots, &all.exits, &all.updates, &all.scans, &all.inspections, &all.actions} {
		if !p.IsIdle() {
			t.Errorf("the pool of %s is not empty", p.Resource)
		}
	}
}

func TestIdleConnectionsOfAPrefixAreLimited(t *testing.T) {
	withConns(t, func(t *testing.T, c *cluster) {
		c.server.SetTokens(adminOf("a"))
		dial := func() (net.Conn, error) { return c.dial(t.Context(), "", "") }
		open := occupy(t, dial, 20, "GET /v1/status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+adminOf("a")+"\r\n\r\n")
		if synctest.Sleep(time.Second); open.Load() != 6 {
			t.Errorf("%d of 12 connections remain open, want 6", open.Load())
		}
	})
}

// The members answer 32 inspections of one node per second.
func TestPrefixCannotUseUpTheInspectionsAtTheMembers(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.server.SetTokens(testToken, adminOf("a"))
		synctest.Sleep(2 * testTTL)
		c.grab(adminOf("a"), "a", 200, get("/v1/locks/PREFIXNNNN"))
		for range 5 {
			began := time.Now()
			cluster, err := c.clientWith(testToken).Inspect(t.Context(), client.Query{})
			if err != nil || cluster.NoQuorum || time.Since(began) > 100*time.Millisecond {
				t.Errorf("another caller got %v after %v; silent: %v", err, time.Since(began), cluster.Silent)
			}
			synctest.Sleep(time.Second / 2)
		}
		synctest.Sleep(time.Minute)
		wantEmptyPools(t, c.server.pools)
	})
}

func TestWaitersForSemaphoresCountWithAllTheirSlots(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		c.server.SetTokens(adminOf("a"))
		c.grab(adminOf("a"), "a", 30, post("PREFIXNNNN/acquire", "{}"))
		if got, want := c.grab(adminOf("a"), "a", 30, post("PREFIXNNNN/acquire", `{"limit":256,"wait_ms":1000}`)), maxRequestedSlots/2/256; got != want {
			t.Errorf("%d callers wait, want %d", got, want)
		}
	})
}

func TestExitIsNoticedBeyondTheShareOfExitWatches(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		c.server.SetTokens(adminOf("a"))
		c.server.pools.exits.Limit = 8
		c.grab(adminOf("a"), "a", 10, post("PREFIXNNNN/acquire", "{"+callerField+"}"))
		if got := c.server.exitMonitors.Load(); got != 4 {
			t.Errorf("%d leases wait for an exit, want 4", got)
		}
		c.processes.kill(callerPID)
		synctest.Sleep(recheckInterval)
		wantNothingLeft(t, c.server)
		wantEmptyPools(t, c.server.pools)
	})
}

func TestSharesSurviveARestart(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		c.tokens = []string{adminOf("a")}
		c.restart()
		c.grab(adminOf("a"), "a", 10, post("PREFIXNNNN/acquire", "{}"))
		c.restart()
		synctest.Sleep(0)
		c.server.cfg.MaxLeases = 32
		if got := c.grab(adminOf("a"), "a", 10, post("PREFIXxNNNN/acquire", "{}")); got != 6 {
			t.Errorf("the prefix got %d more leases, want 6", got)
		}
	})
}

func TestStatusPagesOfAPrefixDoNotWaitForEachOther(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.server.SetTokens(adminOf("a"))
		synctest.Sleep(2 * testTTL)
		began := time.Now()
		for range 30 {
			if code, text := c.send(adminOf("a"), "GET /v1/cluster?cached", ""); code != 200 {
				t.Fatalf("got %d %s", code, text)
			}
		}
		if took := time.Since(began); took > cacheTime {
			t.Errorf("the pages needed %v", took)
		}
	})
}
