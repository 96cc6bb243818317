//go:build slow

package conformance

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// rulesForSafety is the number of the last rule that the small client of CLIENTS.md follows.
const rulesForSafety = 6

var ownDriver = flag.String("driver", "", "the command line of the driver that TestDriver runs in the root of the repository")

func TestEachRuleHasACase(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/programs/CLIENTS.md")
	if err != nil {
		t.Fatal(err)
	}
	var listed, tested []string
	for _, match := range regexp.MustCompile(`(?m)^(\d+)\. `).FindAllStringSubmatch(string(page), -1) {
		listed = append(listed, match[1])
	}
	for _, c := range cases {
		tested = append(tested, strconv.Itoa(c.rule))
	}
	if tested = slices.Compact(tested); !slices.Equal(listed, tested) {
		t.Errorf("CLIENTS.md has the rules %v, but the cases cover %v", listed, tested)
	}
}

func TestPageHasTheTableOfBehaviors(t *testing.T) {
	table := "| behavior | `dmutex lock` | Go with `Connect` | Python | Node.js |\n|---|---|---|---|---|\n"
	for _, b := range behaviors() {
		table += "| " + b.text + " | " + strings.Join(b.cells[:], " | ") + " |\n"
	}
	page, err := os.ReadFile(root + "/docs/programs/CLIENTS.md")
	if !strings.Contains(string(page), "\n\n"+table+"\n") {
		t.Errorf("CLIENTS.md must have this table (%v):\n%s", err, table)
	}
}

func TestGo(t *testing.T) {
	t.Parallel()
	runCases(t, cases, os.Args[0])
	runBehaviors(t, inGo, os.Args[0])
}

// Package cmd/tests/platform has the faults of the command.
func TestCommand(t *testing.T) {
	t.Parallel()
	runBehaviors(t, theCommand, os.Args[0], commandArgument)
}

func TestPython(t *testing.T) {
	t.Parallel()
	if err := exec.Command("python3", "-c", "import sys; assert sys.version_info >= (3, 9)").Run(); err != nil {
		t.Skipf("the Python package is not tested, because it needs python3 of version 3.9 or later: %v", err)
	}
	runCases(t, cases, "python3", "dmutex/contrib/python/tests/driver.py")
	runBehaviors(t, inPython, "python3", "dmutex/contrib/python/tests/driver.py")
}

func TestNode(t *testing.T) {
	t.Parallel()
	needsNode(t)
	runCases(t, cases, "node", "dmutex/contrib/node/tests/driver.ts")
	runBehaviors(t, inNode, "node", "dmutex/contrib/node/tests/driver.ts")
}

func TestSmallClient(t *testing.T) {
	t.Parallel()
	needsNode(t)
	forSafety := slices.DeleteFunc(slices.Clone(cases), func(c faultCase) bool { return c.rule > rulesForSafety })
	runCases(t, forSafety, "node", "cmd/tests/conformance/testdata/small-driver.ts")
}

// A skipped test would fail the steps of .ci/long, so without the flag this one has no cases.
func TestDriver(t *testing.T) {
	if *ownDriver != "" {
		runCases(t, cases, "sh", "-c", "exec "+*ownDriver+` "$1"`, "sh")
	}
}

func needsNode(t *testing.T) {
	t.Helper()
	if err := exec.Command("node", "-e", "assert(parseInt(process.versions.node) >= 26)").Run(); err != nil {
		t.Skipf("this client is not tested, because it needs Node.js 26 or later: %v", err)
	}
}

func runCases(t *testing.T, cases []faultCase, driver ...string) {
	t.Helper()
	trials := map[string]func(testing.TB){}
	for _, c := range cases {
		trials[strconv.Itoa(c.rule)+" "+c.name] = func(t testing.TB) {
			agents := fleet.StartForTest(t, fleet.Config{Members: fleet.Names(1)})
			c.run(newTrial(t, agents, driver, c.agents, surroundings{}))
		}
	}
	runAll(t, trials)
}

func runBehaviors(t *testing.T, column int, driver ...string) {
	t.Helper()
	trials := map[string]func(testing.TB){}
	for _, b := range behaviors() {
		for name, run := range b.cases {
			if !strings.HasPrefix(b.cells[column], notApplicable) {
				trials["behavior "+name] = func(t testing.TB) { run(newSetup(t, driver)) }
			}
		}
	}
	runAll(t, trials)
}

// runAll runs more trials at a time than t.Parallel would, because they mostly wait.
func runAll(t *testing.T, trials map[string]func(testing.TB)) {
	t.Helper()
	var all sync.WaitGroup
	running := make(chan struct{}, 8)
	for _, name := range slices.Sorted(maps.Keys(trials)) {
		running <- struct{}{}
		all.Go(func() {
			defer func() { <-running }()
			t.Run(name, func(t *testing.T) { stall.Try(t, trials[name]) })
		})
	}
	all.Wait()
}
