package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/dmutex/client"
)

const demoHelp = `demo starts a cluster of agents on 127.0.0.1, with one worker on each agent. All workers
compete for one lock, and each holds it for half a second at a time.

The demo kills the holder's agent with SIGKILL and restarts it. Later it does the same to the root of
the lock's quorum tree. A checker outside the cluster verifies that the lock never has two holders,
that fencing tokens increase, and that every worker acquires the lock again after the faults.

The exit status is 0 if all checks pass, 1 if a check fails, and 130 if the demo is interrupted.`

const demoIntroduction = `Starting %d agents on 127.0.0.1. They compete for the lock %q for %v, with a lease TTL of %v.

There is no leader. The agents form a binary tree, and a lock requires a grant from each member on one
path from the root to a leaf. If a member is down, paths through both of its children replace it.

`

// demoCommand holds the flags of "dmutexlab demo".
type demoCommand struct {
	nodes   int
	json    bool
	options chaos.DemoOptions
}

// newDemoCommand returns the subcommand that runs the demo and stores its exit status.
func newDemoCommand(status *int) *cobra.Command {
	d := demoCommand{options: chaos.DemoOptions{TTL: leaseTTL()}}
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
			*status = runExperiment(cmd, func(ctx context.Context) error { return d.run(ctx, cmd.OutOrStdout()) })
			return nil
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&d.nodes, "nodes", 7, "number of agents; 3, 7 and 15 form complete trees")
	flags.DurationVar(&d.options.For, "for", 20*time.Second, "how long the workers compete for the lock")
	flags.BoolVar(&d.json, "json", false, "print only the report, as one JSON object")
	return cmd
}

// run runs the demo and returns its verdict. It leaves no process behind.
func (d *demoCommand) run(ctx context.Context, out io.Writer) (err error) {
	f, err := newFleet(fleet.Config{Members: fleet.Names(d.nodes), Lock: client.Options{Label: "demo"}}, newClusterName("demo"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if !d.json {
		fmt.Fprintf(out, demoIntroduction, d.nodes, chaos.DemoLock, d.options.For, d.options.TTL)
		d.options.Log = logTo(out)
	}
	report, err := chaos.Demo(ctx, f, d.options)
	switch {
	case err != nil:
		return err
	case d.json:
		err = printJSON(out, report)
	case report.OK:
		fmt.Fprintf(out, "\nPASS: %d leases, never two holders at once, and every fencing token was higher than the last.\n", report.Acquisitions)
	}
	return errors.Join(err, report.Err())
}
