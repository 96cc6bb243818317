package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// wantValue checks the result of a call that returns a value.
func (c *cluster) wantValue(data string, wantErr error) func(status.Value, error) {
	return func(v status.Value, err error) {
		c.t.Helper()
		if string(v.Data) != data || !errors.Is(err, wantErr) {
			c.t.Errorf("got %.40q and %v, want %.40q and %v", v.Data, err, data, wantErr)
		}
	}
}

func swap(old, next string) client.Write {
	return client.Write{Data: []byte(next), Compare: true, If: []byte(old)}
}

func TestValueIsWrittenComparedAndDeleted(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		ctx, caller := t.Context(), c.client
		binary := strings.Repeat("\x00\xff\n\"", dmutex.MaxValueBytes/4)
		c.wantValue("", nil)(caller.PeekValue(ctx, "a/value"))
		c.wantValue("", status.CodeValueMismatch)(caller.SetValue(ctx, "a/value", swap("old", "new"), 0))
		c.wantValue(binary, nil)(caller.SetValue(ctx, "a/value", swap("", binary), 0))
		c.wantValue(binary, status.CodeValueMismatch)(caller.SetValue(ctx, "a/value", swap("", "new"), 0))
		c.wantValue(binary, nil)(caller.PeekValue(ctx, "a/value"))
		c.wantValue("", nil)(caller.PeekValue(ctx, "a"))
		c.wantValue("new", nil)(caller.SetValue(ctx, "a/value", swap(binary, "new"), 0))
		c.wantValue("new", nil)(caller.Value(ctx, "a/value", 0))
		c.wantValue("", nil)(caller.SetValue(ctx, "a/value", client.Write{}, 0))
		c.wantValue("", nil)(caller.Value(ctx, "a/value", 0))
		if lock, err := caller.InspectLock(ctx, "value"); err != nil || lock.Name != "value" {
			t.Errorf(`the lock named "value": got %+v and %v`, lock, err)
		}
	})
}

// The values fill several pages of the node, and the token's prefix begins in the middle of one.
func TestValuesAreListedInPagesWithinTheTokensPrefix(t *testing.T) {
	testsize.LeaveToCI(t)
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		var names []string
		for i := range 150 {
			names = append(names, fmt.Sprintf("%c/%03d", 'a'+i/50, i))
			data := strings.Repeat("x", dmutex.MaxValueBytes)
			c.wantValue(data, nil)(c.client.SetValue(t.Context(), names[i], client.Write{Data: []byte(data)}, 0))
		}
		server := &Server{cfg: Config{Node: proxy.Of(c.nodes.Node("n01"))}}
		for _, test := range []struct {
			token, prefix, limit string
			want                 []string
		}{
			{"", "", "", names},
			{"", "", "7", names},
			{"", "b", "50", names[50:100]},
			{"b/", "", "1", names[50:100]},
			{"b/", "b/06", "", names[60:70]},
			{"b/", "c", "", nil},
		} {
			scope, _ := access.NewScope("read", test.token)
			ctx := (&auth.Caller{Scope: scope}).Attach(httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)).Context()
			var got []string
			for query := (url.Values{"prefix": {test.prefix}, "limit": {test.limit}}); ; {
				page, err := server.listValues(ctx, query)
				limit, _ := parseLimit(query)
				if err != nil || len(page.Values) > limit || page.Next != "" && !scope.Covers(page.Next) {
					t.Fatalf("%q: got %d values, the next page %q and %v", query, len(page.Values), page.Next, err)
				}
				for _, v := range page.Values {
					got = append(got, v.Name)
				}
				if query.Set("after", page.Next); page.Next == "" {
					break
				}
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("token %q, prefix %q: got %q, want %q", test.token, test.prefix, got, test.want)
			}
		}
	})
}

func TestValueExpires(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		written, err := c.client.SetValue(t.Context(), "x", client.Write{Data: []byte("a"), TTL: time.Minute}, 0)
		synctest.Sleep(50 * time.Second)
		// A failed comparison must keep the expiry.
		if v, _ := c.client.SetValue(t.Context(), "x", swap("b", "c"), 0); err != nil || v.Expires.IsZero() || !v.Expires.Equal(written.Expires) {
			t.Errorf("the value expires at %v, but the write returned %v and %v", v.Expires, written.Expires, err)
		}
		synctest.Sleep(15 * time.Second)
		c.wantValue("", nil)(c.client.Value(t.Context(), "x", 0))
	})
}

