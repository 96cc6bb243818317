package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// DemoLock is the name of the lock for which the workers of [Demo] compete.
const DemoLock = "demo"

// DemoOptions configures [Demo]. The fields have the same meaning as in [Options].
type DemoOptions struct {
	For time.Duration
	TTL time.Duration
	Log func(at time.Duration, text string)
}

// Validate checks that the options suit a cluster of the given size.
func (o *DemoOptions) Validate(nodes int) error {
	// The node that is killed first must be able to grant locks again before the second node is
	// killed.
	shortest := 6 * o.TTL
	longest := 10 * time.Minute
	err := validateSize(nodes)
	if o.For < shortest || o.For > longest {
		err = errors.Join(err, fmt.Errorf("a demo of %v is not supported: choose %v to %v", o.For, shortest, longest))
	}
	return err
}

// Demo is a preset of [Run] for people to watch. One worker on each node competes for [DemoLock]
// and holds it for half a lease TTL at a time. Demo first kills and restarts the holder's node, and
// then the root of the lock's quorum tree. It narrates the run to o.Log.
//
// The verdict covers mutual exclusion, fencing tokens and recovery. Demo never pauses or measures a
// process and injects no network faults, so it works on every operating system.
func Demo(ctx context.Context, target Target, o DemoOptions) (*Report, error) {
	nodes := target.Nodes()
	if err := o.Validate(len(nodes)); err != nil {
		return nil, err
	}
	plan := &Plan{TTL: o.TTL, For: o.For, Nodes: nodes, Faults: []Fault{
		{Kind: Kill, At: o.For / 5, For: o.For / 6, Nodes: nodes[0:1], Prefer: preferHolder},
		{Kind: Kill, At: o.For * 2 / 3, For: o.For / 6, Nodes: nodes[1:2], Prefer: preferRoot},
	}}
	r := newRun(target, Options{For: o.For, TTL: o.TTL, Workers: 1, Locks: 1, Log: o.Log}, plan, []string{DemoLock})
	r.pace = o.TTL / 2
	r.narrator = &story{run: r}
	return r.execute(ctx)
}

// story is the narrator of [Demo]. It describes what was observed, not what was planned: if a fault
// misses the holder, the story does not claim otherwise.
type story struct {
	run *run

	victim   string        // The killed node, until the lock has been acquired again.
	killedAt time.Duration // When victim was killed.
	returned string        // The restarted node, until it has held the lock again.
}

func (s *story) started(tree []status.TreeMember) {
	s.printf("All agents are running. This is the quorum tree of the lock:")
	indent := make(map[string]string)
	for _, m := range tree {
		indent[m.Name] = indent[m.Parent] + "    "
		s.printf("%s%s", indent[m.Name], m.Name)
	}
}

func (s *story) injecting(f *Fault) {
	s.victim = f.Nodes[0]
	s.killedAt = s.run.elapsed()
	switch s.victim {
	case s.run.holder():
		s.printf("KILL -9 %s, which holds the lock. The others must wait until its lease expires.", s.victim)
	case s.run.root:
		s.printf("KILL -9 %s, the root of the quorum tree. The others form quorums without it.", s.victim)
	default:
		s.printf("KILL -9 %s. The others form quorums without it.", s.victim)
	}
}

func (s *story) restarted(node string) {
	s.returned = node
	s.printf("RESTART %s. It has forgotten its grants, so it votes only after its startup wait.", node)
}

func (s *story) holding(node string, token uint64) {
	if s.run.healed() { // After the faults, the workers pass the lock on too quickly to narrate.
		return
	}
	var remark string
	switch {
	case s.victim != "" && s.victim != node:
		remark = fmt.Sprintf(", %.2f s after %s was killed", (s.run.elapsed() - s.killedAt).Seconds(), s.victim)
		s.victim = ""
	case s.returned == node:
		remark = ", for the first time since its restart"
		s.returned = ""
	}
	s.printf("%s holds the lock (fencing token %d)%s", node, token, remark)
}

func (s *story) printf(format string, args ...any) {
	s.run.Log(s.run.elapsed(), fmt.Sprintf(format, args...))
}
