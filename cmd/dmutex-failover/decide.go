package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	reread     = time.Minute      // while the votes stay the same: somebody else may have written
	patience   = 30 * time.Second // to read a record, to get the lock, and for all that is done under it
	maxBackOff = 16 * time.Second // after errors: providers limit how often they may be asked
)

// record is what the sites guard. Both methods must stop when ctx ends.
type record interface {
	read(ctx context.Context) (state, error)
	// write makes one change. Where it can, it fails if the record is no longer as it was read.
	write(ctx context.Context, was state, c change, token uint64) error
}

// state is a record as it was read.
type state struct {
	addrs []netip.Addr
	ttl   time.Duration
	token uint64 // of the last writer; zero: not known
}

func (s state) has(addr netip.Addr) bool { return slices.Contains(s.addrs, addr) }

// verdicts are what enough sites say of each address.
type verdicts map[netip.Addr]verdict

// agreed returns the verdicts that this site shares. If enough say up and enough say down, it is up.
func (a *agent) agreed(s *service, all votes) verdicts {
	agreed := verdicts{}
	for _, addr := range s.all() {
		for _, v := range []verdict{up, down} {
			if sites := all[ballot(v, s, addr)]; len(sites) >= a.Agree {
				if slices.Contains(sites, a.node.Name()) {
					agreed[addr] = v
				}
				break
			}
		}
	}
	return agreed
}

// follow keeps a record in line with the votes, until no more are counted.
func (a *agent) follow(ctx context.Context, s *service, counts <-chan votes) {
	var settled verdicts // under which there was nothing to do
	var until time.Time
	var backOff time.Duration
	for all := range counts {
		agreed := a.agreed(s, all)
		if len(agreed) == 0 || maps.Equal(agreed, settled) && time.Now().Before(until) {
			settled = agreed
			continue
		}
		done, err := a.reconcile(ctx, s, agreed)
		if settled = nil; done {
			settled, until = agreed, time.Now().Add(reread)
		}
		if err == nil || ctx.Err() != nil {
			backOff = 0
			continue
		}
		backOff = min(max(2*backOff, time.Second), maxBackOff)
		a.decided(s, "failed", "error", err, "retry_in", backOff)
		wait(ctx, time.After(backOff))
	}
}

// reconcile takes the lock if there seems to be something to do. It reports true if there is nothing.
func (a *agent) reconcile(ctx context.Context, s *service, agreed verdicts) (bool, error) {
	now, err := s.read(ctx)
	if err != nil {
		return false, err
	}
	c, due := plan(s, agreed, now)
	if !due {
		if addr, found := firstPublished(s, agreed, now, down); found {
			a.decided(s, "kept", "address", addr,
				"why", "the address is down, but no other address in the record is agreed to be up")
		}
		return true, nil
	}
	if a.dryRun {
		a.decided(s, "would "+string(c.action), "address", c.addr, "why", c.reason())
		return true, nil
	}
	// All who agree wait in line, so the next one takes over as soon as the first has died.
	return false, a.node.Do(ctx, s.lock(), func(ctx context.Context) error { return a.act(ctx, s, agreed, c) },
		dmutex.WithLabel(string(c.action)+" "+c.addr.String()), dmutex.WithMaxWait(patience), dmutex.WithMaxHold(patience), dmutex.WithLongHold())
}

// act runs under the lock. The wait for the lock may have been long, so act reads the record,
// checks the servers and counts the votes again. It counts last, so that the votes are recent.
func (a *agent) act(ctx context.Context, s *service, agreed verdicts, c change) error {
	skip := func(why string) error {
		a.decided(s, "skipped", "action", c.action, "address", c.addr, "why", why)
		return nil
	}
	read := meanwhile(func() (state, error) { return s.read(ctx) })
	confirmed := a.confirm(ctx, s, c.conditions)
	lease, _ := dmutex.LeaseFrom(ctx)
	token, err := lease.Token(ctx)
	if err != nil {
		return fmt.Errorf("get a fencing token: %w", err)
	}
	now, err := read()
	if err != nil {
		return err
	}
	if !c.isDue(s, agreed, now) {
		return skip("the record has changed")
	}
	if err := confirmed(); err != nil {
		return skip(err.Error())
	}
	all, err := a.count(ctx)
	if err != nil {
		return err
	}
	if agreed = a.agreed(s, all); !c.isDue(s, agreed, now) {
		return skip("the votes have changed")
	}
	if err := context.Cause(lease.Context()); err != nil { // this reads the clock: the process may have been paused
		return err
	}
	if err := s.record.write(ctx, now, c, token); err != nil {
		return fmt.Errorf("%s %s: %w", c.action, c.addr, err)
	}
	cause := c.conditions[0]
	a.decided(s, map[action]string{add: "added", remove: "removed"}[c.action], "address", c.addr,
		"why", c.reason(), "votes", all[ballot(cause.verdict, s, cause.addr)], "token", token)
	if now, err = s.read(ctx); err == nil && c.isDue(s, agreed, now) { // or all sites would write without a pause
		return fmt.Errorf("%s %s: the record does not show it", c.action, c.addr)
	}
	a.countNow() // the next change may be due
	return err
}

// confirm starts a check of the server in each condition. It returns a function that waits for the
// results and reports the first condition that this site could not confirm.
//
// Votes alone are not enough, because a vote stands until the next check ends. When all servers
// fail together, one of them can be agreed to be down while another is still agreed to be up.
func (a *agent) confirm(ctx context.Context, s *service, conditions []condition) func() error {
	var results []func() (verdict, string)
	for _, cond := range conditions {
		check := func() (verdict, string) { return a.look(ctx, s, cond.addr) }
		results = append(results, meanwhile(check))
	}
	return func() error {
		for i, cond := range conditions {
			if seen, why := results[i](); seen != cond.verdict {
				return fmt.Errorf("a new check did not confirm that %s is %s (result: %s)",
					cond.addr, cond.verdict, why)
			}
		}
		return nil
	}
}

func (s *service) read(ctx context.Context) (state, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	now, err := s.record.read(ctx)
	if err == nil && len(now.addrs) == 0 { // no site has done that, and a typing error must not create a record
		err = errors.New("it has no address: check the name, or add one by hand")
	}
	if err != nil {
		return now, fmt.Errorf("read the %s record: %w", s.kind(), err)
	}
	return now, nil
}
