//go:build acceptance && linux

package acceptance

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// buildScript extracts the commit $1 into the directory $2, and builds its program and a Go caller in
// $2/bin. It builds the same caller from this commit in $2/new. With -trimpath, the next run finds the packages in the build cache.
const buildScript = `set -euo pipefail
git -C ../../.. archive "$1" | tar -xC "$2"
cp -r testdata/caller "$2"
go build -C "$2" -trimpath -buildvcs=false -o bin/ ./cmd/dmutex ./caller
go build -trimpath -buildvcs=false -o "$2/new/" ./testdata/caller`

// buildRelease returns a directory with the source and the programs that an upgrade begins with.
func buildRelease(t *testing.T) string {
	t.Helper()
	if exec.Command("git", "cat-file", "-e", *from+"^{commit}").Run() != nil {
		t.Skipf("upgrades are not tested, because git does not find the release %s: use a clone with the whole history", *from)
	}
	dir := t.TempDir()
	if output, err := exec.CommandContext(t.Context(), "bash", "-c", buildScript, "bash", *from, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return dir
}

// Three hosts with the default settings are upgraded and rolled back, under the callers of the
// release. See testdata/upgrade.sh.
func TestUpgrade(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	release := buildRelease(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare", "--fork", "--pid", "--mount-proc", "--mount", "--net", "--uts", "--kill-child",
		"bash", root+"/cmd/tests/docs/testdata/machines.sh", root+"/cmd/tests/acceptance/testdata/upgrade.sh")
	cmd.Dir = t.TempDir()
	cmd.Env = []string{fleet.ProgramVariable + "=1", "PATH=" + os.Getenv("PATH"), "ROOT=" + root, "RELEASE=" + release, "CURRENT=" + program}
	cmd.Env = append(cmd.Env, "CALLER="+release+"/new/caller")
	cmd.WaitDelay = 5 * time.Second
	out, err := cmd.CombinedOutput()
	expect(t, err == nil, "the upgrade and the rollback disturb no caller (error: %v):\n%s", err, out)
}

// upgrade replaces the program of a cluster, whose hosts each have their own file of it.
type upgrade struct {
	cluster *cluster

	members    []string
	finished   []string // The jobs that have succeeded.
	runs       journal  // The runs of those jobs.
	increments int
	timedOut   bool // A command has lost its lock or agent, so it may have written, and its job may run again.
}

// install replaces the program of a host, as a package manager does. Running processes keep the
// previous file.
func install(t testing.TB, program, path string) {
	t.Helper()
	if output, err := exec.Command("install", program, path+".next").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if err := os.Rename(path+".next", path); err != nil {
		t.Fatal(err)
	}
}

// replace installs a program on a host and restarts its agent, while each host increments a counter.
// The host then finishes a new job, and is asked to run all finished jobs again.
func (u *upgrade) replace(host, file string) {
	u.cluster.t.Helper()
	var writers []*program
	for _, name := range u.members {
		const increment = `n=$("$0" value count) && sleep 0.1 && "$0" value count --set $((n + 1))`
		writers = append(writers, u.cluster.lock(name, "count", "--wait", "1m", "--", "sh", "-c", increment, u.cluster.options.programs[name][0]))
	}
	install(u.cluster.t, file, u.cluster.options.programs[host][0])
	u.cluster.roll(host)
	u.cluster.expectClean(host)
	for _, writer := range writers {
		if u.succeeds(writer) {
			u.increments++
		}
	}
	u.finished = append(u.finished, fmt.Sprint("job", len(u.finished)))
	for _, job := range u.finished {
		u.succeeds(u.cluster.lock(host, job, append([]string{"--once", "ever"}, u.runs.worker(job, 0)...)...))
	}
}

func (u *upgrade) succeeds(command *program) bool {
	u.cluster.t.Helper()
	command.want(0)
	u.timedOut = u.timedOut || fleet.TimedOut(command.Status())
	return command.Status() == 0
}

// Five busy agents are upgraded to the program that we ship, one after the other, and rolled back.
// No leader is stopped, no standby loses its place, no job is repeated, and no write is lost.
func TestUpgradeUnderLoad(t *testing.T) {
	previous := filepath.Join(buildRelease(t), "bin", "dmutex")
	workspace, err := filepath.Abs("../../dmutex/packaging/shipped.work")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOWORK", workspace)
	current, err := fleet.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	alone(t, func(t testing.TB) {
		members, programs := hosts(5), make(map[string][]string)
		for _, name := range members {
			programs[name] = []string{filepath.Join(t.TempDir(), "dmutex")}
			install(t, previous, programs[name][0])
		}
		c := startConfiguredHosts(t, hostOptions{members: members, ttl: ttl, roundTrip: *roundTrip, programs: programs}).keepBusy(members)
		u := &upgrade{cluster: c, members: members, runs: newJournal(t)}
		u.cluster.dmutex("h1", "value", "count", "--set", "0").want(0)
		queues := u.cluster.lineUpFive()
		for _, name := range u.members {
			u.replace(name, current)
		}
		queues = append(queues, u.cluster.lineUp("job of the new version", "h2", "h1", "h3"))
		for _, name := range u.members {
			u.replace(name, previous)
		}
		u.cluster.expectServed(queues...)
		u.cluster.jobs.expectUndisturbed()
		u.expectNothingRepeatedOrLost()
	})
}

func (u *upgrade) expectNothingRepeatedOrLost() {
	u.cluster.t.Helper()
	reporter := u.cluster.t
	if u.timedOut {
		reporter = stall.Timing(u.cluster.t)
	}
	runs := 0
	for _, e := range u.runs.entries(u.cluster.t) {
		if e.word == "in" {
			runs++
		}
	}
	expect(reporter, runs == len(u.finished), "%d finished jobs ran %d times", len(u.finished), runs)
	read := u.cluster.dmutex("h1", "value", "count")
	read.want(0)
	count := read.output()
	expect(reporter, count == fmt.Sprint(u.increments), "the counter is %s after %d increments", count, u.increments)
}
