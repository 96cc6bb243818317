package main

import (
	"context"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// A site votes by holding the lock down/NAME/ADDRESS/SITE, so its vote ends when it dies or is cut off. It
// votes for up in the same way: a site that has just started, or watches something else, has not seen it up.
type verdict string

const (
	unsure verdict = ""
	up     verdict = "up"
	down   verdict = "down"
)

// ballot is the name of a vote's lock, without the site.
func ballot(v verdict, s *service, addr netip.Addr) string {
	return string(v) + "/" + s.Name + "/" + addr.String()
}

// watch checks one address again and again. It votes after enough equal results in a row, and takes the
// vote back at the first one that differs.
func (a *agent) watch(ctx context.Context, s *service, addr netip.Addr) {
	ticker := time.NewTicker(a.Interval)
	defer ticker.Stop()
	needed := map[verdict]int{down: a.Failures, up: a.Successes}
	last, inARow, withdraw := unsure, 0, func() {}
	for {
		seen, why := a.look(ctx, s, addr)
		if seen != last {
			withdraw()
			last, inARow = seen, 0
		}
		if inARow++; inARow == needed[seen] {
			a.log.Info("votes "+string(seen), "service", s.Name, "address", addr, "check", why)
			withdraw = a.vote(ctx, ballot(seen, s, addr), why)
		}
		if seen == unsure && inARow == 1 && ctx.Err() == nil {
			a.log.Warn("abstains", "service", s.Name, "address", addr, "error", why,
				"why", "the check failed locally: fix the error at this site")
		}
		if !wait(ctx, ticker.C) {
			withdraw()
			return
		}
	}
}

// vote holds this site's lock for a ballot, and takes it again after a loss.
func (a *agent) vote(ctx context.Context, ballot, why string) (withdraw func()) {
	ctx, cancel := context.WithCancel(ctx)
	label := strings.Trim(strconv.QuoteToASCII(why), `"`) // no control characters, and it may be cut anywhere
	hold := func(ctx context.Context) error {
		a.countNow()
		<-ctx.Done()
		return ctx.Err()
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for again := true; again; again = wait(ctx, time.After(time.Second)) {
			// The node logs why a lock is lost, and which members do not answer.
			_ = a.node.Do(ctx, ballot+"/"+a.node.Name(), hold, dmutex.WithLabel(label[:min(len(label), dmutex.MaxLabelBytes)]))
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// votes has the sites of each ballot.
type votes map[string][]string

// count asks all sites which votes they hold. It fails when fewer than a majority answer.
func (a *agent) count(ctx context.Context) (votes, error) {
	cluster, err := a.node.Inspect(ctx, "")
	if err != nil {
		return nil, err
	}
	all := votes{}
	for _, lock := range cluster.Locks {
		// Others remember the lock of a dead site for a while. Only what a site says itself is fresh.
		if h := lock.Holder; h != nil && h.Holds && h.Confirmed {
			if ballot, own := strings.CutSuffix(lock.Name, "/"+h.Node); own {
				all[ballot] = append(all[ballot], h.Node)
			}
		}
	}
	return all, nil
}

// keepCounting leaves the latest count in each channel, once a second and when there is news.
func (a *agent) keepCounting(ctx context.Context, counts []chan votes) {
	for ctx.Err() == nil {
		next := time.After(time.Second)
		all, _ := a.count(ctx) // without votes nothing changes, and the node logs who is missing
		a.metrics.showVotes(a.Services, all)
		for _, c := range counts {
			select {
			case <-c:
			default:
			}
			c <- all
		}
		select {
		case <-next:
		case <-a.news:
		case <-ctx.Done():
		}
	}
	for _, c := range counts {
		close(c)
	}
}

func (a *agent) countNow() {
	select {
	case a.news <- struct{}{}:
	default:
	}
}

// wait reports false if ctx ends before the time has come.
func wait(ctx context.Context, until <-chan time.Time) bool {
	select {
	case <-until:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// meanwhile starts f, and returns a function that waits for its results. Between distant sites, round trips add up.
func meanwhile[A, B any](f func() (A, B)) func() (A, B) {
	var a A
	var b B
	var wg sync.WaitGroup
	wg.Go(func() { a, b = f() })
	return func() (A, B) {
		wg.Wait() // Unlike waiting for a sync.Once, this lets virtual time advance in tests.
		return a, b
	}
}
