package simcmd

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestRunPassesAndSumsUp(t *testing.T) {
	testsize.LeaveToCI(t)
	var out, errOut bytes.Buffer
	status := Main([]string{"run", "--seeds", "2", "--first", "3"}, &out, &errOut)
	for _, want := range []string{"seeds 3 to 4", "2 seeds in", "seeds an hour", "faults:", "PASS"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output lacks %q", want)
		}
	}
	if status != 0 {
		t.Errorf("status %d, want 0: %s%s", status, out.String(), errOut.String())
	}
}

func TestRunEndsWhenItsTimeIsUp(t *testing.T) {
	var out bytes.Buffer
	status := Main(strings.Fields("run --seeds 2 --first 3 --workers 1 --for 1ns"), &out, &out)
	if status != 0 || !strings.Contains(out.String(), "\n1 seeds in") {
		t.Errorf("status %d, want 0 after one seed:\n%s", status, &out)
	}
}

func TestRunCountsTheEndings(t *testing.T) {
	var out strings.Builder
	status := Main([]string{"run", "--profile", "membership", "--seeds", "3", "--first", "1"}, &out, &out)
	if want := "reached the final list by themselves, half of them within"; status != 0 || !strings.Contains(out.String(), want) {
		t.Errorf("status %d, want 0 and %q in:\n%s", status, want, out.String())
	}
}

func TestReplayShowsATrace(t *testing.T) {
	var out, errOut bytes.Buffer
	if status := Main([]string{"replay", "--seed", "3", "--trace", "--lines", "50"}, &out, &errOut); status != 0 {
		t.Fatalf("status %d, want 0: %s", status, errOut.String())
	}
	if lines := strings.Count(out.String(), "\n"); lines < 50 {
		t.Errorf("%d lines, want the 50 of the trace and the sums", lines)
	}
}

func TestReplayDraws(t *testing.T) {
	var out, errOut bytes.Buffer
	status := Main([]string{"replay", "--seed", "3", "--trace", "--ascii"}, &out, &errOut)
	if status != 0 {
		t.Fatalf("status %d, want 0: %s", status, errOut.String())
	}
	lines := strings.Count(out.String(), "\n")
	for _, want := range []string{"T is ", "seconds  m00", "rows after these are left out", "PASS"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output lacks %q", want)
		}
	}
	if lines < firstRows || lines > firstRows+30 {
		t.Errorf("%d lines, want the %d of the diagram, and a few", lines, firstRows)
	}
}

// The diagram of a failure ends at the violation and names it.
func TestReplayDrawsAFailure(t *testing.T) {
	run := sim.Run(small(), 0)
	run.Violation = &sim.Violation{Kind: "exclusion", At: 6 * node.Second, Text: "two of them"}
	r := replay{trace: true, asDrawn: true, everything: true, width: 120}
	var out bytes.Buffer
	if err := r.showFailure(&out, run); err == nil {
		t.Error("no error, want the failure")
	}
	for _, want := range []string{"FAIL: seed 120 violated a guarantee: exclusion at 6.000000s: two of them", "\n   4.", "A "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output lacks %q", want)
		}
	}
	if strings.Contains(out.String(), "\n   3.") {
		t.Error("it shows more than 2T before the violation")
	}
}

func TestWrongUsage(t *testing.T) {
	for _, args := range [][]string{
		{"run", "--seeds", "0"},
		{"replay"},
		{"nonsense"},
		{"run", "--no-such-flag"},
		{"replay", "--seed", "1", "--width", "40"},
		{"replay", "--seed", "1", "--from", "2s", "--to", "1s"},
		{"replay", "--seed", "1", "--rows", "-1"},
	} {
		var out, errOut bytes.Buffer
		if status := Main(args, &out, &errOut); status != 64 || errOut.Len() == 0 {
			t.Errorf("%v: status %d, said %q; want 64 and a word", args, status, errOut.String())
		}
	}
}

