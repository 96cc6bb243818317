package cli

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/history"
)

// helpOf returns the help of a command.
func helpOf(t *testing.T, args ...string) string {
	t.Helper()
	status, stdout, stderr := run(t, args...)
	if status != exitOK || stderr != "" {
		t.Errorf("dmutex %q: status %d, %q", args, status, stderr)
	}
	return stdout
}

func TestHelpFitsAScreen(t *testing.T) {
	const maxLines, maxColumns = 50, 80
	shape := regexp.MustCompile(`^[A-Z][^.\n]+\.\n\nUsage:\n  dmutex .*\n\nExamples:\n(  .*dmutex.*\n)+\n([A-Z].*:\n(  .*\n)+\n)*For all .*"man dmutex.*\nhttps:.*\n$`)
	calls := [][]string{{}, {"-h"}, {"help", "lock"}, {"help", "-h"}, {"completion", "bash", "-h"}}
	for _, cmd := range NewCommand(Streams{}).Commands() {
		calls = append(calls, []string{cmd.Name(), "-h"})
	}
	for _, args := range calls {
		help := helpOf(t, args...)
		if !shape.MatchString(help) || strings.Count(help, "\n") > maxLines {
			t.Errorf("dmutex %q: want one sentence, the usage, examples and groups, in %d lines:\n%s", args, maxLines, help)
		}
		wantWidth(t, help, maxColumns)
	}
}

// A shell that sources the output of "dmutex completion" must not run the examples of its help.
func TestCompletionRejectsAnUnknownShell(t *testing.T) {
	for _, args := range [][]string{{"completion"}, {"completion", "ksh"}} {
		if status, stdout, stderr := run(t, args...); status != exitUsage || stdout != "" || !strings.Contains(stderr, "bash, zsh") {
			t.Errorf("dmutex %q: status %d, %q, %q", args, status, stdout, stderr)
		}
	}
}

func wantWidth(t *testing.T, text string, columns int) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if len([]rune(line)) > columns {
			t.Errorf("this line has more than %d columns:\n%s", columns, line)
		}
	}
}

func TestHelpShowsOnlyWhatMostUsersNeed(t *testing.T) {
	for _, test := range []struct{ command, shown, hidden string }{
		{"", "recover", "install"},
		{"lock", "--attempts N start CMD at most N times a period (default 3) --retry-delay", "--grace"},
		{"agent", "--ttl TIME", "--max-clock-drift"},
		{"unlock", "SIGKILL, and cannot clean up", "at most 128 bytes"},
	} {
		help := strings.Join(strings.Fields(helpOf(t, strings.Fields(test.command+" -h")...)), " ")
		if !strings.Contains(help, test.shown) || strings.Contains(help, test.hidden) {
			t.Errorf("want %q without %q in: %s", test.shown, test.hidden, help)
		}
	}
}

func TestManualStatesTheLimits(t *testing.T) {
	for command, phrase := range map[string]string{
		"status": fmt.Sprintf("the first %d locks", statusLocks),
		"events": fmt.Sprintf("keeps %d,%03d lines", history.MaxEntries/1000, history.MaxEntries%1000),
	} {
		text, err := os.ReadFile("manual/text/" + command + ".txt")
		if err != nil || !strings.Contains(strings.Join(strings.Fields(string(text)), " "), phrase) {
			t.Errorf("the manual of %s does not say %q (%v)", command, phrase, err)
		}
	}
}

// The unit closes the stored ports for a program whose help lacks a word.
func TestUnitRecognizesThatTheAgentAdoptsPorts(t *testing.T) {
	unit, err := os.ReadFile("../../dmutex/packaging/dmutex-agent.service")
	if err != nil {
		t.Fatal(err)
	}
	word := regexp.MustCompile(`dmutex agent --help \| grep -q (\w+)`).FindSubmatch(unit)[1]
	if _, help, _ := run(t, "agent", "--help"); !strings.Contains(help, string(word)) {
		t.Errorf("the help lacks %s", word)
	}
}
