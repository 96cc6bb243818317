package docs

import (
	"go/ast"
	"maps"
	"path"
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
