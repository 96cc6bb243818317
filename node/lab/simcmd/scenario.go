package simcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
	"github.com/treequorum/dmutex/quorum"
)

// scenarioFlags holds the flags of the scenario command.
type scenarioFlags struct {
	replay
	mutant         string
	restart, crash string
	downtime       time.Duration
}

// transcriptWidth is the width of a transcript, in columns.
const transcriptWidth = 140

// ownMutant is the value of --mutant without a name.
const ownMutant = "own"

func newScenarioCommand() *cobra.Command {
	f := scenarioFlags{replay: replay{begin: time.Duration(sim.ScenarioStart), style: style{width: 160}}}
	cmd := &cobra.Command{
		Use:   "scenario [NAME]",
		Short: "Run a scripted scenario and draw its messages",
		Long: "A scenario is a short scripted run of the real protocol core that demonstrates one behavior.\n" +
			"Without a name, the command lists all scenarios.",
		Example: `  dmutexlab sim scenario
  dmutexlab sim scenario deadline
  dmutexlab sim scenario deaf --mutant
  dmutexlab sim scenario handoff --restart client0@800 --downtime 500ms`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch len(args) {
			case 0:
				return listScenarios(cmd.OutOrStdout())
			case 1:
				return f.play(cmd.OutOrStdout(), args[0])
			}
			return errors.New("give only one scenario; to name a mutant, write --mutant=NAME")
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.mutant, "mutant", "",
		"enable the deliberate bug that the scenario exposes, or another one with --mutant=`NAME`")
	flags.Lookup("mutant").NoOptDefVal = ownMutant
	flags.StringVar(&f.restart, "restart", "",
		"restart a node cleanly after a step of the simulator, given as `NODE@STEP`")
	flags.StringVar(&f.crash, "crash", "",
		"kill and restart a node after a step of the simulator, given as `NODE@STEP`")
	flags.DurationVar(&f.downtime, "downtime", 0, "how long the node of --restart or --crash stays down")
	flags.BoolVar(&f.noSpec, "no-spec", false, noSpecUsage)
	flags.BoolVar(&f.minor, "all", false, allUsage)
	flags.BoolVar(&f.ascii, "ascii", false, "draw with ASCII only")
	cmd.MarkFlagsMutuallyExclusive("restart", "crash")
	return cmd
}

func listScenarios(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, sc := range sim.Scenarios() {
		fmt.Fprintf(w, "%s\t%s\n", sc.Name, sc.Shows)
	}
	return w.Flush()
}

// play runs and draws the named scenario.
func (f *scenarioFlags) play(out io.Writer, name string) error {
	all := sim.Scenarios()
	i := slices.IndexFunc(all, func(sc sim.Scenario) bool { return sc.Name == name })
	if i < 0 {
		return fmt.Errorf("unknown scenario %q; dmutexlab sim scenario lists them", name)
	}
	sc := &all[i]
	o, err := f.options(sc)
	if err != nil {
		return err
	}
	run := sim.Run(o, 0)
	fmt.Fprintf(out, "%s: %s\n", sc.Name, sc.Shows)
	if script := sc.Script(); script != nil {
		f.width = transcriptWidth
		f.teach = true
		fmt.Fprintf(out, "\n%s\nScript:\n    %s\n\n", drawTree(&o), strings.Join(script, "\n    "))
	}
	f.show(out, run)
	switch {
	case run.Violation == nil:
	case f.mutant != "":
		fmt.Fprintf(out, "FAIL, as expected with the mutant %s: %v\n", f.mutant, run.Violation)
	default:
		fmt.Fprintf(out, "FAIL: %v\n", run.Violation)
		return errFailed
	}
	return nil
}

// options returns the options of a scenario as the flags modify them.
func (f *scenarioFlags) options(sc *sim.Scenario) (sim.Options, error) {
	o := sc.Options(false)
	o.NoSpec = f.noSpec
	if f.mutant == ownMutant {
		f.mutant = sc.Mutant()
		if f.mutant == "" {
			return o, fmt.Errorf("scenario %s has no mutant; leave out --mutant", sc.Name)
		}
	}
	if err := checkMutant(f.mutant); err != nil {
		return o, err
	}
	o.Mutant = f.mutant
	if f.restart == "" && f.crash == "" {
		return o, nil
	}
	f.begin = 0 // The restart may happen before the script begins.
	in, err := f.insertion(sc)
	return o.With(in), err
}

// insertion returns the restart that --restart or --crash describes.
func (f *scenarioFlags) insertion(sc *sim.Scenario) (sim.Insertion, error) {
	o := sc.Options(false).With(sim.Insertion{})
	point := cmp.Or(f.restart, f.crash)
	name, number, _ := strings.Cut(point, "@")
	step, err := strconv.ParseUint(number, 10, 64)
	if steps := sim.Run(o, 0).Stats.Events; err != nil || step == 0 || step > steps ||
		!slices.Contains(o.Names(), name) {
		return sim.Insertion{}, fmt.Errorf("%q is not NODE@STEP; give one of the nodes %s, and a step from 1 to %d",
			point, strings.Join(o.Names(), ", "), steps)
	}
	if f.downtime < 0 {
		return sim.Insertion{}, errors.New("--downtime must not be negative")
	}
	return sim.Insertion{Node: name, Step: step, Crash: f.crash != "", Downtime: node.Duration(f.downtime)}, nil
}

// drawTree draws the quorum tree of a scenario's lock, with each member below its parent.
func drawTree(o *sim.Options) string {
	tree, err := quorum.New(o.Members, 0)
	if err != nil {
		return err.Error()
	}
	text := fmt.Sprintf("The tree of the lock %s:\n", o.LockNames()[0])
	var draw func(member int, indent, branch string)
	draw = func(member int, indent, branch string) {
		if member < 0 {
			return
		}
		text += indent + branch + o.Names()[member] + "\n"
		indent += strings.NewReplacer("|--", "|  ", "`--", "   ").Replace(branch)
		left, right := tree.Children(member)
		draw(left, indent, "|-- ")
		draw(right, indent, "`-- ")
	}
	draw(tree.Root(), "    ", "")
	return text
}
