//go:build linux && !race

package conservation

import (
	"net/http"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/history"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// fillers is the number of leases that displace the agent's history, and its table of ended leases.
const fillers = history.MaxEntries + 50

func filler() row { return row{"the filler", "a long lease that is given up", fillTables} }

// fillTables adds an entry to each table that keeps the latest entries. A lost lease is a warning,
// and only warnings displace warnings from the history.
func fillTables(o *op) {
	endTurn := o.takeTurn()
	time.Sleep(time.Second / 5) // The members report five leases in a second to the timeline.
	endTurn()
	lease := o.acquire(wire.AcquireRequest{})
	time.Sleep(3 * time.Second) // They report only long leases.
	o.call(http.StatusOK, "POST release", wire.ReleaseRequest{Secret: lease.Secret, GaveUp: true})
}

// watchedLock is the name of a lock that the nodes and the Go client watch all the time.
const watchedLock = "watched"

// lasting is what a program keeps for its whole life. Rows use it again and again.
type lasting struct {
	leases  map[*dmutex.Node]*dmutex.Lease
	mutexes map[*dmutex.Node]*dmutex.Mutex // They refer to watchedLock.

	clientLease, delegated *client.Lease
	httpLease              wire.LeaseResponse
	httpLock               string
}

// acquire acquires the leases, and starts the watches. All of them last until the test ends.
func (l *lasting) acquire(o *op) {
	l.leases = make(map[*dmutex.Node]*dmutex.Lease)
	l.mutexes = make(map[*dmutex.Node]*dmutex.Mutex)
	for _, o.node = range []*dmutex.Node{o.member, o.clientNode} {
		o.name = o.freshName()
		lease := o.lock()
		l.leases[o.node] = lease
		l.mutexes[o.node] = o.node.Mutex(watchedLock)
		o.t.Cleanup(func() { _ = lease.Unlock() })
		go drain(o.node.Mutex(watchedLock).Watch(o.ctx))
	}
	go drain(o.client.Watch(o.ctx, watchedLock))
	for _, lease := range []**client.Lease{&l.clientLease, &l.delegated} {
		o.name = o.freshName()
		*lease = o.clientLock(client.Options{})
	}
	o.name = o.freshName()
	l.httpLock = o.name
	l.httpLease = o.acquire(wire.AcquireRequest{})
	go func() { // The renewals also keep the single connection open.
		for o.ctx.Err() == nil {
			o.send(o.single, "POST renew", wire.RenewRequest{Secret: l.httpLease.Secret})
			time.Sleep(ttl / 2)
		}
	}()
}

func drain(watch func(func([]status.Holder, error) bool)) {
	watch(func([]status.Holder, error) bool { return true })
}