func TestConcurrentSwapsLoseNoIncrement(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				seen, err := status.Value{}, error(status.CodeValueMismatch)
				for errors.Is(err, status.CodeValueMismatch) {
					count, _ := strconv.Atoi(string(seen.Data))
					seen, err = c.client.SetValue(t.Context(), "x", swap(string(seen.Data), strconv.Itoa(count+1)), 0)
				}
			})
		}
		wg.Wait()
		c.wantValue("8", nil)(c.client.Value(t.Context(), "x", 0))
	})
}

func TestOnlyTheHolderWritesAValue(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		ctx, lease := t.Context(), c.lock(client.Options{})
		c.wantValue("a", nil)(lease.SetValue(ctx, swap("", "a")))
		c.wantValue("a", status.CodeValueMismatch)(lease.SetValue(ctx, swap("", "b")))
		c.wantValue("", status.CodeBusy)(c.client.SetValue(ctx, "x", swap("a", "b"), 2*bodyTimeout))
		c.wantValue("", status.CodeBusy)(c.client.Value(ctx, "x", 2*bodyTimeout))
		c.wantValue("a", nil)(c.client.PeekValue(ctx, "x"))
		c.restart()
		c.wantValue("a", nil)(lease.Value(ctx))
		c.unlock(lease)
		c.wantValue("", status.CodeLost)(lease.SetValue(ctx, swap("a", "b")))
		c.wantValue("a", nil)(c.client.Value(ctx, "x", 0))
	})
}

func TestValuesNeedStateDirectories(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		if _, err := c.client.SetValue(t.Context(), "x", swap("", "a"), 0); status.CodeOf(err) != status.CodeNoStorage {
			t.Errorf("got %v, want the code %s", err, status.CodeNoStorage)
		}
	})
}

func TestValuesNeedAQuorum(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.nodes.Links().Isolate("n01")
		synctest.Sleep(testTTL)
		_, peekErr := c.client.PeekValue(t.Context(), "x")
		_, writeErr := c.client.SetValue(t.Context(), "x", swap("", "a"), time.Second)
		_, jobsErr := c.client.Jobs(t.Context(), "")
		for i, err := range []error{peekErr, writeErr, jobsErr} {
			if status.CodeOf(err) != status.CodeNoQuorum {
				t.Errorf("call %d: got %v, want the code %s", i, err, status.CodeNoQuorum)
			}
		}
	})
}

// The code busy would promise that nothing has changed.
func TestUnconfirmedWriteIsNotReportedAsBusy(t *testing.T) {
	timedOut, cancel := withStorageTimeout(t.Context(), 0)
	defer cancel()
	if code := ErrorOf(errors.Join(timedOut.Err(), context.Cause(timedOut))).Code; code != status.CodeNoQuorum {
		t.Errorf("got the code %s, want %s", code, status.CodeNoQuorum)
	}
}

func TestBadValueRequestsChangeNothing(t *testing.T) {
	tooLarge, _ := json.Marshal(bytes.Repeat([]byte("x"), dmutex.MaxValueBytes+1))
	put := func(target, body string) string {
		return http.MethodPut + strings.TrimPrefix(post(target, body), http.MethodPost)
	}
	withFakeNode(t, func(t *testing.T, s *stubbedServer) { // The fake node panics if a request reaches its values.
		for request, want := range map[string]string{
			put("x/value", ""):                               "data is missing",
			put("x/value", `{"data":"not base64"}`):          "strings in base64",
			put("x/value", `{"data":41}`):                    "data has the wrong type",
			post("x/begin", `{"attempts":"1"}`):              "the field attempts has the wrong type: use an integer",
			put("x/value", `41`):                             "if_data), not a JSON number",
			post("x/value", `{"data":"YQ=="}`):               "use PUT",
			put("x/value", `{"data":`+string(tooLarge)+`}`):  "at most 1024",
			put("x/value", `{"data":"YQ==","ttl_ms":-1}`):    "ttl_ms is -1",
			put("x/value", `{"data":"YQ==","if":"YQ=="}`):    "if_data",
			put("x/value", `{"data":"YQ==","if_data":null}`): "if_data is null",
			put("x", `{"data":""}`):                          "/value",
			put("value", `{"data":""}`):                      "/value",
			get(locksPath + "x/value?settled=true"):          "Lease-Secret",
			post("x/begin", "{}"):                            "is not a period",
		} {
			if status, body := s.listener.raw(request); status/100 != 4 || !strings.Contains(body, want) {
				t.Errorf("%.120q: got %d %s, want a refusal with %q", request, status, body, want)
			}
		}
	})
}

