package ci

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// go test passes if its pattern matches nothing, so a renamed test would silently leave its step.
func TestPatternsMatchTests(t *testing.T) {
	scripts, _ := filepath.Glob(root + "/.ci/*") // The pattern is valid.
	for _, script := range append(scripts, root+"/Makefile") {
		if info, err := os.Stat(script); err == nil && info.IsDir() {
			continue
		}
		for _, c := range commands(read(t, script)) {
			for _, pattern := range c.unmatched(t) {
				t.Errorf("%s: %q matches no test: correct the command %s", filepath.Base(script), pattern, c)
			}
		}
	}
}

// unmatched returns the alternatives in the command's patterns that match no function.
func (c command) unmatched(t *testing.T) (patterns []string) {
	t.Helper()
	for flag, prefix := range map[string]string{"-run": "Test", "-skip": "Test", "-fuzz": "Fuzz", "-bench": "Benchmark"} {
		isComputed := strings.Contains(c.value(flag), "${")
		if c.value(flag) == "" || c.value(flag) == "^$" || isComputed {
			continue
		}
		names := c.functions(t, prefix)
		if flag != "-skip" {
			names = slices.DeleteFunc(names, c.skips)
		}
		for _, pattern := range alternatives(c.value(flag)) {
			if !slices.ContainsFunc(names, regexp.MustCompile(pattern).MatchString) {
				patterns = append(patterns, pattern)
			}
		}
	}
	return patterns
}

// alternatives expands a pattern such as "A|B(C|D)" to "A", "BC" and "BD".
func alternatives(pattern string) (all []string) {
	group := regexp.MustCompile(`^(.*)\(([^()]*)\)\??(.*)$`).FindStringSubmatch(pattern)
	if group == nil {
		return strings.Split(pattern, "|")
	}
	for choice := range strings.SplitSeq(group[2], "|") {
		all = append(all, alternatives(group[1]+choice+group[3])...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func TestUnmatchedPatternsAreFound(t *testing.T) {
	for script, want := range map[string]string{
		"acceptance -run Soak # -skip Gone":                 "",
		"f() { acceptance -run=Gone; }":                     "Gone",
		"acceptance \\\n -skip '^Test(Soak|Gone)$|Cron'":    "^TestGone$",
		"tests='Soak|Gone'\n.ci/acceptance -run \"$tests\"": "Gone",
		"acceptance -run 'Soak|Cron' -skip Soak":            "Soak",
		"go test -C cmd/tests/acceptance -run Soak":         "Soak", // The build tag is missing.
		"go test ./cmd/tests -run WholeStack":               "WholeStack",
		"go test -C cmd ./tests/... -run WholeStack":        "",
		"go test ./cmd/tests/stack -run '^$$' -fuzz .":      ".",
		"unknown_wrapper -run Soak":                         "Soak",
	} {
		var got []string
		for _, c := range commands(script) {
			got = append(got, c.unmatched(t)...)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: the unmatched patterns are %q, want %q", script, got, want)
		}
	}
}

// A step with a wrong tier, or a function without a step, would never run.
func TestStepsAreReachable(t *testing.T) {
	script := read(t, root+"/.ci/long")
	unused := make(map[string]bool)
	for _, match := range regexp.MustCompile(`(?m)^(\w+)\(\)`).FindAllStringSubmatch(script, -1) {
		unused[match[1]] = true
	}
	for _, substituted := range regexp.MustCompile(`\$\((\w+)`).FindAllStringSubmatch(script, -1) {
		delete(unused, substituted[1])
	}
	names := make(map[string]bool)
	for _, c := range commands(script) {
		c.directories(t) // This fails if a package is missing.
		if len(c) > 0 && c[0] == "step" {
			tier, name := c[1], c[2]
			if !slices.Contains([]string{"gate", "nightly", "manual"}, tier) || names[name] {
				t.Errorf("the step %s needs a unique name, and the tier gate, nightly or manual", name)
			}
			names[name] = true
			c = c[3:]
		}
		for _, word := range c {
			delete(unused, word)
		}
	}
	for name := range strings.FieldsSeq(regexp.MustCompile(`document_steps='([^']*)'`).FindStringSubmatch(script)[1]) {
		if !names[name] {
			t.Errorf("document_steps names %s, which is no step", name)
		}
	}
	if len(unused) > 0 {
		t.Errorf("no step of .ci/long calls %v", slices.Sorted(maps.Keys(unused)))
	}
}

// Patterns divide these packages among the steps, so a test could fall between them.
func TestEveryTestHasAStep(t *testing.T) {
	for _, tag := range []string{"acceptance", "kubernetes"} {
		left := commands(".ci/" + tag)[0].functions(t, "Test")
		for _, c := range commands(read(t, root+"/.ci/long")) {
			if c.value("-tags") != tag || c.value("-run")+c.value("-skip") == "" {
				continue
			}
			run := regexp.MustCompile(c.value("-run"))
			left = slices.DeleteFunc(left, func(test string) bool { return run.MatchString(test) && !c.skips(test) })
		}
		if len(left) > 0 {
			t.Errorf("no step of .ci/long runs %v in cmd/tests/%s", left, tag)
		}
	}
}

// The mutants of the Spin models are macros, and Spin ignores a macro that the model does not use.
func TestModelsUseTheirMacros(t *testing.T) {
	const dir = root + "/node/lab/model/"
	searches := regexp.MustCompile(`(?m)^expect \w+ (\w+) (.*)`).FindAllStringSubmatch(read(t, dir+"check"), -1)
	if len(searches) == 0 {
		t.Fatal("found no search in node/lab/model/check")
	}
	macros := regexp.MustCompile(`\b[A-Z_]+\b`)
	for _, search := range searches {
		model := read(t, dir+search[1]+".pml")
		for _, include := range regexp.MustCompile(`#include "(.*)"`).FindAllStringSubmatch(model, -1) {
			model += read(t, dir+include[1])
		}
		used := macros.FindAllString(regexp.MustCompile(`(?s:/\*.*?\*/)|//.*`).ReplaceAllString(model, ""), -1)
		for _, macro := range macros.FindAllString(search[2], -1) {
			if !slices.Contains(used, macro) {
				t.Errorf("%s.pml does not use %s: correct node/lab/model/check", search[1], macro)
			}
		}
	}
}
