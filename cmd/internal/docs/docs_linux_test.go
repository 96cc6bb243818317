package docs

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// scriptTime is for a whole document; START.md says that it takes five minutes to read.
const scriptTime = 4 * time.Minute

// block is a fenced block of a document.
type block struct {
	file string
	line int
	info string
	text string
}

func (b block) String() string { return fmt.Sprintf("%s:%d", b.file, b.line) }

// blocks returns the fenced blocks of all documents.
func blocks(t testing.TB) []block {
	t.Helper()
	files, err := filepath.Glob(root + "/docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var all []block
	for _, file := range append(files, root+"/README.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, blocksOf(filepath.Base(file), string(text))...)
	}
	return all
}

func blocksOf(file, text string) []block {
	const fence = "```"
	var all []block
	var open *block
	number := 0
	for line := range strings.Lines(text) {
		number++
		switch {
		case open == nil && strings.HasPrefix(line, fence):
			open = &block{file: file, line: number, info: strings.TrimSpace(line[len(fence):])}
		case open != nil && strings.HasPrefix(line, fence):
			all, open = append(all, *open), nil
		case open != nil:
			open.text += line
		}
	}
	return all
}

// What needs the program shares one, because building it takes long.
func TestProgram(t *testing.T) {
	bin := t.TempDir()
	if _, err := fleet.Build(t.Context(), bin); err != nil {
		t.Fatal(err)
	}
	run(t, root, "go", "build", "-o", bin, "./cmd/dmutex-failover")
	t.Run("commands of documents work", func(t *testing.T) { testCommands(t, bin) })
	t.Run("the program in Go works", testProgramInGo)
	t.Run("clients over HTTP work", func(t *testing.T) { testClients(t, bin) })
	t.Run("mistakes are told", func(t *testing.T) { testMistakes(t, bin) })
	t.Run("unit of systemd", func(t *testing.T) { testUnit(t, bin) })
	t.Run("file for Kubernetes", func(t *testing.T) { testKubernetes(t, bin) })
}

// run runs a command that must succeed, and returns what it wrote.
func run(t testing.TB, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

func TestEveryBlockOfShellIsRunOrSaysWhyUnavailable(t *testing.T) {
	ran := 0
	for _, b := range blocks(t) {
		reason, skipped := strings.CutPrefix(b.info, "sh skip: ")
		switch {
		case b.script() != "", b.file == "HTTP.md" && clientNeeds()[b.info] != nil:
			ran++
		case b.info == "text", b.info == "go", b.info == "toml", skipped && len(reason) > 5:
		default:
			t.Errorf("%v: the info string is %q; write sh run, sh run on MACHINE, sh skip: and why, go, toml or text", b, b.info)
		}
	}
	if ran < 10 {
		t.Errorf("only %d blocks are run", ran)
	}
}

func TestProgramsOfDocumentsAreVetted(t *testing.T) {
	for i, b := range blocks(t) {
		if b.info != "go" {
			continue
		}
		file := filepath.Join(t.TempDir(), fmt.Sprintf("main%d.go", i))
		if err := os.WriteFile(file, []byte(b.text), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("go", "vet", file)
		cmd.Dir = root
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %v\n%s", b, err, out)
		}
	}
}

// Who starts the first of README's three programs reads what it waits for; with the second, they
// take turns.
func testProgramInGo(t *testing.T) {
	needMachines(t)
	programs := slices.DeleteFunc(blocks(t), func(b block) bool { return b.file != "README.md" || b.info != "go" })
	if len(programs) != 1 {
		t.Fatalf("README.md has %d programs in Go, want one", len(programs))
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(programs[0].text), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, root, "go", "build", "-o", filepath.Join(dir, "app"), filepath.Join(dir, "main.go"))
	checkScript(t, dir, `
app a > a 2>&1 &
until grep "no answer from b, c" a; do sleep 0.1; done
# prints: no answer from b, c
app b > b 2>&1 &
until grep "a holds the lock" a && grep "b holds the lock" b; do sleep 0.1; done
`)
}

// Documents name examples that there are.
func TestNamedExamplesExist(t *testing.T) {
	var list string
	for _, pattern := range []string{"/dmutex/example*_test.go", "/dmutex/dmutextest/example*_test.go"} {
		files, err := filepath.Glob(root + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			list += string(text)
		}
	}
	text, err := os.ReadFile(root + "/docs/EMBED.md")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile("`(Example[A-Za-z_]*)`").FindAllStringSubmatch(string(text), -1)
	if len(names) < 5 {
		t.Errorf("EMBED.md names only %d examples", len(names))
	}
	for _, name := range names {
		if !strings.Contains(list, "\nfunc "+name[1]+"() {") {
			t.Errorf("EMBED.md names %s, which is not there", name[1])
		}
	}
}

// Documents run in this order of their blocks, each on machines of its own. Guides go on from the
// three machines of START.md.
func testCommands(t *testing.T, bin string) {
	t.Helper()
	needMachines(t)
	scripts, start := make(map[string]string), ""
	for _, b := range blocks(t) {
		if script := b.script(); script != "" {
			scripts[b.file] += script
			if b.file == "START.md" && b.info == "sh run" {
				start += script
			}
		}
	}
	scripts["OPERATING.md"], scripts["OPERATING.md with dead hosts"] = operating(t)
	for file, script := range scripts {
		if !slices.Contains([]string{"README.md", "START.md", "FAILOVER.md"}, file) {
			script = start + script
		}
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) { checkScript(t, bin, script) })
		})
	}
}