// smallerThan must not modify the options that it simplifies.
func TestSmallerOptionsLeaveTheirOriginAlone(t *testing.T) {
	for seed := uint64(1); seed <= 50; seed++ {
		o := sim.FromSeed(seed)
		before := o.String()
		for _, smaller := range smallerThan(o) {
			if len(smaller.Faults.Kinds) > 0 {
				smaller.Faults.Kinds[0] = 0
			}
		}
		if o.String() != before {
			t.Fatalf("seed %d: options changed from %s to %s", seed, before, o.String())
		}
	}
}

// shrink keeps exactly the options that the failure depends on.
func TestShrinkKeepsWhatTheFailureNeeds(t *testing.T) {
	for seed := uint64(1); seed <= 200; seed++ {
		o := sim.FromSeed(seed)
		if len(o.Faults.Kinds) < 3 || o.Net.Loss == 0 {
			continue
		}
		needed := o.Faults.Kinds[1]
		small, tries := shrink(o, func(try sim.Options) bool {
			return slices.Contains(try.Faults.Kinds, needed) && try.Net.Loss > 0
		})
		if len(small.Faults.Kinds) != 1 || small.Faults.Kinds[0] != needed || small.Net.Loss == 0 ||
			small.Clients != 0 || small.Net.Duplicate != 0 || small.Calls.Slots > 1 || tries > maxTries {
			t.Fatalf("seed %d shrank in %d tries to %v; want only %v and the loss left", seed, tries, small, needed)
		}
	}
}

func TestScenarioIsDrawn(t *testing.T) {
	for _, c := range []struct {
		args   []string
		want   string
		status int
	}{
		{[]string{"scenario"}, "deadline ", 0},
		{[]string{"scenario", "deadline"}, "LOST call 1 lock240: partitioned", 0},
		{[]string{"scenario", "handoff", "--mutant"}, "leave out --mutant", 64},
		{[]string{"scenario", "handoff", "--mutant=Nothing"}, "unknown mutant", 64},
		{[]string{"scenario", "handoff", "--mutant", "ManyGrants"}, "write --mutant=NAME", 64},
		{[]string{"scenario", "handoff", "--restart", "m01@100"}, "RESUMES FROM ITS CHECKPOINT", 0},
		{[]string{"scenario", "handoff", "--crash", "m01@100", "--downtime", "500ms"}, "CRASHES", 0},
		{[]string{"scenario", "handoff", "--crash", "m07@100"}, "give one of the nodes m00,", 64},
		{[]string{"scenario", "handoff", "--crash", "m01@100000"}, "a step from 1 to", 64},
		{[]string{"scenario", "dead"}, "dmutexlab sim scenario lists them", 64},
	} {
		var out strings.Builder
		if status := Main(c.args, &out, &out); status != c.status || !strings.Contains(out.String(), c.want) {
			t.Errorf("%v: status %d, want %d and %q in:\n%s", c.args, status, c.status, c.want, out.String())
		}
	}
}

// The default sweep reaches every profile and the deepest tree, and prints commands that replay it.
func TestSweepDrawsAllProfiles(t *testing.T) {
	const seeds = 2000
	sweep := variant{profile: profile(newRunCommand().Flag("profile").DefValue)}
	missing := sim.Profiles()
	delete(missing, sim.AllProfiles)
	var small, deep int
	for seed := range uint64(seeds) {
		o := sweep.draw(seed)
		delete(missing, o.Profile)
		switch {
		case o.Members <= 5:
			small++
		case o.Members > 7:
			deep++
		}
		var replayed variant
		cmd := &cobra.Command{FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true}}
		replayed.addFlags(cmd)
		if err := cmd.ParseFlags(strings.Fields(o.ReplayCommand())); err != nil {
			t.Fatal(err)
		}
		if got := replayed.draw(seed); !reflect.DeepEqual(got, o) {
			t.Fatalf("%s runs\n%v\ninstead of\n%v", o.ReplayCommand(), got, o)
		}
	}
	if len(missing) > 0 {
		t.Errorf("no seed draws the profiles %q", slices.Sorted(maps.Keys(missing)))
	}
	if small < seeds*3/4 || deep < seeds/100 {
		t.Errorf("%d of %d clusters are small and %d have four levels, want at least 75 %% and 1 %%", small, seeds, deep)
	}
}
