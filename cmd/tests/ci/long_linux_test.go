package ci

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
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

// checkout is a directory with copies of scripts from .ci.
type checkout struct {
	t   *testing.T
	dir string
}

// newCheckout copies the scripts, and replaces the steps of .ci/long.
func newCheckout(t *testing.T, steps string, programs ...string) checkout {
	t.Helper()
	for _, program := range append(programs, "bash") {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("this test needs %s", program)
		}
	}
	c := checkout{t, t.TempDir()}
	function := regexp.MustCompile(`(?ms)^steps\(\) \{.*?^}\n`)
	script := read(t, root+"/.ci/long")
	if !function.MatchString(script) {
		t.Fatal(".ci/long has no function steps")
	}
	c.write(".ci/long", function.ReplaceAllLiteralString(script, steps))
	for _, name := range []string{".ci/record.sh", ".ci/vuln"} {
		c.write(name, read(t, root+"/"+name))
	}
	return c
}

func (c checkout) write(name, text string) {
	c.t.Helper()
	path := filepath.Join(c.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
		c.t.Fatal(err)
	}
}

// expect runs a line of bash. Its output, joined to one line, must match want.
func (c checkout) expect(line, want string, wantStatus int) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "bash", "-fc", line)
	cmd.Dir = c.dir
	cmd.Env = append(os.Environ(), "TMPDIR="+c.t.TempDir(), "TEST_SEED=42")
	text, _ := cmd.CombinedOutput() // The status is checked below.
	output, status := strings.Join(strings.Fields(string(text)), " "), cmd.ProcessState.ExitCode()
	if status != wantStatus || !regexp.MustCompile(want).MatchString(output) {
		c.t.Errorf("%s exited with %d and printed\n%s\nwant %d and\n%s", line, status, output, wantStatus, want)
	}
}

func TestLongReportsEachStep(t *testing.T) {
	testsize.LeaveToCI(t)
	stall.CatchIgnored()
	c := newCheckout(t, fakeSteps)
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
		c.expect(".ci/long "+tt.args, tt.want, tt.status)
	}
}

// recordedSteps depend on files that git ignores. The step slow reads documents, and sim does not.
const recordedSteps = `steps() {
	step manual rewrites '' sed -i '1a #' .ci/long
	step gate slow '' true
	step gate sim '' test ! -e ignored/fails
	step gate soak '' soak
	step manual edits '' touch added.go
	step manual litters '' sh -c 'touch core; exit 1'
}
soak() { [ ! -e ignored/dies ] || kill -KILL $$; }
`

func TestLongKeepsVerdicts(t *testing.T) {
	testsize.LeaveToCI(t)
	c := newCheckout(t, recordedSteps, "git")
	c.write(".gitignore", "/ignored\n")
	c.write("ignored/dies", "")
	c.write("notes/a.md", "text\n")
	const commit = "git add -A ':!gate.txt' && git -c user.name=a -c user.email=a@example.com commit -qm a"
	const gate, list = ".ci/long --record gate.txt gate", ".ci/long --record gate.txt --list gate"
	const nothingRuns = `logs in \S+ the verdicts`
	c.expect(gate, `needs a git checkout`, 64)
	c.expect("git init -q && "+commit, `^$`, 0)
	for _, step := range []struct {
		line, want string
		status     int
	}{
		{list + "; ls gate.txt", `^missing slow missing sim missing soak ls: `, 2},
		{gate + "; cat gate.txt", `PASS slow \w+ 42 20\S+Z \d+s - \w{16} PASS sim \w+ 42 \S+ \S+ - \w{16}$`, 0},
		{"rm ignored/dies; " + gate, `logs in \S+ PASS soak \d+ s the verdicts .* passed slow PASS at \w+, seed 42, .* passed soak`, 0},
		{"cd notes; ../.ci/long --record ../gate.txt gate", nothingRuns, 0},
		{"echo more >notes/a.md; " + list, `^stale slow .* passed sim .* passed soak`, 1},
		{gate, `logs in \S+ PASS slow \d+ s the verdicts`, 0},
		{commit + " && " + gate, nothingRuns, 0},
		{list + " --for 1m", `^stale slow .* stale sim`, 1},
		{"touch a.go ignored/fails; " + gate, `PASS slow .* FAIL sim .* PASS soak .* passed slow .* failed sim FAIL at .* replay: TEST_SEED=42 .ci/long sim passed`, 1},
		{"rm ignored/fails; touch notes/b.md; " + gate, `logs in \S+ PASS slow \d+ s the verdicts .* failed sim`, 1},
		{".ci/long --record gate.txt sim --for 1m", nothingRuns, 1},
		{"echo fixed >a.go; " + gate, `PASS sim .* passed sim`, 0},
		{`sed -i '1s/^/\xEF\xBB\xBF/; s/$/\r/' gate.txt; truncate -s -2 gate.txt; ` + gate, nothingRuns, 0},
		{".ci/long --record gate.txt edits; rm added.go; .ci/long --record gate.txt --list edits", `stale edits PASS at \S+ seed 42, \S+$`, 1},
		{"printf 'PASS sim 12' >>gate.txt; " + list, `^passed slow .* passed sim`, 0},
		{".ci/long --record gate.txt litters; rm core; .ci/long --record gate.txt --list litters", `failed litters .* litters$`, 1},
		{"chmod +x a.go; " + list, `^stale slow .* stale sim`, 1},
		{gate + "; rm .gitignore; " + list, `stale soak \S+ at \S+ seed 42, \S+$`, 1},
		{".ci/long --record '*' sim; echo again >a.go; .ci/long --record '*' --list sim", `stale sim`, 1},
		{".ci/long --record gate.txt rewrites soak", `PASS soak .* stale rewrites .* stale soak`, 1},
		{".ci/long --record notes/a.md gate", `line 1 of \S+ is no verdict .* name a new file`, 64},
		{".ci/long --record gone/gate.txt gate", `cannot use`, 64},
		{".ci/long gate --record", `takes the name of a file`, 64},
	} {
		c.expect(step.line, step.want, step.status)
	}
}
