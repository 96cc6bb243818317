package mtls

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestWorldAccessibleSecretsAreRefused(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("permissions are not in the mode")
	}
	path := filepath.Join(t.TempDir(), KeyFile)
	if err := os.WriteFile(path, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for mode, want := range map[os.FileMode]string{0o600: "", 0o640: "", 0o604: "chmod 600", 0o602: "chmod 600"} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		text, err := ReadPrivateFile(path)
		if want == "" && (err != nil || string(text) != "secret") || want != "" && (err == nil || text != nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("mode %o: %q, %v; want an error about %q", mode, text, err, want)
		}
	}
}

func TestLongFilesAreRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "agent.toml")
	for size, ok := range map[int]bool{maxFile: true, maxFile + 1: false} {
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		if text, err := ReadFile(path); (err == nil) != ok || ok && len(text) != size {
			t.Errorf("%d bytes: read %d, %v", size, len(text), err)
		}
	}
}
