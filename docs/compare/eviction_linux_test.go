//go:build slow

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A job that fills its container's page cache must not evict the code that renews its lease. Each
// trial has a disk of its own, so that trials can run side by side.
func TestJobCannotEvictItsSupervisor(t *testing.T) {
	if err := checkMachine(); err != nil {
		t.Skip(err)
	}
	if program := missing("prlimit", "setpriv"); program != "" {
		t.Skipf("%s is not on PATH: install util-linux", program)
	}
	program, err := buildProgram(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	loads := []string{loadReads + "8", loadReads + "12", loadReads + "16", loadReads + "24", loadReads + "32", loadMemory}
	for _, c := range []struct {
		name     string
		launcher []string
		limit    int // The most that a process may lock, in MiB.
		loads    []string
		want     outcome
	}{
		{"root", nil, 32, loads, kept},
		{"32MiB", ordinaryUser(t, 32), 32, loads, kept},
		{"8MiB", ordinaryUser(t, 8), 8, loads, kept},
		{"0MiB", ordinaryUser(t, 0), 0, []string{loadReads + "32"}, killed}, // The load is hard enough.
	} {
		for _, load := range c.loads {
			t.Run(c.name+"/"+load, func(t *testing.T) {
				t.Parallel()
				checkLimit := checkLockedMemory(t, c.limit)
				f := fault{label: t.Name(), load: load, launcher: c.launcher, steps: []step{checkLimit, startLoad, checkLimit}}
				if got := runOnOwnVolume(t, allServices(program)[0], f); got != c.want {
					t.Errorf("the outcome is %v, want %v", got, c.want)
				}
			})
		}
	}
}

// ordinaryUser returns the launcher for a user who may lock the given MiB, and open the files of
// root. If the machine forbids such a limit, the capability replaces it. checkLockedMemory then
// shows that the limit would have refused nothing.
func ordinaryUser(t *testing.T, limit int) []string {
	capabilities := "+dac_override"
	launcher := []string{"prlimit", fmt.Sprint("--memlock=", limit<<20)}
	if exec.Command(launcher[0], launcher[1], "true").Run() != nil {
		t.Logf("RLIMIT_MEMLOCK cannot be raised to %d MiB, so CAP_IPC_LOCK replaces it", limit)
		capabilities += ",+ipc_lock"
		launcher = nil
	}
	return append(launcher, "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups",
		"--inh-caps="+capabilities, "--ambient-caps="+capabilities)
}

// checkLockedMemory returns a step that fails if the job's guard or supervisor exceeds the limit.
func checkLockedMemory(t *testing.T, limit int) step {
	return func(_ context.Context, trial *trial) error {
		job, err := inspect(trial.jobs[0])
		pid := job.pid
		for _, name := range []string{"guard", "supervisor"} {
			pid = statusField(pid, "PPid")
			locked := statusField(pid, "VmLck")
			t.Logf("the %s has locked %d KiB, and maps %d KiB of files", name, locked, statusField(pid, "RssFile"))
			if locked > limit<<10 {
				t.Errorf("the %s has locked more than %d MiB", name, limit)
			}
		}
		return err
	}
}

// statusField returns a number from the status of a process, or 0 if the process has exited.
func statusField(pid int, name string) (n int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "\n"+name+":")
	_, _ = fmt.Sscan(rest, &n)
	return n
}

func runOnOwnVolume(t *testing.T, s service, f fault) outcome {
	dir := t.TempDir()
	var undo cleanup
	defer func() {
		if err := undo.run(); err != nil {
			t.Error(err)
		}
	}()
	volume, err := newVolume(t.Context(), dir, &undo)
	if err != nil {
		t.Fatal(err)
	}
	trial := &trial{service: s, fault: f, logs: filepath.Join(dir, "logs"), volume: volume}
	err = trial.run(t.Context(), dir)
	if len(trial.hosts) > 0 && (err != nil || slices.ContainsFunc(trial.result, jobState.replaced)) {
		log, _ := os.ReadFile(trial.hosts[0].log)
		t.Logf("the log of the job's host:\n%s", log)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Log(trial.summary())
	return worst(trial.result)
}
