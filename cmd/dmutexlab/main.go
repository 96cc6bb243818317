// Command dmutexlab contains the tools for studying and testing dmutex. They are kept out of the
// dmutex command so that production binaries link no test code. See dmutexlab --help.
package main

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// Exit statuses.
const (
	exitFailure     = 1
	exitUsage       = 64  // EX_USAGE in sysexits.h.
	exitInterrupted = 130 // The status that shells report for SIGINT.
)

func main() {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(runAgent())
	}
	if dir := os.Getenv(cleanerVariable); dir != "" {
		os.Exit(runCleaner(dir))
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

// runAgent makes this executable behave as the dmutex program. The subcommands start their agents
// this way, so they need no other program to be built.
//
// The fleet holds the agent's standard input open. The agent exits when the pipe closes, so that it
// cannot outlive the fleet on systems that have no parent-death signal.
func runAgent() int {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(exitFailure)
	}()
	return cli.Main()
}

// run executes the command line and returns the exit status.
func run(args []string, stdout, stderr io.Writer) int {
	var status int
	root := &cobra.Command{
		Use:           "dmutexlab",
		Short:         "Study and test dmutex",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(newDemoCommand(&status), newClusterCommand(&status), newChaosCommand(&status))
	root.AddCommand(newSimCommand(&status), newGeoCommand(&status))
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	if err := root.Execute(); err != nil {
		fmt.Fprintln(stderr, "dmutexlab:", err)
		return exitUsage
	}
	return status
}
