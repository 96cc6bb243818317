package main

import (
	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node/lab/simcmd"
)

// newSimCommand returns the subcommand that runs the simulator and stores its exit status.
func newSimCommand(status *int) *cobra.Command {
	return &cobra.Command{
		Use:                "sim",
		Short:              "Simulate clusters in virtual time and check the protocol's guarantees",
		DisableFlagParsing: true, // Package simcmd parses its own flags.
		Run: func(cmd *cobra.Command, args []string) {
			*status = simcmd.Main(args, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
}
