package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// runExperiment calls experiment with a context that SIGINT, SIGTERM and SIGHUP cancel. It prints
// the experiment's error, if any, and returns the exit status.
func runExperiment(cmd *cobra.Command, experiment func(context.Context) error) int {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // An experiment under nohup must outlive its terminal.
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), signals...)
	defer stop()
	err := experiment(ctx)
	if err == nil {
		return 0
	}
	fmt.Fprintln(cmd.ErrOrStderr(), "dmutexlab:", err)
	if ctx.Err() != nil || errors.Is(err, chaos.ErrInterrupted) {
		return exitInterrupted
	}
	return exitFailure
}

// surviveClosedPipes makes a write to a closed pipe fail, instead of ending the process before its
// cleanup.
func surviveClosedPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// newClusterName returns a unique name, so that the agents of two experiments never mix.
func newClusterName(prefix string) string { return fmt.Sprintf("%s-%016x", prefix, rand.Uint64()) }

// newFleet returns a fleet whose agents are processes of this executable; see runAgent.
func newFleet(cfg fleet.Config, cluster string) (*fleet.Fleet, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the program that runs the agents: %w", err)
	}
	cfg.Program = []string{self}
	cfg.Env = []string{fleet.ProgramVariable + "=1", "DMUTEX_CLUSTER=" + cluster}
	return fleet.New(cfg)
}

// logTo returns a function that prints each event of a run on one line. Events that precede the
// planned start of the run are shown at time zero.
func logTo(out io.Writer) func(time.Duration, string) {
	return func(at time.Duration, text string) { fmt.Fprintf(out, "%7.2f s  %s\n", max(0, at).Seconds(), text) }
}

func printJSON(out io.Writer, v any) error {
	if err := json.NewEncoder(out).Encode(v); err != nil {
		return fmt.Errorf("write to standard output: %w", err)
	}
	return nil
}
