// Package solver runs SMT solvers for the tests of the specification.
package solver

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// required is the environment variable that lists the solvers, separated by commas, whose absence
// fails a test. Otherwise a test without its solver is skipped.
const required = "REQUIRE_SOLVERS"

// The answers of a solver.
const (
	Sat     = "sat"
	Unsat   = "unsat"
	Unknown = "unknown"
)

// Solver is an installed solver. Its limit is an amount of work and not a time, so a busy machine
// gets the same answers as an idle one.
type Solver struct {
	// CPU is the processor time that the solver has used so far.
	CPU time.Duration

	t       testing.TB
	command []string
	options string
	// Each script gets a process of its own. After a reset, cvc5 is slower than a new process, and
	// its search depends on the earlier scripts.
	isolated bool
}

// Z3 returns the solver z3. It skips or fails the test if z3 is not installed.
func Z3(t testing.TB) *Solver {
	t.Helper()
	return find(t, "(set-option :rlimit 1000000)\n", "z3", "-in")
}

// PatientZ3 is like Z3 with 30 times the limit. It suits questions that are expected to have an
// answer.
func PatientZ3(t testing.TB) *Solver {
	t.Helper()
	return find(t, "(set-option :rlimit 30000000)\n", "z3", "-in")
}

// CVC5 returns the solver cvc5. It skips or fails the test if cvc5 is not installed.
func CVC5(t testing.TB) *Solver {
	t.Helper()
	// By default cvc5 gives up when no pattern matches a quantifier. It also merges nested
	// quantifiers, and then fails to find their instances.
	s := find(t, "", "cvc5", "--lang=smt2", "--rlimit-per=5000000",
		"--full-saturate-quant", "--prenex-quant=none")
	s.isolated = true
	return s
}

func find(t testing.TB, options string, command ...string) *Solver {
	t.Helper()
	name := command[0]
	if _, err := exec.LookPath(name); err != nil {
		if slices.Contains(strings.Split(os.Getenv(required), ","), name) {
			t.Fatalf("%s demands the solver %s: %v", required, name, err)
		}
		t.Skipf("NOT CHECKED: this test needs the solver %s; install it with \"apt-get install %[1]s\"", name)
	}
	return &Solver{t: t, command: command, options: options}
}

// Check returns the answer to each script, which must contain exactly one check-sat command. Any
// other output of the solver, such as an error message, fails the test.
func (s *Solver) Check(scripts ...string) []string {
	s.t.Helper()
	if !s.isolated {
		return s.run(strings.Join(scripts, "(reset)\n"+s.options), len(scripts))
	}
	var answers []string
	for _, script := range scripts {
		answers = append(answers, s.run(script, 1)...)
	}
	return answers
}

// CheckEach reports for each goal whether it can be true together with the assertions of a prefix.
// For small goals, that is much faster than one script for each.
func (s *Solver) CheckEach(prefix string, goals []string) []string {
	s.t.Helper()
	var input strings.Builder
	for _, goal := range goals {
		input.WriteString("(push 1) (assert " + goal + ") (check-sat) (pop 1)\n")
	}
	return s.run(prefix+input.String(), len(goals))
}

func (s *Solver) run(input string, questions int) []string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), s.command[0], s.command[1:]...)
	cmd.Stdin = strings.NewReader(s.options + input)
	output, err := cmd.CombinedOutput()
	answers := strings.Fields(string(output))
	unexpected := func(answer string) bool { return answer != Sat && answer != Unsat && answer != Unknown }
	if err != nil || len(answers) != questions || slices.ContainsFunc(answers, unexpected) {
		s.t.Fatalf("%s did not answer %d questions (%v):\n%.2000s", s.command[0], questions, err, output)
	}
	s.CPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return answers
}
