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
	var broken bool
	r := replay{begin: time.Duration(sim.ScenarioStart), style: style{width: 160}}
	cmd := &cobra.Command{
		Use:   "scenario [NAME]",
		Short: "Play a scenario of three members and two clients, and draw it",
		Long: "A scenario is a short run that shows one thing. Without a name the command lists them all.\n" +
			"Each takes the real protocol core through it.",
		Example: "  dmutexlab sim scenario\n  dmutexlab sim scenario deadline\n  dmutexlab sim scenario deaf --mutant",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return listScenarios(cmd.OutOrStdout())
			}
			return r.scenario(cmd.OutOrStdout(), args[0], broken)
		},
	}
	cmd.Flags().BoolVar(&broken, "mutant", false, "take out the rule without which the scenario ends badly")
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

func (r *replay) scenario(out io.Writer, name string, broken bool) error {
	for _, sc := range sim.Scenarios() {
		if sc.Name != name {
			continue
		}
		if broken && sc.Fault() == "" {
			return fmt.Errorf("scenario %s works without a fault: leave out --mutant", name)
		}
		run := sim.Run(sc.Options(broken), 0)
		fmt.Fprintf(out, "%s: %s\n", sc.Name, sc.Shows)
		r.show(out, run)
		if run.Violation != nil {
			fmt.Fprintf(out, "FAIL, as it must without its rule (%s): %v\n", sc.Fault(), run.Violation)
		}
		return nil
	}
	return fmt.Errorf("no scenario %q: dmutexlab sim scenario lists them", name)
}
