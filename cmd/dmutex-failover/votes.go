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
// A site publishes its verdict, which is called voting, by holding the lock
// VERDICT/NAME/ADDRESS/SITE, so its vote expires when the site dies or is partitioned. Sites also
// vote for up. The absence of a down vote would prove nothing, because a site may have just started
// or may not monitor that server.
type verdict string

const (
	unknown verdict = ""
	up      verdict = "up"
	down    verdict = "down"
)

// ballot returns VERDICT/NAME/ADDRESS. A site reports that verdict for the address by holding the
// lock with this prefix and the site's own name.
func ballot(v verdict, s *service, addr netip.Addr) string {
	return string(v) + "/" + s.Name + "/" + addr.String()
}

// checkLoop checks one address at every interval until ctx ends. It publishes a result to the other
// sites (votes) after enough consecutive equal results, and withdraws that result at the first
// result that differs.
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
			withdraw = st.vote(ctx, s, ballot(seen, s, addr), why)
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

// vote publishes a check result to the other sites by holding the lock ballot/SITE in the
// background. It acquires the lock again after a loss. The returned function withdraws the result
// by releasing the lock.
func (st *site) vote(ctx context.Context, s *service, ballot, why string) (withdraw func()) {
	ctx, cancel := context.WithCancel(ctx)
	// A label must not contain control characters, and ASCII can be truncated at any byte.
	label := strings.Trim(strconv.QuoteToASCII(why), `"`)
	hold := func(ctx context.Context) error {
		st.requestCount()
		// The vote also counts without this announcement, but only at the other sites' next poll.
		if reader, err := st.node.Mutex(s.votesLock(), dmutex.Shared()).Lock(ctx); err == nil {
			defer func() { _ = reader.Unlock() }()
		}
		<-ctx.Done()
		return ctx.Err()
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for again := true; again; again = wait(ctx, time.After(time.Second)) {
			// Ignore the error: the node logs why a lock is lost, and which members do not answer.
			_ = st.node.Do(ctx, ballot+"/"+st.node.Name(), hold, dmutex.WithLabel(label[:min(len(label), dmutex.MaxLabelBytes)]))
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// votesLock returns the name of a lock that each vote about the service holds as a reader. Its
// holders therefore change whenever the votes do, and a site needs only one watch for each service.
func (s *service) votesLock() string { return "votes/" + s.Name }

// watchLoop requests a count whenever a vote about the service begins or ends, until ctx ends. It
// does not count the holders that Watch yields, because those include dead sites for a while.
func (st *site) watchLoop(ctx context.Context, s *service) {
	// Ignore the errors: countLoop still counts once a second, and the node logs missing members.
	for range st.node.Watch(ctx, s.votesLock()) {
		st.requestCount()
	}
}

// votes maps each VERDICT/NAME/ADDRESS to the sites that report that verdict for the address.
type votes map[string][]string

// count inspects the cluster and returns the check results that the sites currently publish. It
// fails if fewer than a majority of the sites answer.
func (st *site) count(ctx context.Context) (votes, error) {
	cluster, err := st.node.Inspect(ctx, "")
	if err != nil {
		return nil, err
	}
	all := votes{}
	for _, lock := range cluster.Locks {
		// Members remember the lock of a dead site until it expires, so count a lock only if the
		// site that holds it has confirmed that itself.
		for _, h := range lock.Holders {
			if ballot, own := strings.CutSuffix(lock.Name, "/"+h.Node); own && h.Holds && h.Confirmed {
				all[ballot] = append(all[ballot], h.Node)
			}
		}
	}
	return all, nil
}

// countLoop collects the check results of all sites once a second, and after each requestCount.
// Each channel holds only the latest count. The channels are closed when ctx ends.
func (st *site) countLoop(ctx context.Context, counts []chan votes) {
	for ctx.Err() == nil {
		next := time.After(time.Second)
		// Ignore the error: without the sites' check results no record changes, and the node logs
		// the missing members.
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
