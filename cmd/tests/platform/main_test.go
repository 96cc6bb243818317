package platform

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// patience limits each wait for something that must happen.
const patience = time.Minute

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(fleet.ProgramVariable) == "":
		stall.CatchIgnored()
		stall.FindUtilities()
		os.Exit(m.Run())
	case len(os.Args) == 3 && os.Args[1] == workArgument:
		work(os.Args[2])
	default:
		os.Exit(cli.Main())
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start starts a process, and kills it at the end of the test.
func start(t testing.TB, f *fleet.Fleet, cmd *exec.Cmd) *fleet.Process {
	t.Helper()
	p, err := f.Run(cmd)
	must(t, err)
	t.Cleanup(func() {
		_ = p.Signal(os.Kill)
		if t.Failed() {
			t.Logf("%q wrote: %s", cmd.Args[1:], p.Stderr())
		}
	})
	return p
}

// exitStatus waits for a process, and returns its exit status.
func exitStatus(t testing.TB, p *fleet.Process) int {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(patience):
		t.Fatalf("process %d is still running after %v", p.PID(), patience)
	}
	return p.Status()
}
