package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// isPromised reports whether the compatibility promise covers the package in a directory.
func isPromised(dir string) bool {
	core := []string{"dmutex", "dmutex/dmutexhttp", "dmutex/dmutextest", "dmutex/metrics", "dmutex/status"}
	return slices.Contains(core, dir) || path.Dir(dir) == "dmutex/contrib"
}

// promisedPackages is like importablePackages, but returns only the packages of the promise.
func promisedPackages(t *testing.T) map[string][]*ast.File {
	packages := importablePackages(t)
	maps.DeleteFunc(packages, func(dir string, _ []*ast.File) bool { return !isPromised(dir) })
	return packages
}

func TestOtherLibraryPackagesSayThatTheyAreNotPromised(t *testing.T) {
	for dir, files := range importablePackages(t) {
		saysSo := slices.ContainsFunc(files, func(f *ast.File) bool {
			return strings.Contains(strings.ReplaceAll(f.Doc.Text(), "\n", " "), "not covered by the compatibility promise")
		})
		if strings.HasPrefix(dir, "dmutex/") && !isPromised(dir) && !saysSo {
			t.Errorf("the doc comment of %s must say that it is not covered by the compatibility promise", dir)
		}
	}
}

func TestPromisedAPIHasNoFlaws(t *testing.T) {
	for dir, files := range promisedPackages(t) {
		for _, flaw := range flawsOfAPI(files) {
			t.Errorf("%s: %s", dir, flaw)
		}
	}
}

func TestFlawsOfAPI(t *testing.T) {
	const source = `package p
		import (core "` + self + `/node"; "` + self + `/dmutex/status"; "` + self + `/dmutex/x/api/wire")
		type Fine struct { S status.Node; Dial func(ctx context.Context, network, addr string); hidden wire.Value }
		func Apart(a string, n int, b string, c []string)
		func Leak() map[string]*wire.Value
		type Alias = core.Duration
		func (Fine) Pair(n int, a, b string)
		func Rest(a string, b ...string)
		type Callback func(a, b string) error`
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	flaws := flawsOfAPI([]*ast.File{file})
	want := []string{"Leak", "Alias", "Pair", "Rest", "Callback"}
	for _, name := range want {
		if len(flaws) != len(want) || !strings.Contains(strings.Join(flaws, "\n"), name) {
			t.Fatalf("got %q, want one flaw for each of %q", flaws, want)
		}
	}
}

// flawsOfAPI describes the exported symbols that mention a package outside the promise, or have two
// adjacent strings as parameters. Dial is exempt, because it has the signature of package net.
func flawsOfAPI(files []*ast.File) (flaws []string) {
	qualifier := regexp.MustCompile(`\b(\w+)\.[A-Z]`)
	adjacentStrings := regexp.MustCompile(`[( ]string, (\.\.\.)?string[,)]`)
	unpromised := unpromisedImports(files)
	for _, line := range packageAPI(files) {
		for _, match := range qualifier.FindAllStringSubmatch(line, -1) {
			if dir := unpromised[match[1]]; dir != "" {
				flaws = append(flaws, line+": it mentions "+dir+", which is outside the promise")
			}
		}
		if adjacentStrings.MatchString(line) && !strings.Contains(line, ", Dial func(") {
			flaws = append(flaws, line+": callers can swap its adjacent strings, so use a struct")
		}
	}
	return flaws
}

// unpromisedImports returns the directories of this module's imported packages that are outside the
// promise, by the names under which the files import them.
func unpromisedImports(files []*ast.File) map[string]string {
	dirs := make(map[string]string)
	for _, file := range files {
		for _, spec := range file.Imports {
			dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), self+"/")
			name := path.Base(dir)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			if ours && !isPromised(dir) {
				dirs[name] = dir
			}
		}
	}
	return dirs
}
