package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestInstallCopiesTheProgram(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "dmutex")
	if err := os.WriteFile(path, []byte("an older copy"), 0o600); err != nil {
		t.Fatal(err)
	}
	if status, _, stderr := run(t, "install", dir); status != exitOK {
		t.Fatalf("status %d, %s", status, stderr)
	}
	want, _ := os.ReadFile(os.Args[0])
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the copy has %d bytes (%v), want the %d bytes of the program", len(got), err, len(want))
	}
	if info, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && info.Mode() != 0o755 {
		t.Errorf("got %v, %v; want a file that every user can run", info, err)
	}
	if status, _, stderr := run(t, "install", filepath.Join(dir, "missing")); status != exitFailure || !strings.Contains(stderr, "writable directory") {
		t.Errorf("into a missing directory: status %d, %s", status, stderr)
	}
}
