package grid

import (
	"math/rand/v2"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// bandwidth is the rate in bytes per second that LIMITS.md requires of a link.
const bandwidth = 50_000

// link describes the links between all machines.
type link string

const (
	clean        link = "clean"
	lossy        link = "loss"            // 1 % of the packets are lost.
	jittery      link = "jitter"          // Each direction takes up to 40 ms longer.
	noisy        link = "loss-and-jitter" // 2 % are lost, and each direction takes up to 60 ms longer.
	hiccup       link = "hiccup"          // The round trip grows by 200 ms for 300 ms.
	longer       link = "longer"          // The round trip grows by 220 ms for good.
	wide         link = "wide"            // The bandwidth has no limit.
	wideUplink   link = "wide-uplink"     // Only the traffic from the callers has no limit.
	wideDownlink link = "wide-downlink"   // Only the traffic to the callers has no limit.
	uneven       link = "uneven-members"  // One member is near. Another is far, behind a narrower link.
	lossBursts   link = "loss-bursts"     // About every 2 s, 20 % of the packets are lost for 100 ms.
	blackouts    link = "blackouts"       // About every 5 s, all links are down for a second.
)

// oddLinks returns the links that the grid has for only one round trip and one kind of call.
func oddLinks() []link { return []link{noisy, wideUplink, wideDownlink, uneven, lossBursts, blackouts} }

// isSteady reports whether the promises for the service apply. On the other links, only leases must
// survive.
func (l link) isSteady() bool { return l != lossBursts && l != blackouts }

// isRandom reports whether the seed decides when packets are lost or delayed.
func (l link) isRandom() bool { return l == lossy || l == jittery || l == noisy || !l.isSteady() }

// direction returns the link of the row from one machine to another, while nothing disturbs it.
func (r row) direction(from, to string) lab.Link {
	l := lab.Link{Delay: r.roundTrip / 2, BytesPerSecond: bandwidth}
	switch {
	case r.link == lossy:
		l.Loss = 0.01
	case r.link == jittery:
		l.Jitter = 40 * ms
	case r.link == noisy:
		l.Loss, l.Jitter = 0.02, 60*ms
	case r.link == wide, r.link == wideUplink && from == "callers", r.link == wideDownlink && to == "callers":
		l.BytesPerSecond = 0
	case r.link == uneven && (from == "n01" || to == "n01"):
		l.Delay = ms
	case r.link == uneven && (from == "n03" || to == "n03"):
		l.Delay, l.BytesPerSecond = 200*ms, bandwidth/4
	}
	return l
}

// setLinks applies the links of the row, with a change that may be nil.
func (w *world) setLinks(change func(*lab.Link)) {
	w.net.SetAll(func(from, to string) lab.Link {
		l := w.direction(from, to)
		if change != nil {
			change(&l)
		}
		return l
	})
}

// disturbAfter schedules the disturbances of the row's link, if it has any.
func (w *world) disturbAfter(d time.Duration) {
	w.calls.Go(func() {
		time.Sleep(d)
		w.disturb()
	})
}

func (w *world) disturb() {
	switch w.link {
	case longer:
		w.setLinks(func(l *lab.Link) { l.Delay += 110 * ms })
	case hiccup:
		w.disturbFor(300*ms, func(l *lab.Link) { l.Delay += 100 * ms })
	case lossBursts:
		w.disturbOften(2*time.Second, 100*ms, func(l *lab.Link) { l.Loss = 0.2 })
	case blackouts:
		w.disturbOften(5*time.Second, time.Second, func(l *lab.Link) { l.Cut = true })
	case clean, lossy, jittery, noisy, wide, wideUplink, wideDownlink, uneven:
	}
}

// disturbFor changes all links, and restores them after some time.
func (w *world) disturbFor(length time.Duration, change func(*lab.Link)) {
	w.setLinks(change)
	time.Sleep(length)
	w.setLinks(nil)
}

// disturbOften repeats disturbFor after random pauses with the given mean, until the test ends.
func (w *world) disturbOften(pause, length time.Duration, change func(*lab.Link)) {
	for random := rand.New(rand.NewPCG(w.seed, 1)); w.t.Context().Err() == nil; {
		w.disturbFor(length, change)
		time.Sleep(pause/2 + time.Duration(random.Int64N(int64(pause))))
	}
}
