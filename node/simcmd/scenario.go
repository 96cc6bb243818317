package simcmd

import (
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node/internal/sim"
)

func newScenarioCommand() *cobra.Command {
	var mutated bool
	r := replay{begin: time.Duration(sim.ScenarioStart), style: style{width: 160}}
	cmd := &cobra.Command{
		Use:   "scenario [NAME]",
		Short: "Run a scripted scenario and draw its messages",
		Long: "A scenario is a short scripted run of the real protocol core that demonstrates one behavior.\n" +
			"Without a name, the command lists all scenarios.",
		Example: "  dmutexlab sim scenario\n  dmutexlab sim scenario deadline\n  dmutexlab sim scenario deaf --mutant",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return listScenarios(cmd.OutOrStdout())
			}
			return r.scenario(cmd.OutOrStdout(), args[0], mutated)
		},
	}
	cmd.Flags().BoolVar(&mutated, "mutant", false, "enable the deliberate bug that the scenario exposes")
	cmd.Flags().BoolVar(&r.minor, "all", false, allUsage)
	cmd.Flags().BoolVar(&r.ascii, "ascii", false, "draw with ASCII only")
	return cmd
}

func listScenarios(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, sc := range sim.Scenarios() {
		fmt.Fprintf(w, "%s\t%s\n", sc.Name, sc.Shows)
	}
	return w.Flush()
}

func (r *replay) scenario(out io.Writer, name string, mutated bool) error {
	for _, sc := range sim.Scenarios() {
		if sc.Name != name {
			continue
		}
		if mutated && sc.Mutant() == "" {
			return fmt.Errorf("scenario %s has no mutant; leave out --mutant", name)
		}
		run := sim.Run(sc.Options(mutated), 0)
		fmt.Fprintf(out, "%s: %s\n", sc.Name, sc.Shows)
		r.show(out, run)
		if run.Violation != nil {
			fmt.Fprintf(out, "FAIL, as expected with the mutant %s: %v\n", sc.Mutant(), run.Violation)
		}
		return nil
	}
	return fmt.Errorf("unknown scenario %q; dmutexlab sim scenario lists them", name)
}
