package main

import (
	"context"
	"syscall"
	"time"
)

// A fault is one row of a table of faults.
type fault struct {
	label     string
	steps     []step   // The steps that inject the fault while the jobs run.
	before    []step   // The steps that run before the jobs start.
	members   int      // The size of the cluster, if it is not localServers.
	lockFlags []string // Further flags of the command that acquires the lock.
	ownDisks  bool     // Each server has a file system of its own, which a step can freeze.
	load      string   // The load of the only job, which then runs in a small container.
	launcher  []string // The command line that sets the user and the limits in that container.
}

// A step is one action of a fault.
type step func(context.Context, *trial) error

// commonFaults returns the faults that all systems face.
func commonFaults() []fault {
	const s = time.Second
	return []fault{
		{label: "the holder is partitioned for 2 s", steps: []step{partition(holder, 2*s)}},
		{label: "the holder is partitioned for 5 s", steps: []step{partition(holder, 5*s)}},
		{label: "the holder is partitioned for 8 s", steps: []step{partition(holder, 8*s)}},
		{label: "the holder is partitioned for 30 s", steps: []step{partition(holder, 30*s)}},
		{label: "the network is down for 5 s", steps: []step{partition(everyone, 5*s)}},
		{label: "the network is down for 30 s", steps: []step{partition(everyone, 30*s)}},
		{label: "the holder has no address for 3 s", steps: []step{removeAddress(holder, 3*s)}},
		{label: "the holder is frozen for 2 s", steps: []step{freeze(holder, 2*s)}},
		{label: "the holder is frozen for 5 s", steps: []step{freeze(holder, 5*s)}},
		{label: "the holder is frozen for 9 s", steps: []step{freeze(holder, 9*s)}},
		{label: "both other hosts are frozen for 5 s", steps: []step{freeze(others, 5*s)}},
		{label: "the local server restarts at once, as in an upgrade", steps: []step{restart(holder, 0)}},
		{label: "the local server restarts with a gap of 5 s", steps: []step{restart(holder, 5*s)}},
		{label: "both other servers restart at once", steps: []step{restart(others, 0)}},
		{label: "kill -9 of the local server", steps: []step{crash(holder, s)}},
		{label: "kill -9 of both other servers", steps: []step{crash(others, s)}},
		{label: "all disks stall for 20 s", steps: []step{stallDisk(everyone, 20*s)}, ownDisks: true},
		{label: "the job has 64 busy threads on a tenth of a core", steps: []step{startLoad}, load: loadCPU},
		{label: "the job fills its memory", steps: []step{startLoad}, load: loadMemory},
		{label: "the job reads with 32 threads in 128 MiB", steps: []step{startLoad}, load: loadReads + "32"},
	}
}

// deadHost returns the fault with which the time of a failover is measured.
func deadHost() fault {
	return fault{label: "a dead host is replaced after", steps: []step{cutPower(holder)}}
}

// dmutexFaults returns further faults, all of which a job must survive under dmutex. Without two
// adjacent members of five, one of the locks has no tree quorum, and depends on the majority rule.
func dmutexFaults() []fault {
	const s = time.Second
	return []fault{
		{
			label:   "two of five hosts die, and 30 s later the holder is partitioned for 5 s",
			members: 5,
			steps:   []step{cutPower(lastTwo), pause(30 * s), partition(holder, 5*s)},
		},
		{
			label:   "the job starts without two of five hosts, and is partitioned for 5 s",
			members: 5,
			before:  []step{cutPower(lastTwo)},
			steps:   []step{partition(holder, 5*s)},
		},
		{
			label:     "two of five hosts die, and the job has `--grace 500ms`",
			members:   5,
			lockFlags: []string{"--grace", "500ms"},
			steps:     []step{cutPower(lastTwo), pause(30 * s)},
		},
		{label: "kill -9 of both other servers, which return after 5 s", steps: []step{crash(others, 5*s)}},
		{
			label: "kill -9 of both other servers, and again after 1 s",
			steps: []step{crash(others, s), pause(s), crash(others, s)},
		},
		{
			label: "kill -9 of both other servers, and again after 5 s",
			steps: []step{crash(others, s), pause(5 * s), crash(others, s)},
		},
		{
			label: "kill -9 of one other server, and of the second after 1 s",
			steps: []step{crash(second, s), pause(s), crash(third, s)},
		},
		{
			label: "kill -9 of one other server, and of the second after 5 s",
			steps: []step{crash(second, s), pause(5 * s), crash(third, s)},
		},
	}
}

// A target selects some of the hosts of a trial. The first host runs the jobs.
type target func([]*host) []*host

func everyone(hosts []*host) []*host { return hosts }
func holder(hosts []*host) []*host   { return hosts[:1] }
func others(hosts []*host) []*host   { return hosts[1:] }
func second(hosts []*host) []*host   { return hosts[1:2] }
func third(hosts []*host) []*host    { return hosts[2:3] }
func lastTwo(hosts []*host) []*host  { return hosts[len(hosts)-2:] }

// An action changes the state of one host.
type action func(*host, context.Context) error

// apply returns a step that applies an action to all of its hosts at once.
func apply(who target, act action) step {
	return func(ctx context.Context, t *trial) error {
		hosts := who(t.hosts)
		// A server that the action starts must outlive the context that together creates.
		return together(ctx, len(hosts), func(_ context.Context, i int) error { return act(hosts[i], ctx) })
	}
}

// during returns a step that calls begin, waits for d, and calls end.
func during(who target, d time.Duration, begin, end action) step {
	return func(ctx context.Context, t *trial) error {
		return t.perform(ctx, apply(who, begin), pause(d), apply(who, end))
	}
}

func pause(d time.Duration) step {
	return func(ctx context.Context, _ *trial) error { return sleep(ctx, d) }
}

func partition(who target, d time.Duration) step {
	return during(who, d, (*host).disconnect, (*host).connect)
}

func removeAddress(who target, d time.Duration) step {
	return during(who, d, (*host).removeAddress, (*host).addAddress)
}

func freeze(who target, d time.Duration) step {
	return during(who, d, (*host).freeze, (*host).thaw)
}

func stallDisk(who target, d time.Duration) step {
	return during(who, d, (*host).freezeDisk, (*host).thawDisk)
}

func restart(who target, gap time.Duration) step {
	return during(who, gap, stopWith(syscall.SIGTERM), (*host).restartServer)
}

func crash(who target, gap time.Duration) step {
	return during(who, gap, stopWith(syscall.SIGKILL), (*host).restartServer)
}

func stopWith(signal syscall.Signal) action {
	return func(h *host, ctx context.Context) error { return h.stopServer(ctx, signal) }
}

func cutPower(who target) step { return apply(who, (*host).cutPower) }
