package style

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The directory dmutex is large. A reader finds the tests of a file there by its name.
func TestLibraryTestsAreNamedAfterTheirFiles(t *testing.T) {
	support := regexp.MustCompile(`^((cluster|example|bench)(_.*)?|helpers|pins)$`)
	buildSuffix := regexp.MustCompile(`(_slow)?(_linux|_darwin|_windows|_unix)?$`)
	eachFile(t, func(file, _ string) {
		name, isTest := strings.CutSuffix(path.Base(file), "_test.go")
		if !isTest || path.Dir(file) != "dmutex" || support.MatchString(name) {
			return
		}
		tested := buildSuffix.ReplaceAllString(name, "") + ".go"
		if _, err := os.Stat(filepath.Join(root, "dmutex", tested)); err != nil {
			t.Errorf("%s: there is no %s: name it after the file that it tests, or move it to dmutex/stories", file, tested)
		}
	})
}
