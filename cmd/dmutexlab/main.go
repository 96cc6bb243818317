// Command dmutexlab contains the tools for studying and testing dmutex. They are kept out of the
// dmutex command so that production binaries link no test code. See dmutexlab --help.
package main

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
)

// exitUsage is the exit status for a usage error (EX_USAGE in sysexits.h).
const exitUsage = 64

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run executes the command line and returns the exit status.
func run(args []string, stdout, stderr io.Writer) int {
	var status int
	root := &cobra.Command{
		Use:           "dmutexlab",
		Short:         "Study and test dmutex",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(newSimCommand(&status))
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	if err := root.Execute(); err != nil {
		fmt.Fprintln(stderr, "dmutexlab:", err)
		return exitUsage
	}
	return status
}
