package keygen

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A node's directory has exactly the files that its machine needs. No secret is accessible to other
// users, even after scp has copied the files with their modes.
func TestFilesHaveSafeModes(t *testing.T) {
	cfg := testConfig(t, Node{true, "a"}, Node{false, "ops"}, Node{false, ""})
	old := syscall.Umask(0o077) // The modes must not depend on the umask.
	makeKeys(t, cfg)
	syscall.Umask(old)
	made := contents(t, cfg.Dir)
	want := map[string]os.FileMode{
		"ca.crt": 0o644, "ca.key": 0o600,
		"a": 0o700, "a/ca.crt": 0o640, "a/tls.crt": 0o640, "a/tls.key": 0o640,
		"ops": 0o700, "ops/ca.crt": 0o640, "ops/tls.crt": 0o640, "ops/tls.key": 0o640,
		"client": 0o700, "client/ca.crt": 0o640, "client/tls.crt": 0o640, "client/tls.key": 0o640,
	}
	for name := range made {
		if want[name] == 0 {
			t.Errorf("unexpected file %s", name)
		}
	}
	for name, mode := range want {
		info, err := os.Stat(filepath.Join(cfg.Dir, name))
		if err != nil {
			t.Error(err)
		} else if info.Mode().Perm() != mode {
			t.Errorf("%s has mode %04o, want %04o", name, info.Mode().Perm(), mode)
		}
	}
	if made["a/ca.crt"] != made["ca.crt"] {
		t.Error("a/ca.crt differs from ca.crt")
	}
}
