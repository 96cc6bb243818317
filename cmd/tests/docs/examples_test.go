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
		case b.file == "PROGRAMS.md" && b.info == "sh programs":
		case b.file == "FLEET.md" && (b.info == "sh ask" || b.info == "sh probe"):
		case b.file == "LEADER.md" && (b.info == "sh leader" || b.info == "sh follower" || b.info == "haproxy"):
		case b.file == "METRICS.md" && slices.Contains([]string{"sh monitoring", "yaml prometheus.yml", "yaml locks.yml"}, b.info):
		case b.file == "KUBERNETES-OPERATING.md" && b.info == "yaml values.yaml":
		case b.file == "START.md" && b.info == "yaml playbook.yml":
		case b.file == "COMPOSE.md" && strings.HasPrefix(b.info, "sh compose "):
			call := "guide " + strings.TrimPrefix(b.info, "sh compose ")
			if !strings.Contains(read(t, ".ci/compose"), call) {
				t.Errorf("%v: .ci/compose does not call %q", b, call)
			}
		case strings.Contains(b.info, excerptOf):
		case strings.HasPrefix(b.file, "KUBERNETES") && regexp.MustCompile(`^sh kubernetes( (template|secret|recover|uninstall))?$`).MatchString(b.info):
		case b.file == "BACKUP.md" && slices.Contains([]string{"sh kubernetes backup", "sh kubernetes restore"}, b.info):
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

func TestLinkedExamplesExist(t *testing.T) {
	links := regexp.MustCompile("\\[`(Example\\w*)`\\]\\(\\.\\./\\.\\./(.*?)\\)").FindAllStringSubmatch(read(t, "docs/programs/EMBED.md"), -1)
	if len(links) < 5 {
		t.Errorf("EMBED.md links to only %d examples", len(links))
	}
	for _, link := range links {
		if name, file := link[1], link[2]; !strings.Contains(read(t, file), "\nfunc "+name+"() {") {
			t.Errorf("EMBED.md links to %s, which is not in %s", name, file)
		}
	}
}