// operating returns the commands of OPERATING.md, with what the guide takes for granted between
// them: hosts die, and a lock is held.
func operating(t testing.TB) (alive, dead string) {
	t.Helper()
	var steps []string
	for _, b := range blocksOf("", read(t, "docs/OPERATING.md")) {
		if b.script() != "" {
			steps = append(steps, b.script())
		}
	}
	sameName, newName, last := steps[0], steps[1], len(steps)-1
	dies := func(host string) string {
		return "ssh " + host + " 'systemctl kill -s KILL dmutex-agent; rm -r /var/lib/dmutex /etc/dmutex/*'\n" +
			"until ssh h1 dmutex members | grep '^" + host + ".* down'; do sleep 0.1; done\n"
	}
	const hold = `until ssh h1 dmutex members | grep 'All 3 members are up'; do sleep 0.1; done
ssh h1 "cd $PWD; dmutex lock long -- sh -c 'touch held; while [ -e held ]; do sleep 0.1; done'" & holder=$!
until [ -e held ]; do sleep 0.1; done
`
	const release = "until ssh h1 dmutex members | grep 'All 3 members are up'; do sleep 0.1; done\nrm held\nwait $holder\n"
	const advised = "until ssh h1 dmutex members | grep 'too few of the members'; do sleep 0.1; done\n"
	return hold + strings.Join(steps[:last], "") + release,
		hold + dies("h3") + sameName + dies("h3") + newName + release + dies("h2") + dies("h4") + advised + steps[last]
}

func needMachines(t testing.TB) {
	t.Helper()
	if out, err := machines(t, "", "true").CombinedOutput(); err != nil {
		t.Skipf("no machines of our own here; Linux, root, ip and unshare make them: %v: %s", err, out)
	}
}

// script is what a block runs, empty for one that is not run.
func (b block) script() string {
	machine, there := strings.CutPrefix(b.info, "sh run on ")
	switch {
	case b.info == "sh run":
		return b.text
	case !there:
		return ""
	case machine != "all":
		return fmt.Sprintf("ssh %s bash -eu <<'END OF BLOCK'\n%sEND OF BLOCK\n", machine, b.text)
	}
	return fmt.Sprintf("for machine in h1 h2 h3; do ssh $machine bash -eu <<'END OF BLOCK' & all+=\" $!\"\n%sEND OF BLOCK\ndone\n"+
		"for one in $all; do wait $one; done\n", b.text)
}

func checkScript(t testing.TB, bin, script string) {
	t.Helper()
	out, err := machines(t, bin, script).CombinedOutput()
	if err != nil {
		t.Errorf("%v; it wrote\n%s", err, out)
	}
	for line := range strings.Lines(script) {
		line = strings.TrimSpace(line)
		want, once := strings.CutPrefix(line, "# prints once: ")
		if once && strings.Count(string(out), want) != 1 {
			t.Errorf("it does not print %q once, but\n%s", want, out)
		}
		if want, some := strings.CutPrefix(line, "# prints: "); some && !strings.Contains(string(out), want) {
			t.Errorf("it does not print %q, but\n%s", want, out)
		}
	}
}

// machines returns a command that runs a script on a workstation with six machines,
// which end with it.
func machines(t testing.TB, bin, script string) *exec.Cmd {
	t.Helper()
	data, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), scriptTime)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "unshare", "--fork", "--pid", "--mount-proc", "--mount", "--net", "--kill-child",
		"bash", filepath.Join(data, "machines.sh"), file)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "PATH="+filepath.Join(data, "bin")+":"+bin+":"+os.Getenv("PATH"), "TMPDIR="+t.TempDir())
	cmd.WaitDelay = 5 * time.Second
	return cmd
}
