package chaos

import (
	"fmt"
	"slices"
	"time"
)

// Counts summarizes the leases of a run.
type Counts struct {
	// Acquisitions is the number of leases.
	Acquisitions int `json:"acquisitions"`
	// Handoffs is the number of leases that followed a lease of another worker.
	Handoffs int `json:"handoffs"`
	// Overlaps is the number of acquisitions and renewals that overlapped another worker's lease.
	Overlaps int `json:"overlaps"`
	// Expired is the number of leases whose worker finished after the deadline.
	Expired int `json:"expired"`
	// Tokens is the number of fencing tokens that were checked.
	Tokens int `json:"tokens"`
	// TokenFaults is the number of fencing tokens that were not higher than all earlier ones.
	TokenFaults int `json:"token_faults"`
}

func (c *Counts) add(other Counts) {
	c.Acquisitions += other.Acquisitions
	c.Handoffs += other.Handoffs
	c.Overlaps += other.Overlaps
	c.Expired += other.Expired
	c.Tokens += other.Tokens
	c.TokenFaults += other.TokenFaults
}

// interval is the time during which a worker held a lock. All times are on the clock of Target.Now.
type interval struct {
	worker   int
	seq      uint64        // Numbers the leases of one worker.
	acquired time.Duration // When Acquire returned.
	entered  time.Duration // When the checker learned of the lease.
	deadline time.Duration // The latest deadline that the worker has reported.
	ended    time.Duration // When the worker finished its work, or the deadline if that came first.

	// successor is when the next lease was acquired after this one had expired, or zero. A renewal
	// that is reported late can still reveal an overlap with that lease.
	successor time.Duration
}

// checker decides whether two workers ever held one lock at the same time, and whether the lock's
// fencing tokens increased. It trusts the workers, but nothing that the cluster says about itself.
//
// A worker calls enter after it has acquired the lock, and leave before it releases the lock. The
// reported interval therefore lies within the true one, and any overlap that the checker finds is
// real.
//
// A checker does no I/O and reads no clock. It is not safe for concurrent use.
type checker struct {
	onEnd   func(interval) // Called for each lease when its worker has finished. It may be nil.
	current []interval     // The valid leases. There is more than one only after an overlap.
	expired []interval     // The leases whose deadline passed before their worker finished.

	lastEnd    time.Duration // The latest end of any lease.
	lastWorker int           // The worker that reported a new lease most recently.
	lastToken  uint64        // The highest fencing token so far.

	counts Counts
}

// enter records a new lease, and counts an overlap if another worker held the lock when the lease
// was acquired. It returns an error if the worker has not reported the end of its previous lease.
func (c *checker) enter(in interval) error {
	for _, open := range slices.Concat(c.current, c.expired) {
		if open.worker == in.worker {
			return fmt.Errorf("worker %d entered lease %d without leaving lease %d", in.worker, in.seq, open.seq)
		}
	}
	// A lease cannot begin after it was reported, whatever the worker's clock says.
	in.acquired = min(in.acquired, in.entered)
	c.expire(in.acquired)
	if len(c.current) > 0 || in.acquired < c.lastEnd {
		c.counts.Overlaps++
	}
	for i := range c.expired {
		if c.expired[i].successor == 0 {
			c.expired[i].successor = in.acquired
		}
	}
	if c.counts.Acquisitions > 0 && c.lastWorker != in.worker {
		c.counts.Handoffs++
	}
	c.lastWorker = in.worker
	c.counts.Acquisitions++
	c.current = append(c.current, in)
	return nil
}

// renew extends the deadline of a lease. If the checker had considered the lease expired, the lease
// becomes valid again, and it overlaps any lease that was acquired before its new deadline.
func (c *checker) renew(worker int, seq uint64, deadline time.Duration) {
	if i := find(c.current, worker, seq); i >= 0 {
		c.current[i].deadline = max(c.current[i].deadline, deadline)
		return
	}
	i := find(c.expired, worker, seq)
	if i < 0 || deadline <= c.expired[i].deadline {
		return
	}
	in := take(&c.expired, i)
	if in.successor != 0 && in.successor < deadline {
		c.counts.Overlaps++
	}
	in.deadline = deadline
	c.counts.Expired--
	c.current = append(c.current, in)
}

// leave ends a lease at now, or at its deadline if that came first. The worker must not release the
// lock before leave has returned.
func (c *checker) leave(worker int, seq uint64, deadline, now time.Duration) error {
	c.renew(worker, seq, deadline)
	c.expire(now)
	var in interval
	if i := find(c.current, worker, seq); i >= 0 {
		in = take(&c.current, i)
		in.ended = now
		c.lastEnd = max(c.lastEnd, now)
	} else if i := find(c.expired, worker, seq); i >= 0 {
		in = take(&c.expired, i)
	} else {
		return fmt.Errorf("worker %d left lease %d, which it had not entered", worker, seq)
	}
	if c.onEnd != nil {
		c.onEnd(in)
	}
	return nil
}

// token checks that the fencing token of a valid lease is higher than all earlier tokens. The token
// of an expired lease is ignored, because the next holder may have reported a higher token already.
func (c *checker) token(worker int, seq, token uint64) {
	if find(c.current, worker, seq) < 0 {
		return
	}
	c.counts.Tokens++
	if token <= c.lastToken {
		c.counts.TokenFaults++
	}
	c.lastToken = max(c.lastToken, token)
}

// expire ends the leases whose deadline is at or before now.
func (c *checker) expire(now time.Duration) {
	for i, in := range slices.Backward(c.current) { // Going backward keeps the indexes valid.
		if in.deadline <= now {
			take(&c.current, i)
			in.ended = in.deadline
			in.successor = 0
			c.lastEnd = max(c.lastEnd, in.ended)
			c.counts.Expired++
			c.expired = append(c.expired, in)
		}
	}
}

// Finished is a lease that has ended.
type Finished struct {
	// Acquired and Ended bound the time in which the lease was valid. All leases share one clock.
	Acquired, Ended time.Duration
	// Token is the fencing token, or zero if the lease had none.
	Token uint64
}

// Check applies the checker of a run to leases that were recorded elsewhere. The leases must belong
// to one lock, and be sorted by Acquired. Check returns the indexes of those that overlap an
// earlier lease, or whose token is not higher than all earlier tokens.
func Check(leases []Finished) (violations []int) {
	var c checker
	for i, l := range leases {
		before := c.counts.Overlaps + c.counts.TokenFaults
		// Each lease has its own worker, which enters and leaves once, so neither call can fail.
		_ = c.enter(interval{worker: i, acquired: l.Acquired, entered: l.Acquired, deadline: l.Ended})
		if l.Token != 0 {
			c.token(i, 0, l.Token)
		}
		_ = c.leave(i, 0, l.Ended, l.Ended)
		if c.counts.Overlaps+c.counts.TokenFaults > before {
			violations = append(violations, i)
		}
	}
	return violations
}

func find(list []interval, worker int, seq uint64) int {
	return slices.IndexFunc(list, func(in interval) bool { return in.worker == worker && in.seq == seq })
}

// take removes and returns element i of the list.
func take(list *[]interval, i int) interval {
	in := (*list)[i]
	*list = slices.Delete(*list, i, i+1)
	return in
}
