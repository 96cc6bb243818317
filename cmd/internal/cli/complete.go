package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/client"
)

const (
	// completionTimeout bounds the query for lock names, because the user's shell is waiting.
	completionTimeout = 300 * time.Millisecond
	// completionLimit is the largest number of lock names that are offered.
	completionLimit = 1000
)

// completeChoices makes the shell complete the settings that have a fixed set of values.
func completeChoices(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if choices := agent.Choices(flag.Name); choices != nil {
			// The registration fails only for an unknown flag or a duplicate.
			_ = cmd.RegisterFlagCompletionFunc(flag.Name, cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp))
		}
	})
}

// completeLockNames makes the shell complete the first argument of each command with the names of
// current locks. Later arguments keep the shell's default completion, because they form a command.
func completeLockNames(cmds ...*cobra.Command) {
	for _, cmd := range cmds {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return lockNames(cmd.Context(), cmd.Flags(), prefix), cobra.ShellCompDirectiveNoFileComp
		}
	}
}

// lockNames returns the names of the locks that have a prefix, or nil if the agent does not answer.
func lockNames(ctx context.Context, flags *pflag.FlagSet, prefix string) []string {
	var access apiAccess
	access.addr, _ = flags.GetString("api")
	access.tokenFile, _ = flags.GetString(agent.TokenFileFlag)
	if access.complete() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	cluster, err := access.client().Inspect(ctx, client.Query{Prefix: prefix, Limit: completionLimit})
	if err != nil {
		return nil
	}
	var names []string
	for _, l := range cluster.Locks {
		if console.Escape(l.Name) == l.Name {
			names = append(names, l.Name)
		}
	}
	return names
}
