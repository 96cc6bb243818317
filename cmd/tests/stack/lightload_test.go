//go:build linux

package stack

import (
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
)

// serveLightLoad offers a steady load on links that are long, and may lose or delay packets. Their
// bandwidth has no limit, so no call may be refused as overloaded.
func (o *overload) serveLightLoad(d random) {
	const duration, maxTrips = 6 * time.Second, 4
	original := o.Net.Link(o.members[0], o.members[1])
	defer o.changeLinks(func(l *lab.Link) { *l = original })
	link := lab.Link{Delay: d.between(time.Millisecond, o.membersTTL()/100)}
	link.Jitter = pick(d, 0, o.membersTTL()/375)
	needs := 2 * maxTrips * (link.Delay + link.Jitter)
	if o.membersTTL() > ttl && d.oneIn(2) { // Shorter leases do not outlast several retransmissions.
		link.Loss = 0.01
		needs += 2 * time.Second
	}
	o.changeLinks(func(l *lab.Link) { *l = link })
	time.Sleep(o.membersTTL())

	way, kind, call := o.drawCall(d)
	rate := 20 + d.IntN(100)
	o.deadline = d.between(max(50*time.Millisecond, 2*needs), time.Minute)
	o.notef("PHASE %d %s per second through %s, with a deadline of %v, on %+v", rate, kind, way, o.deadline, link)
	var calls sync.WaitGroup
	o.offer(&calls, call, rate, duration, func(err error) {
		if status.CodeOf(err) == status.CodeOverloaded {
			o.foundf("overload: a light load is refused", "%v", err)
		}
	})
	if o.reportsOverload() {
		o.foundf("overload: the status reports a light load", "")
	}
	calls.Wait()
}
