package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

func TestChaosRefuses(t *testing.T) {
	for says, args := range map[string][]string{
		"2 nodes":                    {"--nodes", "2"},
		"16 nodes":                   {"--nodes", "16"},
		`unknown kind of fault "kil`: {"--faults", "kill,kil"},
		"too short":                  {"--for", "3s"},
		"too long":                   {"--for", "25h"},
		"flip needs TLS":             {"--plain", "--faults", "flip"},
		"a round trip of 1s":         {"--rtt", "1s"},
		"--workers 0 ":               {"--plan", "--workers", "0"},
		"--workers -1 ":              {"--plan", "--workers", "-1"},
		"--locks 0:":                 {"--plan", "--locks", "0"},
		"--locks -1:":                {"--plan", "--locks=-1"},
		"65 workers":                 {"--plan", "--workers", "65"},
	} {
		status, stdout, stderr := runInProcess(append([]string{"chaos"}, args...)...)
		if status != exitUsage || stdout != "" || !strings.Contains(stderr, says) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("dmutexlab chaos %v: status %d, %q, %q; want %d and one line that says %q", args, status, stdout, stderr, exitUsage, says)
		}
	}
}

func TestChaosPlan(t *testing.T) {
	plan := func(seed string) (p chaos.Plan, text string) {
		status, stdout, stderr := runInProcess("chaos", "--plan", "--for", "30s", "--nodes", "3", "--seed", seed, "--plain")
		if err := json.Unmarshal([]byte(stdout), &p); err != nil || status != 0 || stderr != "" {
			t.Fatalf("status %d, %v, %q", status, err, stderr)
		}
		return p, stdout
	}
	p, one := plan("1")
	_, again := plan("1")
	_, two := plan("2")
	if one != again || one == two {
		t.Error("want the same plan for the same seed, another for another")
	}
	for _, f := range p.Faults {
		if f.Kind == chaos.Flip {
			t.Error("bits are flipped on plain connections")
		}
	}
	if len(p.Faults) == 0 || len(p.Nodes) != 3 {
		t.Errorf("the plan is %s", one)
	}
}

// TestChaosKindsOfKernel shows that a fault which the kernel cannot do is not left out in
// silence when it was asked for.
func TestChaosKindsOfKernel(t *testing.T) {
	all := chaosRun{kernel: true}
	kinds, err := all.kinds()
	if err != nil || len(kinds) == 0 || slices.ContainsFunc(kinds, needsRelays) {
		t.Errorf("all kinds: %v, %v, want those that the kernel can do", kinds, err)
	}
	for _, c := range []chaosRun{{kernel: true, faults: "kill,slow"}, {kernel: true, rtt: 1}} {
		if _, err := c.kinds(); err == nil || !strings.Contains(err.Error(), "--netns") {
			t.Errorf("%+v: %v, want an error that names --netns", c, err)
		}
	}
}

// runChaosProgram returns the report and the exit status of "dmutexlab chaos --json".
func runChaosProgram(t testing.TB, program string, env []string, args ...string) (*chaos.Report, int) {
	t.Helper()
	if testing.Short() {
		t.Skip("runs real processes for several seconds")
	}
	cmd := exec.CommandContext(t.Context(), program, append([]string{"chaos", "--json"}, args...)...)
	var out, trouble bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.Env = &out, &trouble, env
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("run %v: %v", cmd.Args, err)
	}
	var report chaos.Report
	d := json.NewDecoder(&out)
	d.DisallowUnknownFields()
	if err := d.Decode(&report); err != nil {
		t.Fatalf("the report is no JSON: %v\n%s", err, trouble.String())
	}
	if d.More() {
		t.Error("there is more on standard output than one object")
	}
	return &report, cmd.ProcessState.ExitCode()
}

func TestChaosProgram(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		picture := filepath.Join(t.TempDir(), "run.svg")
		exe, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		r, status := runChaosProgram(t, exe, append(os.Environ(), labVariable+"=1"), "--nodes", "3", "--for", "8s", "--seed", "1", "--svg", picture)
		if r.Overlaps != 0 || r.TokenFaults != 0 {
			stall.Broken(t, "want no overlap, no token out of order; got %+v", r)
		}
		if len(r.Healing.Stuck) != 0 || r.Acquisitions == 0 || r.Tokens == 0 || r.Total < 10 {
			t.Errorf("want locks and tokens, nobody stuck, at least 10 faults; got %+v", r)
		}
		if l := r.Leaks; l.Old.Bytes == 0 || l.Old.Goroutines == 0 || l.Old.Descriptors == 0 || l.Fresh.Goroutines == 0 {
			t.Errorf("nothing was measured of leaks: %+v", l)
		}
		// On a machine that is busy it may be late, and say so; never unsafe.
		if (status == 0) != r.OK || status > 1 {
			t.Errorf("exit status %d, ok %v: %v", status, r.OK, r.Failures)
		}
		if text, err := os.ReadFile(picture); err != nil || !bytes.HasPrefix(text, []byte("<svg ")) {
			t.Errorf("the picture: %v, %.40q", err, text)
		}
	})
}

// TestChaosSeesABrokenRule builds agents that can have a rule taken out, and wants
// the judge to see it.
func TestChaosSeesABrokenRule(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		program := filepath.Join(t.TempDir(), "dmutexlab")
		if out, err := exec.CommandContext(t.Context(), "go", "build", "-tags", "mutant", "-o", program, ".").CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
		r, status := runChaosProgram(t, program, append(os.Environ(), "MUTANT=ManyGrants"),
			"--nodes", "3", "--for", "8s", "--seed", "1", "--faults", "kill,stop,isolate")
		if r.OK || status != 1 || r.Overlaps == 0 || !strings.Contains(strings.Join(r.Failures, " "), "overlaps") {
			t.Errorf("status %d, %d overlaps, failures %v; want 1, some, and that it says so", status, r.Overlaps, r.Failures)
		}
	})
}
