package agent

import (
	"errors"
	"os"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

func TestDevRejectsAPlantedStateDirectory(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	dir, _, _ := devStateDir(access.Endpoints{Port: "127.0.0.1:1"})
	t.Setenv("HOME", "")
	if again, _, err := devStateDir(access.Endpoints{Port: "127.0.0.1:1"}); again != dir || errors.Join(err, os.Remove(dir), os.Symlink(t.TempDir(), dir)) != nil {
		t.Fatalf("got %q, %v; want the directory %q again", again, err, dir)
	}
	if _, _, err := devStateDir(access.Endpoints{Port: "127.0.0.1:1"}); err == nil {
		t.Error("a symbolic link was accepted")
	}
}
