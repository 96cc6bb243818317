package runner

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Find locates a command as a shell does, and checks that its interpreter exists. Users should not
// have to wait for a lock to learn that something is missing. After an error, status is the exit
// status that a shell would use.
func Find(name string) (path string, status int, err error) {
	path, err = lookPath(name)
	if isMissing(err) {
		return "", statusNotFound, fmt.Errorf("command %q was not found%s", name, searchHint(name))
	}
	if err == nil {
		err = checkInterpreters(path)
	}
	switch {
	case err == nil:
		return path, 0, nil
	case isMissing(err):
		status = statusNotFound
	default:
		status = statusCannotExecute
	}
	return "", status, fmt.Errorf("command %q cannot be executed: %w", name, err)
}

// lookPath is exec.LookPath, but its errors omit the name, which the caller's message already
// contains.
func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) { // The user has put "." in PATH deliberately.
		return path, nil
	}
	if wrapped, ok := errors.AsType[*exec.Error](err); ok {
		err = wrapped.Err
	}
	if wrapped, ok := errors.AsType[*fs.PathError](err); ok {
		err = wrapped.Err
	}
	return path, err
}

func isMissing(err error) bool {
	return errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist)
}

// searchHint describes where a command was searched for. Cron uses a different PATH and working
// directory than the shell in which the user tested the line.
func searchHint(name string) string {
	switch {
	case strings.ContainsAny(name, " \t\n"):
		return ": to run a shell command line, write " + shellPrefix + " before it"
	case !strings.ContainsRune(filepath.ToSlash(name), '/'):
		return " in PATH, which is " + cmp.Or(os.Getenv("PATH"), "empty")
	case filepath.IsAbs(name):
		return ""
	}
	dir, err := os.Getwd()
	if err != nil {
		return ": the working directory is gone"
	}
	return " in " + dir
}
