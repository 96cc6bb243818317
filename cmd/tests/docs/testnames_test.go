package docs

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// go test passes if its flag -run matches nothing, so a script would not notice a renamed test.
func TestNamedTestsExist(t *testing.T) {
	const foreign = "TestDeleteatFallback" // .ci/wine edits this variable of the standard library.
	name := regexp.MustCompile(`\b(Test|Fuzz|Benchmark)[A-Z]\w*`)
	declared := declaredTests(t)
	mentions := 0
	for path, text := range texts(t, "", ".md") {
		isScript := filepath.Base(filepath.Dir(path)) == ".ci"
		if !isScript && filepath.Ext(path) != ".md" {
			continue
		}
		for line := range strings.Lines(text) {
			isPattern := isScript || strings.Contains(line, " -run ") // A pattern may omit the end of a name.
			for _, mention := range name.FindAllString(line, -1) {
				mentions++
				matches := func(test string) bool { return test == mention || isPattern && strings.HasPrefix(test, mention) }
				if mention != foreign && !slices.ContainsFunc(declared, matches) {
					t.Errorf("%s names %s, which does not exist", path, mention)
				}
			}
		}
	}
	if mentions < 20 {
		t.Errorf("only %d names of tests were found", mentions)
	}
}

// declaredTests returns the names of all tests, fuzz targets and benchmarks, whatever their build
// tags are.
func declaredTests(t *testing.T) (names []string) {
	t.Helper()
	declaration := regexp.MustCompile(`\nfunc ((?:Test|Fuzz|Benchmark)\w*)\(`)
	for _, text := range texts(t, ".go") {
		for _, found := range declaration.FindAllStringSubmatch(text, -1) {
			names = append(names, found[1])
		}
	}
	return names
}
