package platform

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func TestSecondAgentCannotUseTheStateDirectory(t *testing.T) {
	t.Parallel()
	f := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(1)})
	addrs := freeport.Addrs(t, 2)
	second := start(t, f, f.Command("agent", "--name", "n1", "--state", f.StateDir("n1"), "--peers", "n1="+addrs[0], "--api", addrs[1]))
	const want = "another node is running with this directory"
	if status := exitStatus(t, second); status == 0 || !strings.Contains(second.Stderr(), want) {
		t.Errorf("the second agent exited with %d, want a failure with %q", status, want)
	}
	f.MustBeReady(t)

	// A crash must not leave the directory locked.
	must(t, f.Kill("n1"))
	must(t, f.Start(t.Context(), "n1"))
	f.MustBeReady(t)
}
