package mtls

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestPipeIsReadOnlyIfItHasAWriter(t *testing.T) {
	t.Parallel()
	pipe := func() string {
		path := filepath.Join(t.TempDir(), "secret")
		if err := syscall.Mkfifo(path, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	written := pipe()
	go func() { _ = os.WriteFile(written, []byte("secret"), 0o600) }()
	if text, err := ReadPrivateFile(written); string(text) != "secret" || err != nil {
		t.Errorf("got %q and %v", text, err)
	}
	if _, err := ReadPrivateFile(pipe()); err == nil || !strings.Contains(err.Error(), "start its writer first") {
		t.Errorf("without a writer: got %v", err)
	}
}
