package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	logtest "github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// withConns runs f with a server that allows 12 connections, 8 of them for blocking calls.
func withConns(t *testing.T, f func(t *testing.T, c *cluster)) {
	t.Helper()
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		synctest.Wait()
		c.server.cfg.MaxConns = func() int { return 12 }
		f(t, c)
	})
}

// wantStatusQuickly checks that a new connection is served within a second.
func (c *cluster) wantStatusQuickly() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	if _, err := c.client.Status(ctx); err != nil {
		c.t.Error(err)
	}
}

func TestHoldersAndProbesAreServedWhileOthersOccupyAllConnections(t *testing.T) {
	for name, request := range map[string]string{
		"silent":     "",
		"keep-alive": "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"waiting":    post("x/acquire", `{"wait_ms":60000}`),
	} {
		t.Run(name, func(t *testing.T) {
			withConns(t, func(t *testing.T, c *cluster) {
				holder := c.lock(client.Options{})
				for range 36 {
					conn, err := c.dial(t.Context(), "", "")
					if err != nil {
						t.Fatal(err)
					}
					defer conn.Close()
					go func() {
						_, _ = io.WriteString(conn, request)
						_, _ = io.Copy(io.Discard, conn)
					}()
				}
				c.wantStatusQuickly()
				synctest.Sleep(2 * testTTL)
				c.unlock(holder)
			})
		})
	}
}

func TestHolderDoesNotQueueBehindNewConnections(t *testing.T) {
	withConns(t, func(t *testing.T, c *cluster) {
		holder := c.lock(client.Options{})
		var flood sync.WaitGroup
		for range 300 { // The server needs more than two TTLs to accept and evict these.
			flood.Go(func() {
				if conn, err := c.dial(t.Context(), "", ""); err == nil {
					_, _ = io.Copy(io.Discard, conn)
				}
			})
		}
		flood.Wait()
		c.unlock(holder)
	})
}

func TestHoldersAndWaitersAreLimited(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		synctest.Wait()
		c.server.cfg.MaxLeases = 2
		first := c.want("200", "x/acquire", "")
		waiter := c.waiter(t.Context())
		c.want("503 overloaded", "y/acquire", "")
		c.want("200", "x/release", first.body())
		<-waiter
		c.want("200", "y/acquire", "")
	})
}

func TestBusyKeepAliveClientsDoNotKeepOthersOut(t *testing.T) {
	withConns(t, func(t *testing.T, c *cluster) {
		done := make(chan struct{})
		for range 12 {
			busy := &http.Client{Transport: &http.Transport{DialContext: c.dial}}
			go func() {
				defer func() { done <- struct{}{} }()
				defer busy.CloseIdleConnections()
				for range 30 {
					if response, err := busy.Get("http://localhost/healthz"); err == nil {
						_, _ = io.Copy(io.Discard, response.Body)
						_ = response.Body.Close()
					}
					time.Sleep(100 * time.Millisecond)
				}
			}()
		}
		synctest.Sleep(time.Second / 2)
		c.wantStatusQuickly()
		for range 12 {
			<-done
		}
	})
}

func TestDocumentStatesTheLimits(t *testing.T) {
	text := strings.ReplaceAll(strings.Join(strings.Fields(document(t, "HTTP-REFERENCE.md")), " "), ",000", "000")
	for format, limit := range map[string]any{
		"only the last %v leases": maxEnded, "| %v holders and waiters": MaxLeases, "The default is %v.": DefaultLimit,
		"up to %v ms ago": cacheTime.Milliseconds(), "| %v different locks": maxCached, "integer, 1 to %v |": MaxLimit,
		"more than %v s to arrive": bodyTimeout.Seconds(), "members, for %v s at most": inspectTimeout.Seconds(),
		"can take %v ms": blindCheckInterval.Milliseconds(), "| %v bytes, or": fmt.Sprintf("%d,%03d", maxBodyBytes/1000, maxBodyBytes%1000),
		"or %v MiB for `POST /v1/renew`": maxRenewAllBytes >> 20,
	} {
		if phrase := fmt.Sprintf(format, limit); !strings.Contains(text, phrase) {
			t.Errorf("HTTP-REFERENCE.md does not say %q", phrase)
		}
	}
}

// The message of a refusal may name the prefix of another caller, so only the log has it.
func TestRefusalWarnsInTheLogAndInTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1}).Node("n01")
		log, lines := logtest.NewNullLogger()
		table := newLeaseTable(func() limits { return limits{} }, log, proxy.Of(node))
		for range 2 {
			if err := table.takeConn("hidden/"); status.CodeOf(err) != status.CodeOverloaded {
				t.Fatalf("got %v, want a refusal", err)
			}
		}
		if all := lines.AllEntries(); len(all) != 1 || all[0].Data[logging.ReasonKey] != problem.CallerRefused {
			t.Errorf("got the lines %v, want one about the refusal", all)
		}
		if got := node.Status().Warnings; len(got) != 1 || got[0].Code != problem.Overloaded || strings.Contains(got[0].String(), "hidden") {
			t.Errorf("got the warnings %q, want one about the overload", got)
		}
	})
}
