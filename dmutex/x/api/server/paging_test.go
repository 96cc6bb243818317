package server

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// listPage is one response of any paged list.
type listPage struct {
	Jobs, Values []struct{ Name string }
	Next         string
}

// pagedPaths returns the paths that have the parameter after in openapi.json.
func (s specPart) pagedPaths() (paths []string) {
	for path := range s.at("paths") {
		parameters, _ := s.at("paths", path, "get")["parameters"].([]any)
		if slices.ContainsFunc(parameters, func(p any) bool { return p.(map[string]any)["name"] == "after" }) {
			paths = append(paths, path)
		}
	}
	return paths
}

// storeNames gives each of many names a value, a job and a holder. The names are long, so that the
// members need several pages for them.
func (c *cluster) storeNames() (names []string, release func()) {
	for i := range 240 {
		names = append(names, fmt.Sprintf("%c/%03d/%s", 'a'+i/80, i, strings.Repeat("x", 240)))
	}
	leases := make([]*dmutex.Lease, len(names))
	var calls sync.WaitGroup
	for i, name := range names {
		calls.Go(func() {
			m := c.nodes.Node("n02").Mutex(name, dmutex.WithLongHold())
			_, err := m.DoOnce(c.t.Context(), dmutex.Schedule{Period: "ever"}, func(ctx context.Context, l *dmutex.Lease) error {
				return l.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: make([]byte, 300)} })
			})
			if err != nil {
				c.t.Error(err)
			}
			leases[i] = c.hold("n02", name)
		})
	}
	calls.Wait()
	return names, func() { _ = dmutex.Leases(leases).Unlock() }
}

// followPages returns the names in all pages of a list.
func (c *cluster) followPages(path string, query url.Values) (names []string) {
	for range 100 {
		code, body := c.get(path + "?" + query.Encode())
		var p listPage
		if err := json.Unmarshal([]byte(body), &p); code != http.StatusOK || err != nil {
			c.t.Fatalf("%s?%s: got %d %s", path, query.Encode(), code, body)
		}
		for _, item := range slices.Concat(p.Jobs, p.Values) {
			names = append(names, item.Name)
		}
		if p.Next == "" {
			return names
		}
		query.Set("after", p.Next)
	}
	c.t.Fatalf("%s?%.80s: the list does not end", path, query.Encode())
	return nil
}

func namesOf[T any](t *testing.T, list iter.Seq2[T, error], name func(T) string) (names []string) {
	t.Helper()
	for item, err := range list {
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, name(item))
	}
	return names
}

// A limit, the size of a member's page and the time of a call can each end a page. Whichever does, a
// caller that follows the pages gets each name once, and in order.
func TestEveryPagedListIsComplete(t *testing.T) {
	testsize.LeaveToCI(t)
	inCluster(t, clusterOptions{members: 3, state: inMemory, ttl: 15 * time.Second}, func(t *testing.T, c *cluster) {
		all, release := c.storeNames()
		defer release()
		for _, delay := range []time.Duration{0, 300 * time.Millisecond} {
			c.nodes.Links().SetAll(func(_, _ string) lab.Link { return lab.Link{Delay: delay} })
			time.Sleep(5 * time.Second)
			for prefix, want := range map[string][]string{"": all, "b/": all[80:160]} {
				for way, got := range c.readLists(prefix) {
					if !slices.Equal(got, want) {
						t.Errorf("%s, with the prefix %q and a delay of %v: got %d names, want %d in order", way, prefix, delay, len(got), len(want))
					}
				}
			}
		}
	})
}

// readLists returns the names with a prefix, for each way of listing them.
func (c *cluster) readLists(prefix string) map[string][]string {
	lists := make(map[string][]string)
	for _, path := range c.spec.pagedPaths() {
		for _, limit := range []string{"17", "80", "100", "1000"} {
			lists[path+"?limit="+limit] = c.followPages(path, url.Values{"prefix": {prefix}, "limit": {limit}})
		}
	}
	ctx := c.t.Context()
	for way, locks := range map[string]*dmutex.Locker{"a node": c.nodes.Node("n01").Locker, "Connect": lab.Connect(c.client)} {
		lists["Jobs of "+way] = namesOf(c.t, locks.Jobs(ctx, prefix), func(j status.Job) string { return j.Name })
		lists["Values of "+way] = namesOf(c.t, locks.Values(ctx, prefix), func(v status.ValueInfo) string { return v.Name })
		cluster, err := locks.Inspect(ctx)
		lists["Inspect of "+way] = nil
		for _, lock := range cluster.Locks {
			if err == nil && strings.HasPrefix(lock.Name, prefix) {
				lists["Inspect of "+way] = append(lists["Inspect of "+way], lock.Name)
			}
		}
	}
	list, _ := c.client.Jobs(ctx, prefix) // An error leaves the list incomplete.
	lists["Jobs of the command"] = nil
	for _, j := range list.Jobs {
		lists["Jobs of the command"] = append(lists["Jobs of the command"], j.Name)
	}
	return lists
}
