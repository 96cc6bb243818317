package history

import (
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	// maxSpans is the number of spans that a timeline keeps.
	maxSpans = 1000
	// sampleInterval is the time between two samples of the node's status.
	sampleInterval = time.Second
	// maxSampleGap is the time between two samples above which the agent counts as paused.
	maxSampleGap = 3 * sampleInterval
	// omissionDelay is how long a voter waits before it reports that it has omitted holders.
	omissionDelay = 10 * time.Second
)

// timeline is the part of the history that has a duration: long leases, outages of members, and the
// periods about which the agent knows too little. The entries of the history cannot serve for this,
// because they are merged, and because short locks displace them.
type timeline struct {
	mu       sync.Mutex
	spans    []*span
	complete time.Time // Earlier spans may be missing. It is zero before the first sample.
	sampled  time.Time // The time of the latest sample.
	caughtUp time.Time // Until this time, the node may report what happened in an unknown period.
	down     []string  // The members that were down in the latest sample.
}

// catchUpTime is how long a node needs after a start, a pause or a partition to learn the state of
// the members and of the leases.
func catchUpTime(leaseTTL time.Duration) time.Duration { return leaseTTL * 3 / 2 }

// span is a period of a timeline. The times of the embedded Span are not set.
type span struct {
	wire.Span

	began, ended time.Time
}

func (s *span) end(at time.Time, reason string) {
	s.Ongoing = false
	s.ended = at
	s.Reason = reason
}

// add stores a span. If the timeline is full, it forgets the span that ended first.
func (t *timeline) add(s *span, now time.Time) {
	t.spans = append(t.spans, s)
	if len(t.spans) <= maxSpans {
		return
	}
	victim := len(t.spans) - 1
	ended := now
	for i, old := range t.spans {
		if !old.Ongoing && old.ended.Before(ended) {
			victim = i
			ended = old.ended
		}
	}
	t.spans = slices.Delete(t.spans, victim, victim+1)
	t.complete = latest(t.complete, ended)
}

// lease records an event of the log of holders. Each event has the age of its lease, so the end of
// a lease restores a span whose beginning is missing.
func (t *timeline) lease(e *status.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spans = slices.DeleteFunc(t.spans, func(s *span) bool {
		mayContinue := s.Ongoing || s.Reason == wire.SpanUnobserved
		return mayContinue && s.RequestID == e.RequestID && s.Name == e.Lock
	})
	s := &span{
		began: e.Time.Add(-e.Held),
		Span: wire.Span{
			Kind:      wire.SpanLease,
			Name:      e.Lock,
			Ongoing:   true,
			Host:      e.Host,
			Label:     e.Label,
			RequestID: e.RequestID,
			Shared:    e.Shared,
			Slot:      e.Slot,
			Detail:    e.Detail,
			Job:       e.Job,
		},
	}
	switch e.Kind {
	case status.EventLeaseEnded:
		s.end(e.Time, e.Reason)
	case status.EventHolderUnreachable:
		s.end(e.Time, wire.SpanUnobserved)
	default:
	}
	t.add(s, e.Time)
}

// omitted records that the node has omitted events about holders. Any lease may have ended unseen.
func (t *timeline) omitted(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	since := now.Add(-omissionDelay)
	t.loseTrack(since)
	t.add(&span{Span: wire.Span{Kind: wire.SpanUnknown}, began: since, ended: now}, now)
}

// loseTrack ends the spans of all leases that are not known to have ended.
func (t *timeline) loseTrack(at time.Time) {
	for _, s := range t.spans {
		if s.Kind == wire.SpanLease && s.Ongoing {
			s.end(latest(at, s.began), wire.SpanUnobserved)
		}
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// sample records which members are down, and whether the node can observe the leases.
func (t *timeline) sample(n *status.Node, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isVoter := n.Membership.Role == status.RoleVoter
	if t.sampled.IsZero() {
		t.complete = now
		t.sampled = now
	}
	if !isVoter || !n.Ready || now.Sub(t.sampled) > maxSampleGap {
		t.caughtUp = now.Add(catchUpTime(time.Duration(n.LeaseTTL)))
	}
	var unknown []string
	if !now.After(t.caughtUp) {
		unknown = []string{""}
	}
	if !isVoter { // Holders do not report to a former voter.
		t.loseTrack(t.sampled)
	}
	t.setOngoing(wire.SpanUnknown, unknown, now)
	t.setOngoing(wire.SpanOutage, t.stillDown(n), now)
	t.sampled = now
}

// stillDown returns the members that are down in this sample and were down in the previous one. One
// sample is not enough, because all members seem to be down right after a pause of the agent.
func (t *timeline) stillDown(n *status.Node) []string {
	var down, still []string
	for i := range n.Members {
		m := &n.Members[i]
		isDown := m.State == status.StateDown || m.State == status.StateUnreachable || m.State == status.StateRefused
		if n.Membership.Role != status.RoleVoter || !isDown || m.Self {
			continue
		}
		down = append(down, m.Name)
		if slices.Contains(t.down, m.Name) {
			still = append(still, m.Name)
		}
	}
	t.down = down
	return still
}

// setOngoing begins and ends spans of one kind, so that exactly those with the names are ongoing.
// A new span begins at the previous sample.
func (t *timeline) setOngoing(kind wire.SpanKind, names []string, now time.Time) {
	for _, s := range t.spans {
		if s.Kind != kind || !s.Ongoing {
			continue
		}
		if i := slices.Index(names, s.Name); i >= 0 {
			names = slices.Delete(names, i, i+1)
		} else {
			s.end(now, "")
		}
	}
	for _, name := range names {
		t.add(&span{Span: wire.Span{Kind: kind, Name: name, Ongoing: true}, began: t.sampled}, now)
	}
}

// lastHour returns the spans that overlap the last hour.
func (t *timeline) lastHour(now time.Time) []wire.Span {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := &span{
		Span:  wire.Span{Kind: wire.SpanUnknown, Ongoing: t.sampled.IsZero()},
		began: now.Add(-historySpan),
		ended: t.complete,
	}
	spans := []wire.Span{}
	for _, s := range append([]*span{before}, t.spans...) {
		shown := s.Span
		shown.Began = status.Duration(now.Sub(s.began))
		if !s.Ongoing {
			shown.Ended = status.Duration(now.Sub(s.ended))
		}
		if shown.Ended < status.Duration(historySpan) {
			spans = append(spans, shown)
		}
	}
	return spans
}
