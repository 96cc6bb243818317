package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const (
	// trials is the number of trials of each fault. The jobs run on the leader's host in the first
	// trial, and on another host in the second.
	trials = 2
	// settleTime lets the standbys join the queues of their locks before the fault.
	settleTime = 5 * time.Second
	// watchInterval is the time between two inspections of the jobs.
	watchInterval = 250 * time.Millisecond
	// trialLimit ends a trial that hangs. It includes the wait for the loads of other trials.
	trialLimit = 10 * time.Minute
)

var errLostEarly = errors.New("a job has lost its lock before the fault")

// A trial injects one fault into a cluster of its own. The first host runs the jobs, and the next
// two hosts have a standby for each job.
type trial struct {
	service
	fault
	number    int
	logs      string  // The directory for the logs of the hosts.
	volume    *volume // Used only if the fault has a load.
	container map[string]cgroup
	hosts     []*host
	jobs      []string // The file of each job, which is named after its lock.

	began  time.Time     // When the fault began.
	stall  time.Duration // The longest time by which the machine has delayed this trial.
	result []jobState
}

// run sets t.result. It creates its files in a new directory below parent, and leaves only its logs
// behind.
func (t *trial) run(ctx context.Context, parent string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	// The processes are killed first, because they keep the containers and the disks busy. A process
	// can only exit once its disk is thawed, so the disks are detached even earlier.
	var disks, processes, rest cleanup
	defer func() { err = errors.Join(err, disks.run(), processes.run(), rest.run()) }()
	dir, err := tempDir(parent, &rest)
	if err != nil {
		return err
	}
	if t.hosts, err = newHosts(ctx, cmp.Or(t.members, localServers), dir, t.logs, &processes); err != nil {
		return err
	}
	if t.load != "" {
		if t.container, err = t.volume.newContainer(t.load, &rest); err != nil {
			return err
		}
	}
	for _, h := range t.hosts {
		if t.ownDisks {
			if _, err := newDisk(ctx, h.dir, &disks); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(os.MkdirAll(t.logs, 0o700), t.createJobs(dir)); err != nil {
		return err
	}
	steps := slices.Concat([]step{startCluster}, t.before, []step{startJobs, startStandbys, injectFault, observe})
	return t.perform(ctx, steps...)
}

func (t *trial) perform(ctx context.Context, steps ...step) error {
	for _, step := range steps {
		if err := step(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// lockNames returns one name for each rotation of dmutex's quorum tree of n members.
func lockNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = rotatedName("job", i, n)
	}
	return names
}

func (t *trial) createJobs(dir string) (err error) {
	names := lockNames(len(t.hosts))
	if t.load != "" {
		names = names[:1]
	}
	for _, name := range names {
		file := filepath.Join(dir, name)
		t.jobs = append(t.jobs, file)
		err = errors.Join(err, os.WriteFile(file, nil, 0o600))
	}
	return err
}

// startCluster starts the servers, and waits until each host can acquire a lock. It then rotates
// t.hosts, so that the host for the jobs comes first.
func startCluster(ctx context.Context, t *trial) error {
	flags, err := t.prepare(ctx, t.hosts)
	if err != nil {
		return err
	}
	for _, h := range t.hosts {
		if h.server, err = h.start(ctx, slices.Concat(h.restartLine, flags)...); err != nil {
			return err
		}
	}
	if t.initLine != nil {
		if _, err := t.hosts[0].query(ctx, t.initLine...); err != nil {
			return fmt.Errorf("found the cluster: %w", err)
		}
	}
	leads := make([]bool, len(t.hosts))
	for i, h := range t.hosts {
		err := poll(ctx, patience, 2*time.Second, func() (err error) {
			if _, err := h.query(ctx, append(t.lock(h.name), "true")...); err != nil {
				return err
			}
			leads[i], err = t.probe(ctx, h, t.hosts)
			return err
		})
		if err != nil {
			return fmt.Errorf("the cluster has not formed: %w", err)
		}
	}
	if !slices.Contains(leads, true) {
		return errors.New("the cluster has no leader")
	}
	first := (slices.Index(leads, true) + t.number) % len(t.hosts)
	t.hosts = slices.Concat(t.hosts[first:], t.hosts[:first])
	return nil
}

// jobLine returns the command line that runs a job under its lock.
func (t *trial) jobLine(file string) []string {
	self, _ := os.Executable() // If this fails, the job does not start.
	lock := slices.Insert(t.lock(filepath.Base(file)), 2, t.lockFlags...)
	return append(lock, self, "job", file)
}

// startJobs spreads the starts over the renewal interval, so that the fault finds each lock at
// another time between two renewals.
func startJobs(ctx context.Context, t *trial) (err error) {
	for _, file := range t.jobs {
		line := t.jobLine(file)
		if t.load != "" {
			if line, err = t.confine(append(line, t.load, t.volume.data)); err != nil {
				return err
			}
		}
		if _, err := t.hosts[0].start(ctx, line...); err != nil {
			return err
		}
		_ = sleep(ctx, t.renewal/time.Duration(len(t.jobs))) // watch reports the same error.
	}
	jobs, err := t.watch(ctx, patience, jobState.started)
	if err == nil && !all(jobs, jobState.started) {
		return errors.New("a job has not started")
	}
	return err
}

// startStandbys starts a waiter for each job. Like a service, it restarts a second after it exits.
func startStandbys(ctx context.Context, t *trial) error {
	for i, file := range t.jobs {
		line := slices.Concat([]string{"sh", "-c", `while :; do "$@"; sleep 1; done`, "standby"}, t.jobLine(file))
		if _, err := t.hosts[1+i%2].start(ctx, line...); err != nil {
			return err
		}
	}
	return sleep(ctx, settleTime+time.Duration(t.number)*t.renewal/trials)
}

func injectFault(ctx context.Context, t *trial) error {
	if t.load != "" {
		t.volume.turn.Lock()
		defer t.volume.turn.Unlock()
	}
	jobs, err := t.watch(ctx, 0, jobState.started)
	if err != nil {
		return err
	}
	if worst(jobs) != kept {
		return errLostEarly
	}
	t.began = time.Now()
	stop := measureStalls(&t.stall)
	defer stop()
	return t.perform(ctx, t.steps...)
}

// observe waits until the fault can have no further effect.
func observe(ctx context.Context, t *trial) (err error) {
	stop := measureStalls(&t.stall)
	defer stop()
	t.result, err = t.watch(ctx, t.failover, jobState.replaced)
	for _, h := range t.hosts {
		err = errors.Join(err, h.checkServer())
	}
	return err
}

// watch returns the states of the jobs as soon as done is true for all of them, or else after d.
func (t *trial) watch(ctx context.Context, d time.Duration, done func(jobState) bool) (_ []jobState, err error) {
	end := time.Now().Add(d)
	jobs := make([]jobState, len(t.jobs))
	for {
		for i, file := range t.jobs {
			if jobs[i], err = inspect(file); err != nil {
				return nil, err
			}
		}
		if all(jobs, done) || time.Now().After(end) {
			return jobs, nil
		}
		if err := sleep(ctx, watchInterval); err != nil {
			return nil, err
		}
	}
}

func all(jobs []jobState, f func(jobState) bool) bool {
	return !slices.ContainsFunc(jobs, func(j jobState) bool { return !f(j) })
}

// measureStalls raises *longest to each delay of a timer, until stop is called. A long delay shows
// that the machine was overloaded, but it excuses no result.
func measureStalls(longest *time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for last := time.Now(); sleep(ctx, watchInterval) == nil; last = time.Now() {
			*longest = max(*longest, time.Since(last)-watchInterval)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// poll calls f until it succeeds. After the limit, it returns the last error of f.
func poll(ctx context.Context, limit, interval time.Duration, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		if err := f(); err == nil || sleep(ctx, interval) != nil {
			return err
		}
	}
}
