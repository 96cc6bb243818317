package platform

import (
	"runtime"
	"slices"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/x/async"
)

// anyStatus stands for an exit status that differs between systems.
const anyStatus = -1

// ending is one way in which the lease of a command ends.
type ending struct {
	name  string
	flags []string
	// cause ends the lease that the process holder has acquired from the agent of n1.
	cause func(t testing.TB, f *fleet.Fleet, holder *fleet.Process)
	// polite is true if the lease stays healthy, so that the processes have time to clean up.
	polite bool
	status int // The exit status of the holder.
}

var endings = []ending{
	{
		name: "max-hold", flags: []string{"--max-hold", "5s"}, polite: true, status: 124,
		cause: func(testing.TB, *fleet.Fleet, *fleet.Process) {},
	},
	{name: "step-down", polite: true, status: 71, cause: func(t testing.TB, f *fleet.Fleet, _ *fleet.Process) {
		start(t, f, f.On("n3", "unlock", "job"))
	}},
	{name: "terminate-lock", polite: true, status: anyStatus, cause: func(t testing.TB, _ *fleet.Fleet, holder *fleet.Process) {
		must(t, holder.Signal(syscall.SIGTERM))
	}},
	{name: "kill-lock", status: anyStatus, cause: func(t testing.TB, _ *fleet.Fleet, holder *fleet.Process) {
		must(t, holder.Signal(syscall.SIGKILL))
	}},
	{name: "pause-lock", status: anyStatus, cause: func(t testing.TB, _ *fleet.Fleet, holder *fleet.Process) {
		pause(t, holder)
	}},
	{name: "drain-agent", polite: true, status: 70, cause: func(t testing.TB, f *fleet.Fleet, _ *fleet.Process) {
		must(t, f.StopForGood(t.Context(), "n1"))
	}},
	{name: "kill-agent", status: 70, cause: func(t testing.TB, f *fleet.Fleet, _ *fleet.Process) {
		must(t, f.Kill("n1"))
	}},
	{name: "pause-agent", status: 70, cause: func(t testing.TB, f *fleet.Fleet, _ *fleet.Process) {
		agent, err := f.Agent("n1")
		must(t, err)
		pause(t, agent)
	}},
}

func TestDescendantsEndBeforeTheNextHolderStarts(t *testing.T) {
	t.Parallel()
	for _, e := range endings {
		t.Run(e.name, func(t *testing.T) {
			if e.name == "pause-lock" && runtime.GOOS == "windows" {
				t.Skip("Windows has no guard process; see docs/understanding/GUARANTEES.md")
			}
			t.Parallel()
			stall.Try(t, e.test)
		})
	}
}

func (e ending) test(t testing.TB) {
	f := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(3)})
	j := newJob(t)
	command := []string{j.script}
	if e.polite && scriptsLeaveTheGroup() {
		command = []string{j.self, workArgument, child}
	}
	holder := j.lock(t, f, "n1", slices.Concat(e.flags, []string{"--stop-timeout", "1s", "--"}, command)...)
	j.awaitStart(t)
	next := j.lock(t, f, "n2", "--wait", patience.String(), "--", j.self, workArgument, successor)
	awaitWaiter(t, f, "n2", next)
	e.cause(t, f, holder)
	if status := exitStatus(t, next); status != 0 {
		fleet.Reporter(t, status).Fatalf("the next holder exited with %d", status)
	}
	for _, role := range []string{child, grandchild} {
		events := j.awaitEnd(t, role)
		if slices.Contains(events, overlapped) {
			t.Errorf("the %s ran beside the next holder", role)
		}
		if e.polite && !slices.Contains(events, askedToStop) {
			stall.Timing(t).Errorf("the %s was not asked to stop", role)
		}
	}
	if e.status == anyStatus {
		return
	}
	if status := exitStatus(t, holder); status != e.status {
		fleet.Reporter(t, status).Errorf("the holder exited with %d, want %d", status, e.status)
	}
}

// awaitWaiter waits until the next holder has requested the lock from the agent of a member.
func awaitWaiter(t testing.TB, f *fleet.Fleet, member string, next *fleet.Process) {
	t.Helper()
	poll.Until(t, patience, "the next holder waits", func() bool {
		status, err := f.Status(t.Context(), member)
		return (err == nil && status.Waiting > 0) || async.IsClosed(next.Done())
	})
}
