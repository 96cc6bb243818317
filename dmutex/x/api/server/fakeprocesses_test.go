package server

import (
	"context"
	"sync"
	"sync/atomic"
)

// These are the processes of a supervised caller, and the fields that report them.
const (
	initPID, callerPID, guardPID, groupPID, orphanPID = 1, 100, 150, 200, 250

	callerField  = `"boot_id":"` + testBoot + `","process":{"pid":100,"start":100}`
	commandField = `"command":{"group":{"pid":200,"start":200},"guard":{"pid":150,"start":150}}`
)

// fakeProcesses is a process table. Each start time equals the process ID, until a test changes it.
// The orphan is a child of the guard, or else of the caller, that has left the command's group.
type fakeProcesses struct {
	starts sync.Map
	exits  map[int]chan struct{}
	checks atomic.Int64 // The number of calls of Alive.
	// If this is set, AwaitExit returns its result at once.
	awaitExit func() error
}

func newFakeProcesses() *fakeProcesses {
	p := &fakeProcesses{exits: make(map[int]chan struct{})}
	for _, pid := range []int{initPID, callerPID, guardPID, groupPID, orphanPID} {
		p.starts.Store(pid, uint64(pid))
		p.exits[pid] = make(chan struct{})
	}
	return p
}

func (p *fakeProcesses) StartTime(pid int) uint64 {
	start, _ := p.starts.Load(pid)
	ticks, _ := start.(uint64)
	return ticks
}

func (p *fakeProcesses) Alive(pid int, start uint64) bool {
	p.checks.Add(1)
	return p.StartTime(pid) == start
}

func (p *fakeProcesses) GroupMember(pid int, start uint64) (int, bool) {
	return pid, p.Alive(pid, start)
}
func (p *fakeProcesses) Child(int) (int, bool) { return orphanPID, p.StartTime(orphanPID) != 0 }

func (p *fakeProcesses) AwaitExit(ctx context.Context, pid int) error {
	if p.awaitExit != nil {
		return p.awaitExit()
	}
	select {
	case <-p.exits[pid]:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *fakeProcesses) kill(pids ...int) {
	for _, pid := range pids {
		p.starts.Delete(pid)
		close(p.exits[pid])
	}
}

// supervised acquires x for a caller that the agent can see, and registers a command.
func (c *cluster) supervised() *reply {
	c.t.Helper()
	lease := c.want("200", "x/acquire", "{"+callerField+"}")
	c.want("200", "x/watch", lease.with(commandField))
	return lease
}
