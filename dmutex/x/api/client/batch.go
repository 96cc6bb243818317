package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// One call renews all leases of a client that have the same agent and the same TTL. Each call is a long
// poll, so that a loss is noticed immediately. A new lease does not wait for the end of that poll,
// because the agent ends a poll when it receives the next one.

const (
	// firstRenewalDelay postpones the first renewal of a lease. A lease that is released
	// sooner costs only an acquire and a release call on one connection.
	firstRenewalDelay = 25 * time.Millisecond
	// minRenewInterval limits the rate of renewals, however quickly the agent responds.
	minRenewInterval = 5 * time.Millisecond
	// intervalPerLease slows down the renewals of many leases, which would starve their agent in an outage.
	intervalPerLease = 400 * time.Microsecond
)

// batches are the leases that a client renews. It is safe for concurrent use.
type batches struct {
	renewing atomic.Int64 // The number of batches that make calls.
	isLent   atomic.Bool  // Another call uses the connection of the renewals.

	mu  sync.Mutex
	all []*batch
}

// batch is a set of leases that one call renews.
type batch struct {
	owner  *batches
	agent  agent
	ttl    time.Duration
	joined chan struct{} // It receives a value when the first renewal of a lease is due.

	// The mutex of the owner guards these fields.
	leases   []*Lease
	listedAt time.Time          // The latest call has the leases that were due at this time.
	stop     context.CancelFunc // It ends the renewals. It is nil before the first one.
}

// join begins to renew a lease. It reports whether the lease shares its calls with another one.
func (bs *batches) join(l *Lease) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	i := slices.IndexFunc(bs.all, func(b *batch) bool {
		return b.agent == l.agent && b.ttl == l.ttl && len(b.leases) < wire.MaxRenewed
	})
	if i < 0 {
		i = len(bs.all)
		bs.all = append(bs.all, &batch{owner: bs, agent: l.agent, ttl: l.ttl, joined: make(chan struct{}, 1)})
	}
	b := bs.all[i]
	b.leases = append(b.leases, l)
	l.batch = b
	delay := min(firstRenewalDelay, l.ttl/64)
	l.renewedFrom = time.Now().Add(delay)
	l.firstRenewal = time.AfterFunc(delay, b.activate)
}

// activate causes a call if the latest one lacks a lease.
func (b *batch) activate() {
	b.owner.mu.Lock()
	defer b.owner.mu.Unlock()
	switch {
	case !slices.ContainsFunc(b.leases, func(l *Lease) bool { return l.renewedFrom.After(b.listedAt) }):
	case b.stop == nil:
		var ctx context.Context
		ctx, b.stop = context.WithCancel(context.Background())
		b.owner.renewing.Add(1)
		go b.keepRenewing(ctx)
	default:
		async.Signal(b.joined)
	}
}

// stopRenewing removes the lease from its batch.
func (l *Lease) stopRenewing() {
	bs := &l.client.batches
	bs.mu.Lock()
	defer bs.mu.Unlock()
	b := l.batch
	if b == nil {
		return
	}
	l.batch = nil
	l.firstRenewal.Stop()
	b.leases = slices.DeleteFunc(b.leases, func(other *Lease) bool { return other == l })
	if len(b.leases) > 0 {
		return
	}
	bs.all = slices.DeleteFunc(bs.all, func(other *batch) bool { return other == b })
	if b.stop != nil {
		b.stop()
		bs.renewing.Add(-1)
	}
}

// active returns the leases of the next call.
func (b *batch) active() []*Lease {
	b.owner.mu.Lock()
	defer b.owner.mu.Unlock()
	b.listedAt = time.Now()
	select {
	case <-b.joined:
	default:
	}
	return slices.DeleteFunc(slices.Clone(b.leases), func(l *Lease) bool { return l.renewedFrom.After(b.listedAt) })
}

// schedule is when the next call begins and ends, as readings of Config.Clock.
type schedule struct {
	begin, end time.Duration
	isUrgent   bool // The call must not wait.
}

// keepRenewing makes one call after another, until ctx ends.
func (b *batch) keepRenewing(ctx context.Context) {
	var next schedule
	for ctx.Err() == nil {
		leases := b.active()
		var ended chan schedule
		if len(leases) > 0 {
			ended = make(chan schedule, 1)
			go func(s schedule) { ended <- b.poll(ctx, leases, s) }(next)
		}
		earliest := time.Now().Add(min(firstRenewalDelay, b.ttl/64))
		select {
		case next = <-ended:
			async.Sleep(ctx, next.begin-leases[0].client.cfg.Clock())
		case <-b.joined:
			async.Sleep(ctx, time.Until(earliest))
		case <-ctx.Done():
		}
	}
}

// poll makes one call, and returns the schedule of the next one.
func (b *batch) poll(ctx context.Context, leases []*Lease, s schedule) schedule {
	clock := leases[0].client.cfg.Clock
	sent := clock()
	var request wire.WatchRequest
	if !s.isUrgent {
		request.WaitMS = ceilMS(b.pollTime(leases, sent, s.end))
	}
	results := renew(ctx, leases, request)
	next := schedule{begin: sent + max(minRenewInterval, b.leastInterval(leases)/4), end: sent + b.ttl}
	for i, l := range leases {
		r := &results[i]
		switch {
		case ctx.Err() != nil, l.ctx.Err() != nil && r.err != nil:
			continue
		case r.err != nil:
			next.begin = max(next.begin, clock()+min(retryPause, b.ttl/16))
		}
		next.isUrgent = next.isUrgent || !r.isFresh
		next.end = min(next.end, sent+r.untilExtension())
		l.noteRenewal(r)
	}
	return next
}

// pollTime returns how long the agent should wait before it answers. That is usually until the members
// have extended the leases. When a deadline is close, the caller must learn of its extension at once.
func (b *batch) pollTime(leases []*Lease, now, extension time.Duration) time.Duration {
	pace := min(b.ttl, maxPace)
	if slices.ContainsFunc(leases, func(l *Lease) bool { return l.Deadline()-now < b.ttl/2 }) {
		return max(pace/64, b.leastInterval(leases))
	}
	return max(pace/16, min(extension-now, b.ttl/12))
}

func (b *batch) leastInterval(leases []*Lease) time.Duration {
	return min(time.Duration(len(leases))*intervalPerLease, b.ttl/16)
}

// noteRenewal reports the result of a regular renewal.
func (l *Lease) noteRenewal(r *renewal) {
	if l.onRenewal != nil {
		l.onRenewal(errors.Join(r.err, warningOf(&r.response)))
	}
	if reasonOf(r.err) == status.ReasonUnknown || errors.Is(r.err, ErrLoadBalancer) {
		// The agent has crashed and forgotten the lease, or the calls reach other agents. The
		// members honor the deadline anyway.
		l.stopRenewing()
	}
}
