package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// fakeSteps replace the steps of .ci/long.
const fakeSteps = `steps() {
	step gate fails '' fails
	step gate skips '' echo '    --- SKIP: TestA/b (0.00s)'
	step gate stalls '' sh -c 'echo no verdict: TestB >>"$TEST_RETRY_LOG"'
	step gate retries '' sh -c 'echo retry: TestC >>"$TEST_RETRY_LOG"'
	step manual interrupts '' bash -c 'trap "" INT; kill -INT $0; exit 1' $$
	step nightly seed '' printenv TEST_SEED
}
fails() { echo '--- FAIL: TestD'; false; true; }
`

// runLong runs .ci/long with fakeSteps, and returns its output on one line and its exit status.
func runLong(t *testing.T, args ...string) (output string, status int) {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("this test needs bash")
	}
	steps := regexp.MustCompile(`(?ms)^steps\(\) \{.*?^}\n`)
	script := read(t, root+"/.ci/long")
	if !steps.MatchString(script) {
		t.Fatal(".ci/long has no function steps")
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "long")
	if err := os.WriteFile(path, []byte(steps.ReplaceAllLiteralString(script, fakeSteps)), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", append([]string{path}, args...)...)
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "TEST_SEED=42")
	text, _ := cmd.CombinedOutput() // The caller checks the status.
	return strings.Join(strings.Fields(string(text)), " "), cmd.ProcessState.ExitCode()
}

func TestLongReportsEachStep(t *testing.T) {
	stall.CatchIgnored()
	for _, tt := range []struct {
		args   string
		want   string
		status int
	}{
		{"gate", `FAIL fails \d+ s FAIL: TestD .* FAIL skips .* FAIL stalls .* PASS retries .* 1 of 4 steps passed`, 1},
		{"fails --for 1m", `replay: TEST_SEED=42 .ci/long --for 1m fails`, 1},
		{"skips", `no verdict: TestA/b was skipped`, 1},
		{"stalls", `no verdict: TestB`, 1},
		{"re* nightly", `PASS retries \d+ s retry: TestC PASS seed \d+ s 2 of 2`, 0},
		{"seed", ` 42 PASS seed`, 0},
		{"interrupts seed", `logs in \S+$`, 130},
		{"--list nightly", `^seed nightly$`, 0},
		{"gate gone", `no step or tier is named gone`, 64},
		{"", `name a tier or a step`, 64},
	} {
		output, status := runLong(t, strings.Fields(tt.args)...)
		if status != tt.status || !regexp.MustCompile(tt.want).MatchString(output) {
			t.Errorf(".ci/long %s exited with %d and printed\n%s\nwant %d and\n%s", tt.args, status, output, tt.status, tt.want)
		}
	}
}
