package style

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A reader finds the tests of a file by its name. A file with many tests adds a topic to that name.
func TestLibraryTestsAreNamedAfterTheirFiles(t *testing.T) {
	support := regexp.MustCompile(`^((cluster|example|bench)(_.*)?|export|helpers|pins)$`)
	eachFile(t, func(file, text string) {
		dir := path.Dir(file)
		name, isTest := strings.CutSuffix(path.Base(file), "_test.go")
		if !isTest || dir != "dmutex" && dir != "dmutex/internal/local" {
			return
		}
		if strings.Contains(text, "\n\t. \"") {
			t.Errorf("%s: name the package of each identifier, instead of importing it with a dot", file)
		}
		tested, _, _ := strings.Cut(name, "_")
		if _, err := os.Stat(filepath.Join(root, dir, tested+".go")); err != nil && !support.MatchString(name) {
			t.Errorf("%s: there is no %s.go: name it after the file that it tests, or move it to dmutex/stories", file, tested)
		}
	})
}
