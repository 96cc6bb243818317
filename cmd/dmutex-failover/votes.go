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

// In this program, a vote is one site's published result of a health check, as in its logs, metrics
// and documentation. It is unrelated to the votes and ballots of the dmutex protocol.

const (
	// pollInterval is how often a site counts the votes if it is not notified of a new vote.
	pollInterval = time.Second
	// votesPerPoll is the number of votes above which that interval grows, so that the traffic does not.
	votesPerPoll = 200
	// votesLock is the shared lock through which the sites notify each other of new votes.
	votesLock = "votes"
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

// votePrefix returns VERDICT/NAME/ADDRESS. A site reports that verdict for the address by holding
// the lock with this prefix and the site's own name.
func votePrefix(v verdict, s *service, addr netip.Addr) string {
	return string(v) + "/" + s.Name + "/" + addr.String()
}

// checkLoop checks one address at every interval until ctx ends. It publishes a result to the other
// sites (votes) after enough consecutive equal results, and withdraws that result at the first
// result that differs.
func (st *site) checkLoop(ctx context.Context, s *service, addr netip.Addr) {
	ticker := time.NewTicker(st.cfg.Interval)
	defer ticker.Stop()
	needed := map[verdict]int{down: st.cfg.Failures, up: st.cfg.Successes}
	last := unknown
	streak := 0
	withdraw := func() {}
	for {
		seen, why := st.runCheck(ctx, s, addr)
		if seen != last {
			withdraw()
			last = seen
			streak = 0
		}
		streak++
		if streak == needed[seen] {
			st.log.Info("votes "+string(seen), "service", s.Name, "address", addr, "check", why)
			withdraw = st.vote(ctx, votePrefix(seen, s, addr), why)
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

// vote publishes a check result to the other sites by holding the lock PREFIX/SITE in the
// background. It acquires the lock again after a loss. The returned function withdraws the result
// by releasing the lock.
func (st *site) vote(ctx context.Context, prefix, why string) (withdraw func()) {
	ctx, cancel := context.WithCancel(ctx)
	// A label must not contain control characters, and ASCII can be truncated at any byte.
	label := strings.Trim(strconv.QuoteToASCII(why), `"`)
	hold := func(ctx context.Context, _ *dmutex.Lease) error {
		st.requestCount()
		st.notifySites(ctx)
		<-ctx.Done()
		return ctx.Err()
	}
	m := st.node.Mutex(prefix+"/"+st.node.Name(), dmutex.WithLabel(label[:min(len(label), dmutex.MaxLabelBytes)]))
	var wg sync.WaitGroup
	// Ignore the error: the node logs why a lock is lost, and which members do not answer.
	wg.Go(func() { _ = m.Lead(ctx, hold) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// notifySites makes the other sites count a new vote at once. It holds votesLock as a reader for
// long enough that no watch skips it.
func (st *site) notifySites(ctx context.Context) {
	// Ignore the error: without the notification, the vote only counts a little later.
	_ = st.node.Mutex(votesLock, dmutex.WithShared()).Do(ctx, func(ctx context.Context, _ *dmutex.Lease) error {
		wait(ctx, time.After(pollInterval))
		return nil
	})
}

// watchLoop requests a count whenever the readers of votesLock change, until ctx ends.
func (st *site) watchLoop(ctx context.Context) {
	//nolint:errcheck // countLoop still polls, and the node logs the missing members.
	for range st.node.Mutex(votesLock).Watch(ctx) {
		st.requestCount()
	}
}

// votes maps each VERDICT/NAME/ADDRESS to the sites that report that verdict for the address.
type votes map[string][]string

// count inspects the cluster and returns the check results that the sites currently publish. It
// fails if fewer than a majority of the sites answer.
func (st *site) count(ctx context.Context) (votes, error) {
	cluster, err := st.node.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	all := votes{}
	for _, lock := range cluster.Locks {
		// Members remember the lock of a dead site until it expires, so count a lock only if the
		// site that holds it has confirmed that itself.
		for _, h := range lock.Holders {
			if prefix, own := strings.CutSuffix(lock.Name, "/"+h.Node); own && h.Holds && h.Confirmed {
				all[prefix] = append(all[prefix], h.Node)
			}
		}
	}
	return all, nil
}

// countLoop collects the check results of all sites regularly, and after each requestCount.
// Each channel holds only the latest count. The channels are closed when ctx ends.
func (st *site) countLoop(ctx context.Context, counts []chan votes) {
	total := len(st.cfg.node.Peers) * st.cfg.addresses()
	interval := pollInterval * time.Duration(max(votesPerPoll, total)) / votesPerPoll
	for ctx.Err() == nil {
		next := time.After(interval)
		// Ignore the error: a failed count has no votes, so this site changes no DNS record. The
		// dmutex node already logs which members are unreachable.
		all, _ := st.count(ctx)
		st.metrics.setVotes(st.cfg.Services, all)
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

// requestCount makes countLoop count again without waiting for its next poll. It does not block.
func (st *site) requestCount() {
	select {
	case st.recount <- struct{}{}:
	default:
	}
}
