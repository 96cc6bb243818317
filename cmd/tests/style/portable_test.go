package style

import (
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// These calls compile for Windows, but do not work there as they do on Linux.
var unportable = []struct {
	code   *regexp.Regexp
	remedy string
	owner  string // The directory of the portable replacement.
}{
	{regexp.MustCompile(`(errors\.Is\(.*, |case |[=!]= |\[\](error|syscall\.Errno)\{\s*)syscall\.E[A-Z]+\b`), "use advice.Is", "advice"},
	{regexp.MustCompile(`os\.Rename\(`), "use durable.Rename", "durable"},
}

func TestCodeForWindowsIsPortable(t *testing.T) {
	windows := build.Default
	windows.GOOS = "windows"
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, entry.Name()):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go"), strings.HasSuffix(path, "_test.go"):
			return nil
		}
		if built, err := windows.MatchFile(filepath.Split(path)); !built {
			return err
		}
		text, err := os.ReadFile(path)
		for _, u := range unportable {
			if found := u.code.Find(text); found != nil && filepath.Base(filepath.Dir(path)) != u.owner {
				t.Errorf("%s: %s: %s", path, found, u.remedy)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
