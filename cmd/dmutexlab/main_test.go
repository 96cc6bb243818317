package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// labVariable makes the test binary run main instead of the tests. The agents inherit it.
const labVariable = "TEST_LAB"

func TestMain(m *testing.M) {
	if os.Getenv(labVariable) != "" {
		main()
	}
	stall.CatchIgnored()
	os.Exit(m.Run())
}

// runInProcess runs a command line that starts no agents.
func runInProcess(args ...string) (status int, stdout, stderr string) {
	var out, errOut strings.Builder
	status = run(args, &out, &errOut)
	return status, out.String(), errOut.String()
}

func TestUsageErrors(t *testing.T) {
	for args, want := range map[string]string{
		"demo --for 1s":                          "choose 12s to 10m0s",
		"demo --for 1h":                          "choose 12s to 10m0s",
		"demo --nodes 2":                         "2 nodes",
		"demo --nodes 32":                        "32 nodes",
		"demo --nodes x":                         "--nodes",
		"demo now":                               `"now"`,
		"cluster now":                            `"now"`,
		"chaos now":                              `"now"`,
		"chaos --nodes 2":                        "2 nodes",
		"chaos --nodes 16":                       "16 nodes",
		"chaos --faults kill,kil":                `unknown kind of fault "kil"`,
		"chaos --for 3s":                         "too short",
		"chaos --for 25h":                        "too long",
		"chaos --plain --faults flip":            "flip needs TLS",
		"chaos --rtt 1s":                         "a round trip of 1s",
		"chaos --netns --rtt 1ms":                "--netns",
		"chaos --netns --faults kill,slow":       "--netns",
		"chaos --workers 0":                      "0 workers",
		"chaos --workers -1":                     "-1 workers",
		"chaos --workers 65":                     "65 workers",
		"chaos --locks 0":                        "0 locks",
		"chaos --locks=-1":                       "-1 locks",
		"geo mars eu-west-1":                     "choose from ap-northeast-1",
		"geo eu-west-1 oslo":                     "own round trips to --matrix",
		"geo eu-west-1":                          "2 to 31 sites",
		"geo eu-west-1 --matrix x":               "remove one",
		"geo --matrix no-such-file":              "no-such-file",
		"geo --matrix main.go":                   "main.go: site",
		"geo --loss 1":                           "0.01 for 1 %",
		"geo --jitter 30":                        "0.3 for 30 %",
		"geo --ttl 0s":                           "200ms to 5m0s",
		"geo --samples 0":                        "0 samples",
		"geo --nearest-down us-east-1 us-east-2": "add a site",
	} {
		status, stdout, stderr := runInProcess(strings.Fields(args)...)
		if status != exitUsage || stdout != "" || !strings.Contains(stderr, want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: status %d, output %q, error %q; want %d and one line with %q", args, status, stdout, stderr, exitUsage, want)
		}
	}
}

func TestHelpFitsAScreen(t *testing.T) {
	const maxLines = 50
	subcommand := regexp.MustCompile(`(?m)^  ([a-z]+)  +[A-Z]`)
	var checked int
	for queue := [][]string{nil}; len(queue) > 0; queue = queue[1:] {
		args := queue[0]
		status, help, _ := runInProcess(append(slices.Clone(args), "-h")...)
		if lines := strings.Count(help, "\n"); status != 0 || lines > maxLines {
			t.Errorf("dmutexlab %v -h: status %d and %d lines, want 0 and at most %d", args, status, lines, maxLines)
		}
		_, commands, _ := strings.Cut(help, "Available Commands:")
		for _, match := range subcommand.FindAllStringSubmatch(commands, -1) {
			if match[1] != "help" {
				queue = append(queue, append(slices.Clone(args), match[1]))
			}
		}
		checked++
	}
	if checked < 8 {
		t.Errorf("found only %d commands in the help", checked)
	}
}
