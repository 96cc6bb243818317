package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// The titles of the tables of faults.
const (
	commonTable = "fault"
	dmutexTable = "further faults"
)

const (
	// requiredSurvivals is the number of common faults that jobs must survive under dmutex.
	requiredSurvivals = 16
	// trialGap is the time between the starts of two trials, which keep a core busy while they start.
	trialGap = 500 * time.Millisecond
)

// compareFaults measures which faults a job survives under each of the selected systems. If it
// fails, it keeps the logs of all hosts.
func compareFaults(ctx context.Context, o options, out, progress io.Writer) (err error) {
	if err := checkMachine(); err != nil {
		return err
	}
	var undo cleanup
	defer func() { err = errors.Join(err, undo.run()) }()
	dir, err := tempDir("", &undo)
	if err != nil {
		return err
	}
	services, err := selectServices(allServices(filepath.Join(dir, "dmutex")), o, progress)
	if err != nil {
		return err
	}
	if _, err := buildProgram(ctx, dir); err != nil {
		return err
	}
	l := faultLab{dir: dir, logs: dir + "-logs", progress: progress}
	if l.volume, err = newVolume(ctx, dir, &undo); err != nil {
		return err
	}
	results, err := l.measure(ctx, services)
	fmt.Fprint(out, results)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w\nThe logs of all hosts are in %s", err, l.logs)
	}
	if err := errors.Join(err, os.RemoveAll(l.logs)); err != nil || !o.update {
		return err
	}
	return replaceResults("README.md", beginFaults, results)
}

func checkMachine() error {
	if os.Geteuid() != 0 {
		return errors.New("-faults creates network namespaces, cgroups and file systems: run it as root")
	}
	if program := missing("ip", "unshare", "nsenter", "fsfreeze", "mount", "mkfs.ext4"); program != "" {
		return fmt.Errorf("%s is not on PATH: install iproute2, util-linux, mount and e2fsprogs", program)
	}
	return nil
}

// selectServices returns the services that -faults names. The word "all" selects those that are
// installed.
func selectServices(services []service, o options, progress io.Writer) ([]service, error) {
	var selected []service
	for _, s := range services {
		if o.faults != "all" && !strings.EqualFold(o.faults, s.title) {
			continue
		}
		if isInstalled(progress, s.title, s.needs) {
			selected = append(selected, s)
		}
	}
	switch {
	case len(selected) == 0:
		return nil, fmt.Errorf("-faults %s: name an installed system (dmutex, etcd or consul), or all", o.faults)
	case o.update && len(selected) < len(services):
		return nil, errors.New("-update needs all results: install etcd and Consul, and use -faults all")
	}
	return selected, nil
}

// A faultLab runs the trials of one system after another.
type faultLab struct {
	dir, logs string
	volume    *volume
	progress  io.Writer // Must allow concurrent writes.
}

// measure returns the tables. It also returns them if dmutex fails its requirements.
func (l *faultLab) measure(ctx context.Context, services []service) (string, error) {
	var t, further table
	var verdict error
	for _, s := range services {
		faults := append(commonFaults(), deadHost())
		if s.title == titleDmutex {
			faults = append(faults, dmutexFaults()...)
		}
		fmt.Fprintf(l.progress, "measuring: %d trials of %s\n", trials*len(faults), s.title)
		done, err := l.runTrials(ctx, s, faults)
		if err == nil {
			err = done.tabulate(s.title, &t)
		}
		if err != nil {
			return "", fmt.Errorf("%s: %w", s.title, err)
		}
		if s.title == titleDmutex {
			done.addOutcomes(dmutexTable, s.title, dmutexFaults(), &further)
			verdict = done.checkDmutex()
		}
	}
	return t.markdown() + further.markdown() + faultsFooter(), verdict
}

// runTrials first runs the many trials that mostly wait. The trials that need a quiet machine
// follow: those that measure a time, and those with a load, which take turns.
func (l *faultLab) runTrials(ctx context.Context, s service, faults []fault) (trialSet, error) {
	var crowded, quiet trialSet
	for _, f := range faults {
		name := strings.Join(regexp.MustCompile(`\w+`).FindAllString(f.label, -1), "-")
		for number := range trials {
			logs := filepath.Join(l.logs, s.title, fmt.Sprint(name, ".", number))
			t := &trial{service: s, fault: f, number: number, logs: logs, volume: l.volume}
			if f.load != "" || f.label == deadHost().label {
				quiet = append(quiet, t)
			} else {
				crowded = append(crowded, t)
			}
		}
	}
	if err := l.runTogether(ctx, crowded, s.parallel); err != nil {
		return nil, err
	}
	return slices.Concat(crowded, quiet), l.runTogether(ctx, quiet, s.parallel)
}

