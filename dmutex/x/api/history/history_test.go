package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// seen returns the text of each entry on its own line, most recent first.
func (h *History) seen() string {
	var lines []string
	for _, e := range h.entries(true) {
		lines = append(lines, e.Text)
	}
	return strings.Join(lines, "\n")
}

func TestHistoryDescribesTheEventsOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := new(History)
		c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(name string) dmutex.Config {
			return dmutex.Config{LeaseTTL: time.Second}
		}})
		if err := events.Follow(proxy.Of(c.Node("n01"))); err != nil {
			t.Fatal(err)
		}
		lock := func(node, name string) *dmutex.Lease {
			lease, err := c.Node(node).Mutex(name, dmutex.WithLabel("job")).Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = lease.Unlock() }) // A leaked lease would add a warning at a random time.
			return lease
		}
		lease := lock("n01", "nightly")
		time.Sleep(time.Second)
		if err := lease.Unlock(); err != nil {
			t.Error(err)
		}
		c.Kill("n03")
		time.Sleep(2*time.Second + 7*time.Millisecond) // The offset avoids a race with a periodic dial.
		if _, err := c.Restart("n03"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * mergeWindow)
		lock("n02", "weekly")
		if _, err := c.Node("n01").Mutex("weekly").TryLock(t.Context()); !errors.Is(err, dmutex.ErrBusy) {
			t.Errorf("got %v, want that it is busy", err)
		}
		lock("n01", "report")
		c.Isolate("n01")
		time.Sleep(5 * time.Second)
		got := strings.Split(events.seen(), "\n")
		want := []string{
			"starting without a checkpoint: its state directory is empty",
			"configuration 1 is committed: the voters are n01, n02, n03, and this node is a voter",
			"nightly acquired by n01 (job) and released after 1s",
			"n03 is down: check that it is running at n03:1",
			"n03 is up",
			"weekly not acquired by n01: busy; n02 was ahead",
			"report acquired by n01 (job)",
			"n02 is down",
			"n03 is down",
			"report: the lease has not been renewed, and will be lost unless members answer (host n01; missing n02, n03)",
			`lock "report" was lost on n01: partitioned, not renewed for 900ms, no answer from n02, n03`,
			"no lock can be acquired through this node: no quorum: no answer from n02, n03 (2 of 3 members) on TCP port 1: check the hosts and the firewalls (addr n02:1, n03:1)",
		}
		if runtime.GOOS != "linux" {
			i := slices.Index(want, "starting without a checkpoint: its state directory is empty")
			want[i] = "starting without a checkpoint: clean restarts need Linux with /proc"
		}
		slices.Sort(got) // Simultaneous events have no defined order.
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}

// At the default TTL, the members' startup wait is not recorded, but a failure during it is.
func TestHistoryRecordsAFailureSoonAfterTheStart(t *testing.T) {
	events := new(History)
	events.begin("a", 15*time.Second)
	record := func(after time.Duration, kind status.EventKind, member string) {
		events.record(status.Event{Time: events.started.Add(after), Kind: kind, Node: member})
	}
	record(0, status.EventMemberDown, "b")
	record(time.Second, status.EventMemberStarting, "b")
	record(5*time.Second, status.EventMemberDown, "c")
	record(17*time.Second, status.EventMemberUp, "b")
	record(20*time.Second, status.EventMemberUp, "c")
	if got, want := events.seen(), "c is up\nc is down"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Entries for the same lock are not merged if their labels or their outcomes differ.
func TestHistoryMergesOnlyEqualEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := new(History)
		c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(name string) dmutex.Config {
			cfg := dmutex.Config{Credentials: dmutex.Insecure()}
			cfg.LeaseTTL = time.Second
			if name == "n01" {
				cfg.OnEvent = events.record
			}
			return cfg
		}})
		do := func(label string) {
			time.Sleep(time.Second)
			if err := c.Node("n01").Mutex("nightly", dmutex.WithLabel(label)).Do(t.Context(), func(context.Context, *dmutex.Lease) error { return nil }); err != nil {
				t.Error(err)
			}
		}
		do("restore")
		do("restore")
		do("check")
		time.Sleep(time.Second)
		const want = "nightly acquired by n01 (check) and released\nnightly acquired by n01 (restore) and released, 2 times in 1s"
		if got := events.seen(); !strings.HasPrefix(got, want) {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
}

