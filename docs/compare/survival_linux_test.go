package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/treequorum/dmutex/quorum"
)

// TestMain lets the test binary run as a job.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "job" {
		main()
	}
	m.Run()
}

func TestOutcomeOfRealJobs(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job")
	os.WriteFile(file, nil, 0o600)
	var starts int
	start := func() *exec.Cmd {
		job := command(t.Context(), "", "job", file)
		if err := job.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { job.Wait() })
		starts++
		(&trial{jobs: []string{file}}).watch(t.Context(), patience, func(j jobState) bool { return len(j.starts) == starts })
		return job
	}
	kill := func(job *exec.Cmd) {
		job.Process.Kill()
		job.Wait()
	}
	expect := func(situation string, want outcome) {
		if job, err := inspect(file); job.outcome() != want || err != nil {
			t.Errorf("%s: got %v and the error %v, want %v", situation, job.outcome(), err, want)
		}
	}
	first := start()
	expect("one process", kept)
	kill(first)
	expect("a dead process", killed)
	second := start()
	expect("one process after another", killed)
	third := start()
	expect("two processes at once", twoRun)
	kill(second)
	kill(third)
	expect("an overlap that has ended", twoRun)
}

// trialsWith returns trials of all faults. One job in the last trial of each of the given faults
// has the given state, and all other jobs are kept.
func trialsWith(state jobState, faults ...fault) trialSet {
	var set trialSet
	running := jobState{starts: []jobStart{{}}, pid: 1}
	for _, f := range slices.Concat(commonFaults(), dmutexFaults()) {
		set = append(set, &trial{fault: f, result: []jobState{running, running}})
	}
	for _, f := range faults {
		set = append(set, &trial{fault: f, result: []jobState{running, state}})
	}
	return set
}

func TestRequirementsForDmutex(t *testing.T) {
	dead := jobState{starts: []jobStart{{}}}
	overlap := jobState{starts: []jobStart{{}, {Overlap: true}}, pid: 1}
	for name, c := range map[string]struct {
		set  trialSet
		pass bool
	}{
		"16 of 20 faults":          {trialsWith(dead, commonFaults()[:4]...), true},
		"15 of 20 faults":          {trialsWith(dead, commonFaults()[:5]...), false},
		"a further fault":          {trialsWith(dead, dmutexFaults()[0]), false},
		"an overlap":               {trialsWith(overlap, commonFaults()[0]), false},
		"an overlap of a failover": {trialsWith(overlap, deadHost()), false},
	} {
		if err := c.set.checkDmutex(); (err == nil) != c.pass {
			t.Errorf("%s: got the error %v, want success: %v", name, err, c.pass)
		}
	}
	if err := trialsWith(dead, deadHost()).tabulate(titleDmutex, &table{}); err == nil {
		t.Error("got a table although a dead host was not replaced")
	}
}

func TestOneLockOfFiveNeedsTheMajorityRule(t *testing.T) {
	for first := range trials {
		up := quorum.NewSet(first, first+1, first+2)
		if !slices.ContainsFunc(lockNames(5), func(name string) bool {
			tree, _ := quorum.New(5, quorum.Rotation(name, 5))
			return !tree.Contains(up)
		}) {
			t.Errorf("every lock has a tree quorum among the members %v", up)
		}
	}
}

func TestUnknownSystemIsRefused(t *testing.T) {
	for _, o := range []options{{faults: "zookeeper"}, {faults: "dmutex", update: true}} {
		if _, err := selectServices(allServices("dmutex"), o, io.Discard); err == nil {
			t.Errorf("%+v: got no error", o)
		}
	}
}

// The trial is interrupted while its hosts and their disks are frozen.
func TestInterruptedTrialLeavesNothingBehind(t *testing.T) {
	if err := checkMachine(); err != nil {
		t.Skip(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	idle := service{
		prepare: func(_ context.Context, hosts []*host) ([]string, error) { return []string{"sleep", "1h"}, nil },
		probe:   func(context.Context, *host, []*host) (bool, error) { return true, nil },
		lock:    func(string) []string { return []string{"env", "--"} },
	}
	stop := func(context.Context, *trial) error {
		interrupt()
		return nil
	}
	trial := &trial{service: idle, logs: t.TempDir(), fault: fault{
		ownDisks: true,
		before:   []step{apply(everyone, (*host).freezeDisk), apply(everyone, (*host).freeze), stop, pause(time.Hour)},
	}}
	dir := t.TempDir()
	if err := trial.run(ctx, dir); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want %v", err, context.Canceled)
	}
	for _, h := range trial.hosts {
		for _, path := range []string{h.dir, string(h.cgroup), "/proc/" + string(h.net), "/proc/" + string(h.hub)} {
			if _, err := os.Stat(path); err == nil {
				t.Errorf("%s still exists", path)
			}
		}
	}
}