func (l *faultLab) runTogether(ctx context.Context, set trialSet, limit int) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(limit)
	for _, t := range set {
		if sleep(running, trialGap) != nil {
			break
		}
		g.Go(func() error {
			if err := t.run(running, l.dir); err != nil {
				return fmt.Errorf("%s, trial %d: %w", t.label, t.number, err)
			}
			fmt.Fprintln(l.progress, t.summary())
			return nil
		})
	}
	return errors.Join(g.Wait(), ctx.Err())
}

// summary describes the result of a trial in one line.
func (t *trial) summary() string {
	var jobs []string
	for _, j := range t.result {
		text := j.outcome().String()
		if j.replaced() {
			text += fmt.Sprintf(" (next after %.1f s)", j.starts[1].Time.Sub(t.began).Seconds())
		}
		jobs = append(jobs, text)
	}
	return fmt.Sprintf("%s, trial %d: %s; the machine stalled for %v",
		t.label, t.number, strings.Join(jobs, ", "), t.stall.Round(time.Millisecond))
}

// A trialSet holds trials of one system.
type trialSet []*trial

// outcome returns the worst outcome of all jobs in all trials of a fault.
func (set trialSet) outcome(f fault) outcome {
	var jobs []jobState
	for _, t := range set {
		if t.label == f.label {
			jobs = append(jobs, t.result...)
		}
	}
	return worst(jobs)
}

// survivals returns the number of common faults that all jobs have survived.
func (set trialSet) survivals() int {
	return len(slices.DeleteFunc(commonFaults(), func(f fault) bool { return set.outcome(f) != kept }))
}

func (set trialSet) addOutcomes(title, column string, faults []fault, t *table) {
	show := func(v float64) string { return outcome(v).String() }
	for _, f := range faults {
		t.add(title, column, figure{f.label, float64(set.outcome(f)), show})
	}
}

// tabulate adds a column to the table of the common faults. It fails if a job of a dead host was
// not replaced, because standbys that cannot start would also hide every overlap.
func (set trialSet) tabulate(column string, t *table) error {
	set.addOutcomes(commonTable, column, commonFaults(), t)
	label := fmt.Sprintf("**faults survived, of %d**", len(commonFaults()))
	showBold := func(v float64) string { return fmt.Sprintf("**%.0f**", v) }
	t.add(commonTable, column, figure{label, float64(set.survivals()), showBold})
	for _, trial := range set {
		if trial.label != deadHost().label {
			continue
		}
		if !all(trial.result, jobState.replaced) {
			return fmt.Errorf("a job of a dead host was not replaced within %v", trial.failover)
		}
		for _, j := range trial.result {
			t.add(commonTable, column, figure{trial.label, j.starts[1].Time.Sub(trial.began).Seconds(), showTime})
		}
	}
	return nil
}

// checkDmutex fails unless the trials meet the requirements for dmutex.
func (set trialSet) checkDmutex() error {
	var errs []error
	for _, t := range set {
		if worst(t.result) == twoRun {
			errs = append(errs, fmt.Errorf("%s, trial %d: %w", t.label, t.number, errOverlap))
		}
	}
	if n := set.survivals(); n < requiredSurvivals {
		errs = append(errs, fmt.Errorf("jobs survived %d faults under dmutex, want at least %d", n, requiredSurvivals))
	}
	for _, f := range dmutexFaults() {
		if set.outcome(f) == killed {
			errs = append(errs, fmt.Errorf("%s: dmutex killed a job", f.label))
		}
	}
	return errors.Join(errs...)
}

// faultsFooter describes the environment, so that the run can be repeated.
func faultsFooter() string {
	return fmt.Sprintf("%s, %s/%s with %d cores; dmutex %s, etcd %s, Consul %s.\n",
		time.Now().Format(time.DateOnly), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(),
		dmutexVersion(), programVersion("etcd"), programVersion("consul"))
}
