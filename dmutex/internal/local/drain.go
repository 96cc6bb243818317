package local

import (
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// A drained node starts no job (O9). It serves all other calls, because a running job may need further locks.

// minDrain is how long a drain lasts after a call that has found running jobs. The drain thus outlasts a
// restart of the agent, but ends soon after its caller has given up.
const minDrain = 15 * time.Second

// Drain implements proxy.Target.
func (n *Node) Drain(lasts time.Duration) (response wire.DrainResponse) {
	n.step(func(l *loop) {
		response.Jobs, response.Others = l.heldLocks()
		switch {
		case lasts == 0:
			l.drainEnd = l.now
		case response.Jobs != nil:
			l.drainEnd = max(l.drainEnd, l.after(minDrain))
		default:
			l.drainEnd = max(l.drainEnd, l.after(lasts))
		}
		response.Left = status.Duration(l.drainEnd.Sub(l.now))
	})
	return response
}

func (l *loop) isDrained() bool { return l.now < l.drainEnd }

// heldLocks returns the sorted names of the running jobs, and those of the other leases.
func (l *loop) heldLocks() (jobs, others []string) {
	for _, lease := range l.leases {
		if lease.runsJob.Load() {
			jobs = append(jobs, lease.Name)
		} else {
			others = append(others, lease.Name)
		}
	}
	slices.Sort(jobs)
	slices.Sort(others)
	return jobs, slices.Compact(others)
}

// RunsJob implements proxy.Lease.
func (l *localLease) RunsJob() bool { return l.runsJob.Load() }

// SetRunsJob implements proxy.Lease.
func (l *localLease) SetRunsJob(runs bool) { l.runsJob.Store(runs) }
