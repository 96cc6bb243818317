package keygen

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// No secret is accessible to other users, and the agent's group can read a copy that scp has made.
func TestSecretsHaveSafeModes(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077)) // The modes must not depend on the umask.
	made, err := MakeSecrets(filepath.Join(t.TempDir(), "keys"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{made.MemberFile, made.ClientFile} {
		for path, want := range map[string]os.FileMode{file: 0o640, filepath.Dir(file): 0o700} {
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
				t.Errorf("%s: got %v and %v, want the mode %04o", path, info, err, want)
			}
		}
	}
}
