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

// verdict is the result of checking a server.
//
// A site votes by holding the lock VERDICT/NAME/ADDRESS/SITE, so its vote expires when the site
// dies or is partitioned. Sites also vote for up. The absence of a down vote would prove nothing,
// because a site may have just started or may not monitor that server.
type verdict string

const (
	unknown verdict = ""
	up      verdict = "up"
	down    verdict = "down"
)

// ballot returns the lock name that all votes for one verdict share, without the site at its end.
func ballot(v verdict, s *service, addr netip.Addr) string {
	return string(v) + "/" + s.Name + "/" + addr.String()
}

// checkLoop checks one address at every interval until ctx ends. It votes after enough consecutive
// equal results, and withdraws the vote at the first result that differs.
func (st *site) checkLoop(ctx context.Context, s *service, addr netip.Addr) {
	ticker := time.NewTicker(st.Interval)
	defer ticker.Stop()
	needed := map[verdict]int{down: st.Failures, up: st.Successes}
	last, streak, withdraw := unknown, 0, func() {}
	for {
		seen, why := st.runCheck(ctx, s, addr)
		if seen != last {
			withdraw()
			last, streak = seen, 0
		}
		if streak++; streak == needed[seen] {
			st.log.Info("votes "+string(seen), "service", s.Name, "address", addr, "check", why)
			withdraw = st.vote(ctx, ballot(seen, s, addr), why)
		}
		if seen == unknown && streak == 1 && ctx.Err() == nil {
			st.log.Warn("abstains", "service", s.Name, "address", addr, "error", why,
				"why", "the check failed locally: fix the error at this site")
		}
		if !wait(ctx, ticker.C) {
			withdraw()
			return
		}
	}
}

// vote holds the lock of this site for a ballot in the background, and acquires it again after a
// loss. The returned function releases the lock.
func (st *site) vote(ctx context.Context, ballot, why string) (withdraw func()) {
	ctx, cancel := context.WithCancel(ctx)
	// A label must not contain control characters, and ASCII can be truncated at any byte.
	label := strings.Trim(strconv.QuoteToASCII(why), `"`)
	hold := func(ctx context.Context) error {
		st.requestCount()
		<-ctx.Done()
		return ctx.Err()
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for again := true; again; again = wait(ctx, time.After(time.Second)) {
			// The node logs why a lock is lost, and which members do not answer.
			_ = st.node.Do(ctx, ballot+"/"+st.node.Name(), hold, dmutex.WithLabel(label[:min(len(label), dmutex.MaxLabelBytes)]))
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// votes maps each ballot to the sites that vote for it.
type votes map[string][]string

// count inspects the cluster and returns the current votes. It fails if fewer than a majority of
// the sites answer.
func (st *site) count(ctx context.Context) (votes, error) {
	cluster, err := st.node.Inspect(ctx, "")
	if err != nil {
		return nil, err
	}
	all := votes{}
	for _, lock := range cluster.Locks {
		// Members remember the lock of a dead site until it expires, so count only the votes that
		// their own site has confirmed.
		if h := lock.Holder; h != nil && h.Holds && h.Confirmed {
			if ballot, own := strings.CutSuffix(lock.Name, "/"+h.Node); own {
				all[ballot] = append(all[ballot], h.Node)
			}
		}
	}
	return all, nil
}

// countLoop counts the votes once a second, and after each requestCount. Each channel holds only
// the latest count. The channels are closed when ctx ends.
func (st *site) countLoop(ctx context.Context, counts []chan votes) {
	for ctx.Err() == nil {
		next := time.After(time.Second)
		// Ignore the error: without votes no record changes, and the node logs the missing members.
		all, _ := st.count(ctx)
		st.metrics.setVotes(st.Services, all)
		for _, c := range counts {
			select {
			case <-c:
			default:
			}
			c <- all
		}
		select {
		case <-next:
		case <-st.recount:
		case <-ctx.Done():
		}
	}
	for _, c := range counts {
		close(c)
	}
}

// requestCount makes countLoop count again without waiting for the next second. It does not block.
func (st *site) requestCount() {
	select {
	case st.recount <- struct{}{}:
	default:
	}
}
