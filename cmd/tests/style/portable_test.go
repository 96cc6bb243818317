package style

import (
	"go/build"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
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
	testsize.LeaveToCI(t)
	windows := build.Default
	windows.GOOS = "windows"
	eachFile(t, func(path, text string) {
		built, err := windows.MatchFile(filepath.Split(filepath.Join(root, path)))
		if err != nil {
			t.Fatal(err)
		}
		if !built || strings.HasSuffix(path, "_test.go") {
			return
		}
		for _, u := range unportable {
			if found := u.code.FindString(text); found != "" && filepath.Base(filepath.Dir(path)) != u.owner {
				t.Errorf("%s: %s: %s", path, found, u.remedy)
			}
		}
	})
}
