package docs

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// installDirs lists the directories in which the README and the Debian package install dmutex.
var installDirs = []string{"/usr/local/bin", "/usr/bin"}

// examples returns every match of the pattern in the documents and help texts, by file name.
func examples(t *testing.T, pattern string) map[string][][]string {
	t.Helper()
	all := make(map[string][][]string)
	for file, text := range texts(t, ".md", ".go") {
		found := regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
		if found != nil && !strings.HasSuffix(file, "_test.go") {
			all[file] = found
		}
	}
	if len(all) == 0 {
		t.Fatalf("no document matches %q", pattern)
	}
	return all
}

func TestCronExamplesFindTheProgramWhereverItIsInstalled(t *testing.T) {
	testsize.LeaveToCI(t)
	for file, found := range examples(t, `(?m)(?:^ *PATH=(.*)\n)?^ *(?:[0-9*/]+ ){5} *root +(\S*dmutex) `) {
		for _, example := range found {
			searched, program := strings.Split(example[1], ":"), example[2]
			if example[1] == "" {
				searched = []string{"/usr/bin", "/bin"} // This is the default PATH of cron.
			}
			if path.IsAbs(program) {
				searched = []string{path.Dir(program)}
			}
			for _, dir := range installDirs {
				if !slices.Contains(searched, dir) {
					t.Errorf("%s: cron does not find dmutex in %s:\n%s", file, dir, example[0])
				}
			}
		}
	}
}

func TestServiceExamplesFindTheProgramAndStopBeforeTheAgent(t *testing.T) {
	for file, found := range examples(t, "(?s)# /etc/systemd/system/\\w+\\.service[^.][^`]*") {
		for _, example := range found {
			keys := unitKeys(t, example[0])
			// systemd looks up a bare program name in all of installDirs.
			if start := keys["[Service]ExecStart"]; !strings.HasPrefix(strings.TrimPrefix(start, "-"), "dmutex ") {
				t.Errorf("%s: ExecStart is %q, want the program dmutex without a directory", file, start)
			}
			if after := keys["[Unit]After"]; after != "dmutex-agent.service" {
				t.Errorf("%s: After is %q, want dmutex-agent.service", file, after)
			}
			for key, value := range keys {
				// Other dependencies start an agent that was stopped, or restart the service with it.
				if key != "[Unit]After" && strings.Contains(value, "dmutex-agent") {
					t.Errorf("%s: %s names the agent, want only After", file, key)
				}
			}
		}
	}
}

// Under the default limit of 8 MiB, dmutex cannot lock all of its code in memory.
func TestUnitsLetTheProgramLockItsCode(t *testing.T) {
	units := texts(t, ".service")
	for _, b := range blocks(t) {
		if strings.Contains(b.Text, "ExecStart=dmutex lock") {
			units[b.String()] = b.Text
		}
	}
	if len(units) < 2 {
		t.Fatalf("found %d units, want at least those of the agent and of a leader", len(units))
	}
	for name, text := range units {
		if limit := unitKeys(t, text)["[Service]LimitMEMLOCK"]; limit != "32M" {
			t.Errorf("%s: LimitMEMLOCK is %q, want 32M", name, limit)
		}
	}
}

// unitKeys parses a systemd unit. The keys of the result have the form "[Section]Key".
func unitKeys(t testing.TB, text string) map[string]string {
	t.Helper()
	keys := make(map[string]string)
	section := ""
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, "=")
		switch {
		case line == "", strings.HasPrefix(line, "#"):
		case strings.HasPrefix(line, "[") && strings.HasSuffix(line, "]"):
			section = line
		case !ok || section == "":
			t.Errorf("%q is not a valid line in a unit", line)
		default:
			switch earlier, twice := keys[section+key]; {
			case twice && key == "ExecReload": // systemd runs each of those.
				value = earlier + "\n" + value
			case twice:
				t.Errorf("%s %s is set twice", section, key)
			}
			keys[section+key] = value
		}
	}
	return keys
}