func TestHistoryMergesOnlyEqualReasons(t *testing.T) {
	givenUp := func(reason string) status.Event {
		return status.Event{Kind: status.EventLost, Reason: "given_up", Detail: reason}
	}
	lost := func(reason string, unrenewed time.Duration) status.Event {
		return status.Event{Kind: status.EventLost, Reason: reason, Unrenewed: unrenewed}
	}
	unrenewed := func(d time.Duration) status.Event {
		return status.Event{Kind: status.EventLost, Reason: "given_up", Unrenewed: d, Detail: "not renewed for " + d.String()}
	}
	ended := func(detail string) status.Event {
		return status.Event{Kind: status.EventLeaseEnded, Node: "b", Reason: "released", RequestID: detail}
	}
	for name, test := range map[string]struct {
		a, b    status.Event
		entries int
	}{
		"a hang and an error":   {givenUp("no result within 2s"), givenUp("HTTP status 404"), 2},
		"two statuses":          {givenUp("exit status 1"), givenUp("exit status 2"), 2},
		"one status":            {givenUp("exit status 1"), givenUp("exit status 1"), 1},
		"two time limits":       {givenUp("no result within 2s"), givenUp("no result within 5s"), 2},
		"durations of the node": {lost("partitioned", time.Second), lost("partitioned", 950*time.Millisecond), 1},
		"durations of a caller": {unrenewed(900 * time.Millisecond), unrenewed(time.Minute), 1},
		"two reasons":           {lost("partitioned", time.Second), lost("expired", time.Second), 2},
		"two long leases":       {ended("1"), ended("2"), 2},
	} {
		events := new(History)
		for _, e := range []status.Event{test.a, test.b, test.a} {
			e.Time = time.Now()
			events.record(e)
		}
		if len(events.entries(true)) != test.entries {
			t.Errorf("%s: got\n%s\nwant %d entries", name, events.seen(), test.entries)
		}
	}
}

// Each run of a job is counted under its own result, and the latest result comes first. Neither the
// lengths of the runs nor the callers that skip the job or wait for their attempt change that.
func TestHistoryShowsEachRunOfAJob(t *testing.T) {
	const callers, failures = 6, 3
	for long := range testsize.Of(3, 1<<(failures+1)) { // Each bit makes one run long enough to be announced.
		synctest.Test(t, func(t *testing.T) {
			c, h := watchedCluster(t)
			var runs atomic.Int32
			job := func(context.Context, *dmutex.Lease) error {
				run := runs.Add(1)
				time.Sleep(time.Duration(long>>(run-1)&1) * 3 * time.Second)
				if run <= failures {
					return errors.New("no database")
				}
				return nil
			}
			var all sync.WaitGroup
			for range callers {
				all.Go(func() {
					_, _ = c.Node("n01").Mutex("x").DoOnce(t.Context(), dmutex.Schedule{Period: "ever", Attempts: callers}, job)
				})
			}
			all.Wait()
			time.Sleep(5 * time.Second)
			var got []string
			for _, e := range h.entries(true) {
				if e.Summary == "x failed on n01" || e.Summary == "x succeeded on n01" {
					got = append(got, slices.Repeat(strings.Fields(e.Summary)[1:2], e.Count)...)
				}
			}
			if want := []string{"succeeded", "failed", "failed", "failed"}; !slices.Equal(got, want) {
				t.Errorf("with the long runs %04b: got %q, want %q, in\n%s", long, got, want, h.seen())
			}
		})
	}
}

// A lock that is acquired every second takes one line, and does not displace other entries.
func TestHistoryMergesRepeatedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := new(History)
		events.record(status.Event{Kind: status.EventAcquired, Time: time.Now(), Lock: "weekly", RequestID: "w"})
		time.Sleep(30 * time.Minute)
		events.record(status.Event{Kind: status.EventMemberDown, Time: time.Now(), Node: "b"})
		for range 2000 {
			time.Sleep(time.Second)
			events.record(status.Event{Kind: status.EventAcquired, Time: time.Now(), Lock: "nightly", Host: "web", Label: "job", RequestID: "n"})
			events.record(status.Event{Kind: status.EventReleased, Time: time.Now(), Lock: "nightly", Held: 10 * time.Millisecond, RequestID: "n"})
		}
		events.record(status.Event{Kind: status.EventReleased, Time: time.Now(), Lock: "weekly", Host: "db", Held: time.Hour, RequestID: "w"})
		const want = "weekly released by db after 1h0m0s\nnightly acquired by web (job) and released, 2000 times in 33m19s\nb is down"
		if got := events.seen(); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		for i := range 2 * MaxEntries {
			events.record(status.Event{Kind: status.EventAcquired, Time: time.Now(), Lock: fmt.Sprint(i), RequestID: fmt.Sprint(i)})
		}
		if got := events.entries(true); len(got) != MaxEntries || got[len(got)-1].Text != "b is down" {
			t.Errorf("%d events, the oldest %+v; want %d, and the member that is down among them", len(got), got[len(got)-1], MaxEntries)
		}
		time.Sleep(historySpan + time.Second)
		if got := events.seen(); got != "" {
			t.Errorf("after an hour there is still %s", got)
		}
	})
}

func TestFullHistoryAllocatesLittle(t *testing.T) {
	events, locks := new(History), 0
	lockAndUnlock := func() {
		locks++
		name := fmt.Sprint(locks)
		events.record(status.Event{Kind: status.EventAcquired, Time: time.Now(), Lock: name, RequestID: name})
		events.record(status.Event{Kind: status.EventReleased, Time: time.Now(), Lock: name, RequestID: name})
	}
	testing.AllocsPerRun(MaxEntries, lockAndUnlock)
	if got := testing.AllocsPerRun(100, lockAndUnlock); got > 12 {
		t.Errorf("a lock allocates %v times in a full log, want at most 12", got)
	}
}

