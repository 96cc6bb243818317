package main

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/demo"
)

const demoHelp = `demo starts a cluster of agents on 127.0.0.1, which take turns holding one lock.
It kills the holder with SIGKILL and restarts it. Later it does the same to the
root of the lock's quorum tree.

A terminal shows which node holds the lock, waits or is dead, and which members
have granted the lock. Without a terminal, demo prints one line for each event.

The leases are short, so one path of the tree grants them while all members are
up. A long lease, or "dmutex lock", collects the grants of all members. At the
end, demo counts the messages of a short lock without a fencing token.

A checker outside the cluster verifies that the lock never has two holders, that
fencing tokens increase, and that every node acquires the lock after the faults.
The exit status is 0 if all checks pass, 1 if one fails, and 130 after Ctrl-C.`

// demoCommand holds the flags of "dmutexlab demo".
type demoCommand struct {
	nodes   int
	json    bool
	options chaos.DemoOptions
}

// newDemoCommand returns the subcommand that runs the demo and stores its exit status.
func newDemoCommand(status *int) *cobra.Command {
	d := demoCommand{options: chaos.DemoOptions{TTL: demo.TTL}}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Watch real agents share a lock while some of them are killed",
		Long:  demoHelp,
		Example: `  dmutexlab demo
  dmutexlab demo --nodes 15 --for 30s
  dmutexlab demo --json | jq .overlaps`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := d.options.Validate(d.nodes); err != nil {
				return err
			}
			*status = runExperiment(cmd, func(ctx context.Context) error {
				return d.run(ctx, cmd.InOrStdin(), cmd.OutOrStdout())
			})
			return nil
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&d.nodes, "nodes", 7, "number of agents; 3, 7 and 15 fill a tree")
	flags.DurationVar(&d.options.For, "for", 20*time.Second, "how long the agents compete for the lock")
	flags.BoolVar(&d.json, "json", false, "print only the report, as one JSON object")
	return cmd
}

// run runs the demo and returns its verdict. It leaves no process behind.
func (d *demoCommand) run(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	surviveClosedPipes()
	f, err := newFleet(demo.FleetConfig(d.nodes), newClusterName("demo"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var result *demo.Result
	switch {
	case d.json:
		if result, err = demo.Run(ctx, f, d.options, nil); err == nil {
			err = printJSON(out, result)
		}
	case demo.CanShow(in, out):
		result, err = demo.Show(ctx, f, d.options, in, out)
	default:
		result, err = demo.Print(ctx, f, d.options, out)
	}
	if err != nil {
		return err
	}
	return result.Err()
}
