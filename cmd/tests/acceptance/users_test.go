//go:build acceptance && linux

package acceptance

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// The cases of testdata/users.sh run an agent with the default addresses among several real users.
func TestOtherUsersCanDoNoHarm(t *testing.T) {
	needsHosts(t)
	for _, program := range []string{"curl", "flock", "python3", "setpriv", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("other users are not tested: install the program %s", program)
		}
	}
	t.Parallel()
	for _, name := range []string{"outsider", "member", "squatter", "sandbox", "tokens", "unclean", "dev"} {
		t.Run(name, func(t *testing.T) { check(t, func(t testing.TB) { runUsersCase(t, name) }) })
	}
}

func runUsersCase(t testing.TB, name string) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare", "--fork", "--pid", "--mount-proc", "--mount", "--net", "--kill-child",
		"bash", "testdata/users.sh", name, program, root)
	cmd.Env = []string{fleet.ProgramVariable + "=1", "PATH=" + os.Getenv("PATH")}
	cmd.WaitDelay = 5 * time.Second
	out, err := cmd.CombinedOutput()
	expect(t, err == nil, "the case holds (error: %v):\n%s", err, out)
}
