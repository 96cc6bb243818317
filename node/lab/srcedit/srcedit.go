// Package srcedit builds programs and tests from edited source, through the flag -overlay of the go
// command. The files of the repository do not change.
//
// An edit stops matching when the code changes. The edits of long tests therefore belong in a file
// without a build tag, with a fast test that passes them to [Overlay].
package srcedit

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Module is the path of the module whose source is edited.
const Module = "github.com/treequorum/dmutex"

// Edit replaces a text that occurs exactly once in a file. The path of the file is relative to the
// root of the repository.
type Edit struct{ File, Old, New string }

// Root returns the root of the repository, which must contain the working directory.
func Root() (string, error) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		text, _ := os.ReadFile(filepath.Join(dir, "go.mod")) // Most directories have no such file.
		if first, _, _ := strings.Cut(string(text), "\n"); strings.TrimSpace(first) == "module "+Module {
			return dir, nil
		}
	}
	return "", errors.New("mutants are compiled from source, so run this in a clone of the repository")
}

// Replace returns text with old replaced by with. It returns an error, which names the place of the
// text, unless old occurs exactly once.
func Replace(place, text, old, with string) (string, error) {
	if n := strings.Count(text, old); n != 1 {
		return "", fmt.Errorf("%s contains %q %d times instead of once", place, old, n)
	}
	return strings.Replace(text, old, with, 1), nil
}

// Overlay applies the edits in order, and returns the argument for the flag -overlay. It fails the
// test if an edit does not match.
func Overlay(t testing.TB, edits ...Edit) string {
	t.Helper()
	files, err := apply(edits)
	if err != nil {
		t.Fatalf("update the edit: %v", err)
	}
	overlay, err := WriteOverlay(t.TempDir(), files)
	if err != nil {
		t.Fatal(err)
	}
	return overlay
}

// apply returns the text of each edited file, by its absolute path.
func apply(edits []Edit) (map[string]string, error) {
	root, err := Root()
	if err != nil {
		return nil, err
	}
	files := make(map[string]string)
	for _, e := range edits {
		path := filepath.Join(root, e.File)
		if _, edited := files[path]; !edited {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files[path] = string(text)
		}
		if files[path], err = Replace(e.File, files[path], e.Old, e.New); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// WriteOverlay writes into dir the texts that replace files, which are keyed by their absolute
// paths. It returns the argument for the flag -overlay.
func WriteOverlay(dir string, files map[string]string) (string, error) {
	replace := make(map[string]string)
	for path, text := range files {
		replace[path] = filepath.Join(dir, strconv.Itoa(len(replace))+"_"+filepath.Base(path))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o600)
}
