//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// previousRelease is a script that builds the previous release as $1/previous, and prints its
// revision. A release candidate counts only until there is a final release. Without any tag, the
// script builds the commit that has introduced the pins.
const previousRelease = `set -euo pipefail
cd ../../..
current=
if git diff --quiet HEAD; then current=$(git tag --points-at HEAD --list 'v[0-9]*' | sed 's/^/--exclude=/'); fi
latest() { git describe --tags --abbrev=0 --match 'v[0-9]*' $current "$@" 2>/dev/null; }
revision=$(latest --exclude '*-*' || latest) ||
	revision=$(git log --diff-filter=A --format=%h -- cmd/tests/formats/testdata/pins.txt | tail -1)
git archive "$revision" | tar -xC "$1"
go build -C "$1/cmd/dmutex" -o "$1/previous"
echo "$revision"`

// buildPrevious returns the program that an upgrade begins with.
func buildPrevious(t *testing.T) string {
	t.Helper()
	if *older != "" {
		return *older
	}
	shallow, _ := exec.Command("git", "rev-parse", "--is-shallow-repository").Output() // An error prints nothing.
	if string(shallow) != "false\n" {
		t.Skip("the previous release cannot be built: run this test in a clone with the whole history, or use -older")
	}
	dir := t.TempDir()
	build := exec.CommandContext(t.Context(), "bash", "-c", previousRelease, "bash", dir)
	build.Stderr = t.Output()
	revision, err := build.Output()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("     the previous release is %s", strings.TrimSpace(string(revision)))
	return filepath.Join(dir, "previous")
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

// Five busy agents are upgraded from the previous release one after the other, and then rolled back.
// No leader is stopped, no standby loses its place, no job is repeated, and no write is lost.
func TestUpgrade(t *testing.T) {
	previous := buildPrevious(t)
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
