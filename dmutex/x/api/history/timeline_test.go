package history

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// wantSpans compares the spans of a timeline with lines that give their ages in whole minutes.
func wantSpans(t *testing.T, tl *timeline, want ...string) {
	t.Helper()
	minutes := func(d status.Duration) time.Duration { return time.Duration(d).Round(time.Minute) / time.Minute }
	var got []string
	for _, s := range tl.lastHour(time.Now()) {
		end := fmt.Sprintf("%d", minutes(s.Ended))
		if s.Ongoing {
			end = "now"
		}
		line := fmt.Sprintf("%s %s %s %d-%s %s %s", s.Kind, s.Name, s.Host, minutes(s.Began), end, s.Reason, s.Job)
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// watchedCluster returns a cluster, and the history of its member n01.
func watchedCluster(t *testing.T) (*dmutextest.Cluster, *History) {
	t.Helper()
	h := new(History)
	c := dmutextest.NewMemory(t, dmutextest.Options{Config: func(name string) dmutex.Config {
		return dmutex.Config{LeaseTTL: 3 * time.Second}
	}})
	if err := h.Follow(proxy.Of(c.Node("n01"))); err != nil {
		t.Fatal(err)
	}
	return c, h
}

func hold(t *testing.T, n *dmutex.Node, name string) *dmutex.Lease {
	t.Helper()
	lease, err := n.Mutex(name).Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lease.Unlock() })
	return lease
}

func TestTimelineShowsAFailoverAndAPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, h := watchedCluster(t)
		wantSpans(t, &h.timeline, "unknown 60-now")
		hold(t, c.Node("n03"), "leader")
		time.Sleep(time.Minute)
		c.Kill("n03")
		hold(t, c.Node("n02"), "leader")
		time.Sleep(time.Minute)
		if _, err := c.Restart("n03"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.Isolate("n01")
		time.Sleep(time.Minute)
		wantSpans(t, &h.timeline, "unknown 60-4", "lease leader n03 4-3 expired", "outage n03 3-2",
			"lease leader n02 3-1 unobserved", "unknown 1-now", "outage n02 1-now", "outage n03 1-now")
		c.Heal()
		time.Sleep(time.Minute)
		wantSpans(t, &h.timeline, "unknown 60-5", "lease leader n03 5-4 expired", "outage n03 4-3",
			"lease leader n02 4-now", "unknown 2-1", "outage n02 2-1", "outage n03 2-1")
	})
}

// A voter reports only some of many leases. None of them may seem to be held after its release.
func TestTimelineAdmitsOmittedLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, h := watchedCluster(t)
		time.Sleep(10 * time.Second)
		var leases []*dmutex.Lease
		for i := range 150 {
			leases = append(leases, hold(t, c.Node("n02"), fmt.Sprint(i)))
		}
		time.Sleep(4 * time.Second)
		for _, lease := range leases {
			_ = lease.Unlock()
		}
		time.Sleep(2 * omissionDelay)
		spans := h.LastHour(true).Spans
		if i := slices.IndexFunc(spans, func(s wire.Span) bool { return s.Ongoing }); i >= 0 {
			t.Errorf("%+v has not ended", spans[i])
		}
		release := status.Duration(2 * omissionDelay)
		if !slices.ContainsFunc(spans, func(s wire.Span) bool {
			return s.Kind == wire.SpanUnknown && s.Ended < release && release < s.Began
		}) {
			t.Error("the time of the releases is not unknown")
		}
	})
}

func TestTimelineAdmitsWhatItHasMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tl := new(timeline)
		n := &status.Node{Ready: true, Membership: status.Membership{Role: status.RoleVoter}}
		tl.sample(n, time.Now())
		tl.lease(&status.Event{Kind: status.EventNewHolder, Time: time.Now(), Lock: "x", Host: "a", RequestID: "1", Held: 3 * time.Hour})
		time.Sleep(10 * time.Minute) // The agent is paused.
		tl.sample(n, time.Now())
		tl.lease(&status.Event{
			Kind: status.EventLeaseEnded, Time: time.Now(), Lock: "job", Host: "b", RequestID: "2", Held: 5 * time.Minute,
			Reason: "released", Job: status.JobFailed,
		})
		wantSpans(t, tl, "unknown 60-10", "unknown 10-now", "lease x a 190-now", "lease job b 5-0 released failed")
		n.Membership.Role = status.RoleClient
		tl.sample(n, time.Now())
		time.Sleep(59 * time.Minute)
		wantSpans(t, tl, "unknown 69-now", "lease x a 249-59 unobserved", "lease job b 64-59 released failed")
		time.Sleep(2 * time.Minute)
		wantSpans(t, tl, "unknown 71-now")
	})
}

// After a pause, the node takes all members for down until they answer, and needs half a lease TTL
// to report the leases that have ended meanwhile.
func TestTimelineDistrustsTheEndOfAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tl := new(timeline)
		sample := func(other status.MemberState) {
			tl.sample(&status.Node{
				Ready: true, LeaseTTL: status.Duration(4 * time.Minute), Membership: status.Membership{Role: status.RoleVoter},
				Members: []status.Member{{Name: "b", State: other}},
			}, time.Now())
			time.Sleep(sampleInterval)
		}
		sample(status.StateUp)
		time.Sleep(10 * time.Minute)
		sample(status.StateDown)
		for range 7 * time.Minute / sampleInterval {
			sample(status.StateUp)
		}
		wantSpans(t, tl, "unknown 60-17", "unknown 17-1")
	})
}

// A full timeline forgets the leases that ended first, and declares their time unknown.
func TestTimelineIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tl := new(timeline)
		tl.sample(&status.Node{Ready: true, Membership: status.Membership{Role: status.RoleVoter}}, time.Now())
		tl.lease(&status.Event{Kind: status.EventNewHolder, Time: time.Now(), Lock: "leader"})
		for i := range 2 * maxSpans {
			time.Sleep(time.Second)
			tl.lease(&status.Event{Kind: status.EventLeaseEnded, Time: time.Now(), Lock: "busy", RequestID: fmt.Sprint(i), Reason: "released"})
		}
		spans := tl.lastHour(time.Now())
		unknown, leader, oldest := spans[0], spans[1], spans[2]
		if len(spans) != maxSpans+1 || !leader.Ongoing || unknown.Ended != oldest.Ended+status.Duration(time.Second) {
			t.Errorf("got %d spans that begin with %+v", len(spans), spans[:3])
		}
	})
}
