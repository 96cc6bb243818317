package main

import (
	"cmp"
	"context"
	"math/rand/v2"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/demo"
)

// Defaults of the demo.
const (
	demoNodes = 7
	demoFor   = 20 * time.Second
)

func newDemoCommand(status *int) *cobra.Command {
	var cfg demo.Config
	var history string
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Watch a cluster of real processes hand a lock to each other",
		Long: `demo starts a cluster of processes on 127.0.0.1 that all want one lock, again and
again. After a third of the time it kills the process that is the root of that
lock's tree (SIGKILL), after two thirds it starts it again. One process that is no
part of the cluster watches that no two of them are inside the lock at once.

The time counts from the first lock, a little more than a second after the start.
--history FILE writes each lock and unlock that the outside process saw to FILE, one JSON
object a line; the processes then ask for a fencing token in each hold, which costs
messages. node and client: who; op: lock or unlock; hold: counts the holds of that
client; token: of a lock, if it was acquired within a second; call_ns and return_ns: when it
began and was over, on one clock (CLOCK_BOOTTIME). An unlock without return_ns is that
of a hold that ended by itself, at any time since call_ns.

The exit status is 0 when there was no overlap and every live process had the
lock, 1 when not, 130 when interrupted. Latencies are in milliseconds.`,
		Example: `  dmutexlab demo
  dmutexlab demo --nodes 15 --for 30s
  dmutexlab demo --json | jq .overlaps`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("seed") {
				cfg.Seed = uint64(rand.Uint32()) // short enough to type again
			}
			cfg.Stdout = cmd.OutOrStdout()
			if err := cfg.Validate(); err != nil {
				return err
			}
			*status = runExperiment(cmd, func(ctx context.Context) error { return runDemo(ctx, cfg, history) })
			return nil
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&cfg.Nodes, "nodes", demoNodes, "number of processes; 3, 7 and 15 give full trees")
	flags.DurationVar(&cfg.For, "for", demoFor, "how long they fight for the lock")
	flags.BoolVar(&cfg.JSON, "json", false, "print the result as one JSON object, and nothing else")
	flags.Uint64Var(&cfg.Seed, "seed", 0, "seed of the pauses between two locks (default random)")
	flags.StringVar(&history, "history", "", "write each lock and unlock to this file, as JSON")
	flags.BoolVar(&cfg.Break, "break", false, "let the processes in without the lock: the verdict has to be FAIL")
	_ = flags.MarkHidden("break") // it was defined one line above
	return cmd
}

// runDemo ends the demo, and all its processes, at SIGINT and SIGTERM.
func runDemo(ctx context.Context, cfg demo.Config, history string) (err error) {
	if history != "" {
		file, failed := os.Create(history)
		if failed != nil {
			return failed
		}
		defer func() { err = cmp.Or(err, file.Close()) }()
		cfg.History = file
	}
	result, err := demo.Run(ctx, cfg)
	if err != nil {
		return err
	}
	return result.Err()
}