// No call waits for a token that cannot come.
func TestTokensNeedStateDirectories(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		began := time.Now()
		wantRefusal := func(call string, err error) {
			t.Helper()
			if status.CodeOf(err) != status.CodeNoStorage || !strings.Contains(err.Error(), "set Config.StateDir") {
				t.Errorf("%s: got %v, want the code %s and what to set", call, err, status.CodeNoStorage)
			}
		}
		_, err := c.server.acquire(t.Context(), "x", &wire.AcquireRequest{Token: true, WaitMS: 1000}, false)
		wantRefusal("acquire", err)
		lease, err := c.client.TryLock(t.Context(), "x", client.Options{PrefetchToken: true})
		if err != nil {
			t.Fatalf("the refused call has not released the lock: %v", err)
		}
		_, err = lease.Token(t.Context())
		wantRefusal("Token", err)
		c.unlock(lease)
		if took := time.Since(began); took > testTTL/30 {
			t.Errorf("the calls took %v, want only the round trips of the locks", took)
		}
	})
}

func TestUpdateTakesTwoCallsIfItsCallerPrefers(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		acquire := func(body string) (lease wire.LeaseResponse) {
			_, text := c.send("", "POST "+locksPath+"x/acquire", body, wire.PreferHeader, "wait=5, Value")
			_ = json.Unmarshal([]byte(text), &lease)
			return lease
		}
		write := func(header, secret, sequence, body string) string {
			_, text := c.send("", "PUT "+locksPath+"x/value", body, header, secret, wire.SequenceHeader, sequence, wire.PreferHeader, "release")
			return text
		}
		lease := acquire(`{"token":true}`)
		if text := write(wire.SecretHeader, lease.Secret, "1", `{"data":"NDE=","if_data":"MA=="}`); lease.Tentative == nil || !strings.Contains(text, "value_mismatch") {
			t.Errorf("got %+v and %s", lease, text)
		}
		c.wantHeld(true, "after a write that has failed")
		if text := write(wire.SecretHeader, lease.Secret, "2", `{"data":"NDE="}`); !strings.Contains(text, `"released":true`) {
			t.Errorf("got %s", text)
		}
		c.wantHeld(false, "after a write")

		lease = acquire(`{"token":true,"wait_ms":1000}`)
		if lease.Tentative == nil || string(lease.Tentative.Data) != "41" {
			t.Errorf("the next lease is %+v", lease)
		}
		var needed status.Error
		_, text := c.send("", "PUT "+locksPath+"x/value", `{"data":""}`, wire.ValueSecretHeader, lease.ValueSecret)
		_ = json.Unmarshal([]byte(text), &needed)
		if text := write(wire.ValueSecretHeader, lease.ValueSecret, fmt.Sprint(needed.Sequence), `{"data":""}`); strings.TrimSpace(text) != `{"data":""}` {
			t.Errorf("a write with the value secret gets %s", text)
		}
		c.wantHeld(true, "after a write with the value secret")
		c.want("200", "x/release", fmt.Sprintf(`{"secret":%q}`, lease.Secret))

		if lease = acquire(`{"shared":true,"wait_ms":1000}`); lease.Secret == "" || lease.Tentative != nil {
			t.Errorf("a reader gets %+v", lease)
		}
		c.want("200", "x/release", fmt.Sprintf(`{"secret":%q}`, lease.Secret))
	})
}
