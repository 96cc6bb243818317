package docs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestEveryShellBlockIsRunOrGivesAReason(t *testing.T) {
	ran := 0
	for _, b := range blocks(t) {
		reason, skipped := strings.CutPrefix(b.info, "sh skip: ")
		switch {
		case b.script() != "", b.file == "HTTP.md" && clientNeeds()[b.info] != nil:
			ran++
		case b.file == "LEADER.md" && (b.info == "sh leader" || b.info == "sh follower" || b.info == "haproxy"):
		case b.file == "METRICS.md" && slices.Contains([]string{"sh monitoring", "yaml prometheus.yml", "yaml locks.yml"}, b.info):
		case b.file == "KUBERNETES-OPERATING.md" && b.info == "yaml values.yaml":
		case strings.Contains(b.info, excerptOf):
		case strings.HasPrefix(b.file, "KUBERNETES") && slices.Contains([]string{"sh kubernetes", "sh kubernetes template", "sh kubernetes recover"}, b.info):
		case b.info == "text", b.info == "go", b.info == "toml", skipped && len(reason) > 5:
		default:
			t.Errorf("%v: the info string is %q; want sh run, sh run on MACHINE, sh skip: REASON, go, toml or text", b, b.info)
		}
	}
	if ran < 10 {
		t.Errorf("only %d blocks are run", ran)
	}
}

// excerptOf precedes the path of a file in the info string of a block that quotes that file.
const excerptOf = " excerpt of "

func TestExcerptsAreQuotedExactly(t *testing.T) {
	unindent := func(text string) string { return regexp.MustCompile(`(?m)^\s+`).ReplaceAllString(text, "") }
	for _, b := range blocks(t) {
		_, source, found := strings.Cut(b.info, excerptOf)
		if found && !strings.Contains(unindent(read(t, source)), unindent(b.text)) {
			t.Errorf("%v: %s does not contain this excerpt", b, source)
		}
	}
}

func TestGoProgramsPassVet(t *testing.T) {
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
			t.Errorf("EMBED.md names %s, which does not exist", name[1])
		}
	}
}
