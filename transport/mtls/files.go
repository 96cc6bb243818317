package mtls

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
)

// These are the files in a node's directory. A Kubernetes Secret of type TLS uses the same names.
const (
	CAFile   = "ca.crt"
	CertFile = "tls.crt"
	KeyFile  = "tls.key"
)

// maxFile limits the size of a file in bytes. A larger file is almost certainly the wrong one.
const maxFile = 1 << 20

// Files returns the paths of CAFile, CertFile and KeyFile in dir.
func Files(dir string) []string {
	return []string{filepath.Join(dir, CAFile), filepath.Join(dir, CertFile), filepath.Join(dir, KeyFile)}
}

// ReadFile is like [os.ReadFile], but it refuses a file larger than 1 MiB.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // The file was only read.
	text, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if err == nil && len(text) > maxFile {
		return nil, fmt.Errorf("%s is longer than %d bytes: is it the right file?", path, maxFile)
	}
	return text, err
}

// ReadSecret is like [ReadFile], but it refuses a file that every user can access. Access by the
// file's group is allowed.
func ReadSecret(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	mode := info.Mode().Perm()
	if runtime.GOOS != "windows" && mode&0o007 != 0 { // Windows does not keep permissions in the mode.
		return nil, fmt.Errorf("%s holds a secret but is accessible to all users (mode %04o): chmod 600 it, or 640 for a group, "+
			"and replace the secret if other users may have read it", path, mode)
	}
	return ReadFile(path)
}
