package cli

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/dmutex/client"
)

// completionTime is for the agent's answer: nobody waits long for a completion.
const completionTime = 300 * time.Millisecond

// completionLocks is how many locks are looked at.
const completionLocks = 1000

// completeSettings has the shell offer the values of settings that have few.
func completeSettings(cmd *cobra.Command) {
	for name, values := range map[string][]string{
		"profile":       {"local", "lan", "wan"},
		logLevelSetting: {"error", "warn", "info", "debug"},
		"log-format":    {"text", "json"},
	} {
		// It fails for a flag that is not there, or twice; a test would see it.
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	}
}

// completeLocks has the shell offer the locks that the agent knows as the first argument,
// and no files. Behind the name of lock stands a command, which is the shell's to complete.
func completeLocks(cmds ...*cobra.Command) {
	for _, cmd := range cmds {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return lockNames(cmd.Context(), cmd.Flags(), begun), cobra.ShellCompDirectiveNoFileComp
		}
	}
}

// lockNames are the names of locks that begin so; none when the agent does not answer.
func lockNames(ctx context.Context, flags *pflag.FlagSet, begun string) []string {
	var access apiAccess
	access.addr, _ = flags.GetString("api")
	access.tokenFile, _ = flags.GetString(tokenFileSetting)
	if access.complete(os.Getenv) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, completionTime)
	defer cancel()
	locks, err := access.client().Inspect(ctx, client.Query{Prefix: begun, Limit: completionLocks})
	if err != nil {
		return nil
	}
	var names []string
	for _, l := range locks.Locks {
		if plainText(l.Name) == l.Name {
			names = append(names, l.Name)
		}
	}
	return names
}
