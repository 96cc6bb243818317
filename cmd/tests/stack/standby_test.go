//go:build linux

package stack

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// standby waits without a limit, and calls lead while it holds slowLock.
type standby func(c *caller, lead func(context.Context) error) error

func standbyWith(opts client.Options) standby {
	return func(c *caller, lead func(context.Context) error) error {
		return mutexOf(c.locks, slowLock, opts).Do(c.ctx, func(ctx context.Context, _ *dmutex.Lease) error { return lead(ctx) })
	}
}

func standbyOfTwoLocks(c *caller, lead func(context.Context) error) error {
	leases, err := c.client.LockAll(c.ctx, map[string]client.Options{slowLock: {}, slowLock + "er": {}})
	if err != nil {
		return err
	}
	defer func() { _ = leases.Unlock(c.ctx) }() // If this fails, the leases expire.
	return lead(c.ctx)
}

// A standby on a slow link does not block the lock, even if an operator has made it the successor.
// It keeps waiting, and leads when the link has recovered.
func TestSlowStandbyLeadsLater(t *testing.T) {
	testsize.SkipUnlessFull(t)
	standbys := map[string]standby{
		"mutex": standbyWith(client.Options{}), "reader": standbyWith(client.Options{Shared: true}),
		"slot": standbyWith(client.Options{Limit: 2}), "two locks": standbyOfTwoLocks,
	}
	for kind, wait := range standbys {
		for remote, trip := range map[bool]time.Duration{false: ttl * 29 / 30, true: ttl * 6 / 10} {
			t.Run(fmt.Sprintf("%s, remote agent %v", kind, remote), func(t *testing.T) {
				runTrace(t, &trace{features: []string{"client node"}}, func(sim *simulation) {
					defer sim.stop()
					if sim.boot() {
						time.Sleep(settleTime)
						sim.promoteSlowStandby(wait, remote, trip)
					}
				})
			})
		}
	}
}

// promoteSlowStandby slows the links of the client agent's machine. The standby runs there, and
// uses either that agent or a remote one.
func (sim *simulation) promoteSlowStandby(wait standby, remote bool, trip time.Duration) {
	near := sim.agents[0].newLocalCaller("near")
	defer near.client.Close()
	far := sim.clientAgent().newLocalCaller("far")
	if remote {
		far.client.Close()
		far.addrs = []string{sim.agents[1].addr()}
		far.start()
	}
	defer far.client.Close()
	leader, err := near.client.Lock(sim.ctx, slowLock, client.Options{})
	if err != nil {
		sim.foundf("standby: there is no leader", "%v", err)
		return
	}
	ended := make(chan error, 1)
	go func() { ended <- wait(far, func(context.Context) error { return nil }) }()
	time.Sleep(ttl)
	sim.leases.noteStepDown(leader.ID())
	if err := near.client.RequestStepDown(sim.ctx, slowLock, leader.ID(), near.name, far.name); err != nil {
		sim.notef("near cannot promote far: %v", err) // Only an exclusive waiter can be a successor.
	}
	for step := range time.Duration(20) {
		sim.setRoundTrip(sim.clientAgent(), trip*(step+1)/20)
		time.Sleep(ttl / 3)
	}
	_ = leader.Unlock(sim.ctx) // If this fails, the lease expires.
	for range 8 {
		near.acquireWithin(longestTurn)()
		time.Sleep(ttl)
	}
	sim.setRoundTrip(sim.clientAgent(), 0)
	select {
	case err := <-ended:
		if err != nil {
			sim.foundf("standby: it gives up", "%v", err)
		}
	case <-time.After(10 * ttl):
		sim.foundf("standby: it does not lead", "the link has been fast for %v", 10*ttl)
	}
}

// setRoundTrip sets the round trip between an agent's machine and all members.
func (sim *simulation) setRoundTrip(a *agent, trip time.Duration) {
	for _, name := range sim.members {
		sim.changeLink(a.name, name, func(l *lab.Link) { l.Delay = trip / 2 })
		sim.changeLink(name, a.name, func(l *lab.Link) { l.Delay = trip / 2 })
	}
}
