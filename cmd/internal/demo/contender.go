package demo

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
)

// How a contender spends its time. It wants the lock again soon, so that the lock is always
// wanted by somebody.
const (
	minWork  = time.Millisecond
	maxWork  = 3 * time.Millisecond
	maxPause = 30 * time.Millisecond
)

// contender wants the lock at one node, again and again, and dies with it.
type contender struct {
	*race

	node   string
	number int // by which the judge knows it; after a restart it is another one
	joined time.Duration
	stop   context.CancelFunc
	rand   *rand.Rand
	seq    uint64

	dead     bool // guarded by the race's mutex, as the next one
	acquired int
}

// contend goes on until ctx ends. An error is one that leaves no verdict.
func (c *contender) contend(ctx context.Context) error {
	const tries, pause = 3, 200 * time.Millisecond // a machine that stood still may cost a lock
	for failed := 0; ctx.Err() == nil; {
		call := c.Now()
		lease, err := c.acquire(ctx)
		if err == nil {
			failed = 0
			if err := c.hold(ctx, call, lease); err != nil {
				return fmt.Errorf("demo: no verdict: %w", err)
			}
			c.sleep(ctx, c.between(0, maxPause))
			continue
		}
		// That an agent has ended is known a moment after its connections are. So is an
		// interrupt, which a terminal sends to the agents as well.
		c.sleep(ctx, pause)
		ended := c.Check(c.node)
		if failed++; ctx.Err() == nil && (ended != nil || failed == tries) {
			return fmt.Errorf("demo: no lock at %s: %w", c.node, cmp.Or(ended, err))
		}
	}
	return nil
}

func (c *contender) acquire(ctx context.Context) (chaos.Lease, error) {
	if c.cfg.Break {
		return noLock(c.Now() + leaseTTL()), nil
	}
	return c.Acquire(ctx, c.node, lockName)
}

// hold is one time inside the lock. The judge is told inside it that it begins and that it
// ends: whoever gets the lock next can only say so afterwards.
func (c *contender) hold(ctx context.Context, call time.Duration, lease chaos.Lease) error {
	c.seq++
	err := c.enter(chaos.Hold{Process: c.number, Seq: c.seq, Call: call, Had: c.Now(), Deadline: lease.Deadline()})
	if err != nil {
		return err
	}
	token := c.work(ctx, lease)
	over, err := c.leave(lease, token)
	lease.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record(&over, token, c.Now())
	return err
}

// work takes a moment, and returns the fencing token, if one was asked for and comes within T:
// there is none for longer while a majority of the members is being started.
func (c *contender) work(ctx context.Context, lease chaos.Lease) (token uint64) {
	begun, span := c.Now(), c.between(minWork, maxWork)
	patience := span
	if c.cfg.History != nil && !c.cfg.Break {
		patience = leaseTTL()
	}
	tick := time.NewTicker(minWork / 2)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-lease.Lost():
			return token
		case <-ctx.Done():
			return token
		}
		token = lease.Token()
		now := c.Now()
		if worked := now - begun; now >= lease.Deadline() || worked >= patience || worked >= span && token != 0 {
			return token
		}
	}
}

func (c *contender) between(low, high time.Duration) time.Duration {
	return low + time.Duration(c.rand.Int64N(int64(high-low)+1))
}

func (c *contender) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// noLock is what a contender has that is let in without the lock, until then. It is the proof
// that the judge is no rubber stamp.
type noLock time.Duration

func (l noLock) Deadline() time.Duration { return time.Duration(l) }
func (noLock) Lost() <-chan struct{}     { return nil }
func (noLock) Token() uint64             { return 0 }
func (noLock) Release()                  {}

// enter tells the judge that the hold has begun.
func (c *contender) enter(h chaos.Hold) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dead {
		return nil
	}
	h.Entered = c.Now()
	overlaps := c.judge.Counts().Overlaps
	if err := c.judge.Enter(h); err != nil {
		return err
	}
	c.acquired++
	c.holders = append(c.holders[max(0, len(c.holders)+1-holdersShown):], c.node)
	c.waits = append(c.waits, h.Had-h.Call)
	// Who had not called before found it free, because nobody wanted it. One that died or came
	// out late hands nothing over.
	if c.last.Ending == chaos.Left && c.last.Process != c.number && h.Call < c.last.Over {
		c.handovers = append(c.handovers, h.Entered-c.last.Over)
	}
	c.last = chaos.Hold{}
	if c.begun == 0 {
		c.begun = h.Entered
		c.note("%s is the first to have the lock", c.node)
		close(c.first)
	}
	if overlaps == 0 && c.judge.Counts().Overlaps > 0 {
		c.note("OVERLAP: %s has the lock, and so has another", c.node)
	}
	if c.killed != 0 && h.Had > c.killed {
		c.note("%s is the first to have the lock after the kill, %.1f ms later", c.node, milliseconds(h.Entered-c.killed))
		c.killed = 0
	}
	if c.number == c.cfg.Nodes && c.acquired == 1 {
		c.note("%s has the lock again, %.1f ms after its restart", c.node, milliseconds(h.Entered-c.joined))
	}
	return nil
}

// leave tells the judge that the lock is about to be unlocked, and returns what the judge
// knows of the hold.
func (c *contender) leave(lease chaos.Lease, token uint64) (chaos.Hold, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dead {
		return chaos.Hold{}, nil
	}
	if token != 0 {
		c.judge.Token(c.number, c.seq, token)
	}
	// The deadline is read first: what comes later cannot have let anybody in by now.
	err := c.judge.Leave(c.number, c.seq, lease.Deadline(), c.Now())
	return c.last, err
}

// operation is one line of a history: a lock or an unlock. Its fields are those of
// dmutex/dmutextest/history, which checks it.
type operation struct {
	Node   string        `json:"node"`
	Client int           `json:"client"` // number of the contender
	Op     string        `json:"op"`     // lock or unlock
	Lock   string        `json:"lock"`
	Hold   uint64        `json:"hold"`            // counts the holds of that contender
	Token  uint64        `json:"token,omitempty"` // of a lock; none: not there within T
	Call   time.Duration `json:"call_ns"`
	Return time.Duration `json:"return_ns,omitempty"` // none: it did not return, or nobody knows when
}

// record writes a hold that is over into the history, with when its unlock returned.
//
// One that was late, or died inside, never unlocked: its lease ended by itself, at a time
// that nobody saw. The hold was certain until its deadline, or its death if that came first.
// So the unlock begins then and has no return: it may take effect at any time after, as a
// pending operation may.
func (c *contender) record(h *chaos.Hold, token uint64, unlocked time.Duration) {
	if h.Seq == 0 || c.cfg.History == nil {
		return
	}
	if h.Ending != chaos.Left {
		unlocked = 0
	}
	op := operation{Node: c.node, Client: c.number, Lock: lockName, Hold: h.Seq}
	lines := json.NewEncoder(c.history) // its errors come again at the end
	op.Op, op.Token, op.Call, op.Return = "lock", token, h.Call, h.Had
	_ = lines.Encode(op)
	op.Op, op.Token, op.Call, op.Return = "unlock", 0, h.Over, unlocked
	_ = lines.Encode(op)
}
