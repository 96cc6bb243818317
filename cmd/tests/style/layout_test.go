package style

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// equipment matches the packages that exist only for tests and for the lab.
var equipment = regexp.MustCompile(`(^|/)(lab|tests|stories|dmutextest|dmutexlab)(/|$)`)

// shipped lists what users get, and the tools that build a release. The nested modules are apart.
var shipped = []string{
	"./cmd/dmutex/...", // This includes the tools in packaging.
	"./cmd/examples/...",
	"./dmutex",
	"./dmutex/dmutexhttp",
	"./dmutex/metrics",
	"./dmutex/status",
}

// packages runs "go list" for a system, and returns the packages of this module by their
// directories.
func packages(t *testing.T, system string, args ...string) (dirs []string) {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Dir = root
	list.Env = append(list.Environ(), "GOOS="+system)
	list.Stderr = t.Output()
	output, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for path := range strings.FieldsSeq(string(output)) {
		if dir, ours := strings.CutPrefix(path, srcedit.Module+"/"); ours {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// linked returns the packages that the shipped code links on any system.
func linked(t *testing.T) (dirs []string) {
	t.Helper()
	for _, system := range []string{"linux", "darwin", "windows"} {
		dirs = append(dirs, packages(t, system, append([]string{"-deps"}, shipped...)...)...)
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// eachFile calls f for each Go file of the repository, with its path from the root.
func eachFile(t *testing.T, f func(path, text string)) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go"):
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		f(path, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestShippedCodeLinksNoTestEquipment(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, dir := range linked(t) {
		if equipment.MatchString(dir) {
			t.Errorf("shipped code links %s, which is for tests and for the lab", dir)
		}
	}
}

// The directories come from the files, so that a build tag cannot hide a package.
func TestOtherPackagesAreShipped(t *testing.T) {
	testsize.LeaveToCI(t)
	known := linked(t)
	eachFile(t, func(file, _ string) {
		dir := path.Dir(file)
		_, err := os.Stat(filepath.Join(root, dir, "go.mod"))
		if nested := err == nil; !nested && !equipment.MatchString(dir) && !slices.Contains(known, dir) {
			t.Errorf("no shipped code links %s: move it below a directory named lab or tests", dir)
			known = append(known, dir)
		}
	})
}

// ARCHITECTURE.md has the same table.
func TestLibraryImportsPointDownward(t *testing.T) {
	const face, behind = "dmutex", "dmutex/internal/"
	importers := map[string][]string{
		behind + "local":   {face},
		behind + "remote":  {face},
		behind + "config":  {face, behind + "local"},
		behind + "backend": {face, behind + "local", behind + "remote", behind + "config"},
	}
	shuns := map[string][]string{face: {"transport"}, behind + "remote": {"node", "transport"}}
	imports := regexp.MustCompile(`(?m)^(?:import |\t)"` + srcedit.Module + `/(.*)"$`)
	eachFile(t, func(file, text string) {
		dir := path.Dir(file)
		if strings.HasSuffix(file, "_test.go") || equipment.MatchString(dir) {
			return
		}
		for _, match := range imports.FindAllStringSubmatch(text, -1) {
			allowed, isLimited := importers[match[1]]
			if isLimited && !slices.Contains(allowed, dir) || slices.Contains(shuns[dir], match[1]) {
				t.Errorf("%s must not import %s: see docs/internals/ARCHITECTURE.md", file, match[1])
			}
		}
	})
}

// An edit that only a long check applies would stop matching without anybody noticing.
func TestFastTestsSeeAllSourceEdits(t *testing.T) {
	longTag := regexp.MustCompile(`(?m)^//go:build.*\b(slow|acceptance|kubernetes)\b`)
	edit := regexp.MustCompile(`srcedit\.Edit\{`)
	ownOverlay := regexp.MustCompile(`"Replace":|struct\{ Replace `)
	eachFile(t, func(file, text string) {
		if longTag.MatchString(text) && edit.MatchString(text) {
			t.Errorf("%s: move the edits into a file without a build tag, and apply them in a fast test", file)
		}
		if dir := path.Dir(file); ownOverlay.MatchString(text) && dir != "node/lab/srcedit" && dir != "cmd/tests/style" {
			t.Errorf("%s: write the overlay with package srcedit", file)
		}
	})
}

func TestEditsForWineApply(t *testing.T) {
	script, err := os.ReadFile(root + "/.ci/wine")
	edits := regexp.MustCompile(`(?m)^edit "\$PWD/([^"]+)" 's/([^/]+)/`).FindAllStringSubmatch(string(script), -1)
	if err != nil || len(edits) == 0 {
		t.Fatalf("found no edit in .ci/wine (%v)", err)
	}
	for _, edit := range edits {
		if text, err := os.ReadFile(filepath.Join(root, edit[1])); !strings.Contains(string(text), edit[2]) {
			t.Errorf("%s does not contain %s (%v): update .ci/wine", edit[1], edit[2], err)
		}
	}
}
