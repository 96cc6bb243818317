// Package mutanttest runs tests in the instrumented build of package mutant.
package mutanttest

import (
	"flag"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/mutant"
)

// Rerun runs the top-level test t in the instrumented build, and reports its result through t. It
// returns false at once if this build is instrumented. A test that enables mutants begins with:
//
//	if mutanttest.Rerun(t) {
//		return
//	}
func Rerun(t *testing.T) bool {
	t.Helper()
	if mutant.Instrumented() {
		return false
	}
	pattern := "^" + t.Name() + "$"
	if _, subtests, ok := strings.Cut(flag.Lookup("test.run").Value.String(), "/"); ok {
		pattern += "/" + subtests
	}
	Run(t, pattern)
	return true
}

// Run runs the tests of the current package that match a pattern in the instrumented build. It
// passes on the flags that the package defines. It fails t unless at least one test passes and none
// fails.
func Run(t *testing.T, pattern string) {
	t.Helper()
	overlay, err := mutant.WriteOverlay(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	var timeout time.Duration // Zero means that there is no timeout.
	if deadline, ok := t.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	// Vet would report the code that a mutant makes unreachable.
	args := []string{
		"test", "-overlay", overlay, "-tags", "slow", "-vet=off", "-count=1", "-v",
		"-timeout", timeout.String(), "-run", pattern, ".", "-args",
	}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	t.Logf("in the instrumented build:\n%s", output)
	if err != nil {
		t.Fatalf("go test: %v", err)
	}
	if !strings.Contains(string(output), "--- PASS: ") {
		t.Fatalf("no test matches %s", pattern)
	}
}