func TestHistoryListsEachHolderOnceAndKeepsReadersApart(t *testing.T) {
	h := &History{self: "a"}
	for _, e := range []status.Event{
		{Kind: status.EventNewHolder, Lock: "x", RequestID: "c1", Node: "c", Label: "c:80", Token: 7, Held: time.Hour},
		{Kind: status.EventLeaseEnded, Lock: "x", RequestID: "c1", Node: "c", Token: 7, Held: 2 * time.Hour, Reason: "expired", Detail: "c stopped answering"},
		{Kind: status.EventAcquired, Lock: "x", RequestID: "a1", Label: "a:80"},
		{Kind: status.EventNewHolder, Lock: "x", RequestID: "a1", Node: "a", Label: "a:80", Token: 8},
		{Kind: status.EventReleased, Lock: "x", RequestID: "a1", Held: time.Minute},
		{Kind: status.EventLeaseEnded, Lock: "x", RequestID: "a1", Node: "a", Held: time.Minute, Reason: "released", Detail: "exit status 1"},
		{Kind: status.EventLost, Lock: "w", RequestID: "a2", Reason: "forced", By: "ann"},
		{Kind: status.EventLeaseEnded, Lock: "w", RequestID: "a2", Node: "a", Reason: "forced", By: "ann"},
		{Kind: status.EventLeaseEnded, Lock: "w", RequestID: "b1", Node: "b", Reason: "forced", By: "ann"},
		{Kind: status.EventHolderUnreachable, Lock: "v", RequestID: "b2", Node: "b", Host: "web", Held: time.Minute},
		{Kind: status.EventAcquired, Lock: "job", RequestID: "a3"},
		{Kind: status.EventReleased, Lock: "job", RequestID: "a3", Detail: "the job failed: exit status 1", Job: "failed"},
		{Kind: status.EventAcquired, Lock: "y", Shared: true, RequestID: "1", Label: "first"},
		{Kind: status.EventAcquired, Lock: "y", Shared: true, RequestID: "2", Label: "second"},
		{Kind: status.EventReleased, Lock: "y", Shared: true, RequestID: "1"},
		{Kind: status.EventAcquired, Lock: "z", Slot: 3},
		{Kind: status.EventWarning, Lock: "z", Node: "b", Message: "callers disagree: compare them"},
	} {
		e.Time = time.Now()
		e.Host = cmp.Or(e.Host, e.Node, "a")
		if e.Kind == status.EventReleased {
			e.Reason = "released"
		}
		h.record(e)
	}
	const want = `z: callers disagree: compare them (host b)
z (slot 3) acquired by a
y (shared) acquired by a (first) and released
y (shared) acquired by a (second)
job acquired by a and released: the job failed: exit status 1
v: lost contact with the holder web after 1m0s; the events of another member may show how its lease ended
w: the lease of b was forced to end by "ann"
lock "w" was lost on a: forced by "ann"
x: the lease of a was released after 1m0s: exit status 1
x is held by a (a:80), fencing token 8
x: the lease of c expired after 2h0m0s, fencing token 7: c stopped answering
x is held by c (c:80), fencing token 7, acquired 1h0m0s earlier`
	if got := h.seen(); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	var summaries []string
	for _, e := range h.entries(true) {
		summaries = append(summaries, e.Summary)
	}
	wantSummaries := []string{
		"z: callers disagree: compare them", "z (slot 3) acquired by a", "y (shared) released by a", "y (shared) acquired by a", "job failed on a",
		"v: lost contact with web", "w lost on b", "w lost on a", "x released by a", "x held by a", "x lost on c", "x held by c",
	}
	if !slices.Equal(summaries, wantSummaries) {
		t.Errorf("got the summaries %q, want %q", summaries, wantSummaries)
	}
}

// A caller describes the end of its work in its own words, which must not pass for a job's result.
func TestHistoryTakesNoResultFromADetail(t *testing.T) {
	for _, detail := range []string{"the job failed: exit status 1", "the job succeeded"} {
		for _, kind := range []status.EventKind{status.EventReleased, status.EventLeaseEnded} {
			h := &History{self: "a"}
			h.record(status.Event{Time: time.Now(), Kind: kind, Lock: "x", Node: "b", Host: "b", RequestID: "1", Reason: "released", Detail: detail})
			got := h.LastHour(true)
			hasJob := slices.ContainsFunc(got.Spans, func(s wire.Span) bool { return s.Job != "" })
			if e := got.Entries[0]; e.Summary != "x released by b" || e.Warning || hasJob {
				t.Errorf("%s with the detail %q: got %+v", kind, detail, got)
			}
		}
	}
}
