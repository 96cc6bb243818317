package cli

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	// completionTimeout bounds the query for names, because the user's shell is waiting.
	completionTimeout = 300 * time.Millisecond
	// completionLimit is the largest number of names that are offered.
	completionLimit = 1000
)

// addCompletionCommand adds cobra's command "completion", with a help like that of the others.
func addCompletionCommand(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	cmd, _, _ := root.Find([]string{"completion"}) // The command exists now.
	cmd.Use = "completion bash|zsh|fish|powershell"
	cmd.Short = "Print the script with which a shell completes commands and lock names"
	cmd.Example = `  source <(dmutex completion bash)
  source <(dmutex completion zsh)
  dmutex completion fish | source
  dmutex completion powershell | Out-String | Invoke-Expression`
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(*cobra.Command, []string) error { // Cobra would print the help, which a shell would run.
		return exit.Usagef("completion needs the name of a shell: bash, zsh, fish or powershell")
	}
}

// completeChoices makes the shell complete the settings that have a fixed set of values.
func completeChoices(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if choices := agent.Choices(flag.Name); choices != nil {
			complete := cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp)
			// The registration fails only for an unknown flag or a duplicate.
			_ = cmd.RegisterFlagCompletionFunc(flag.Name, complete)
		}
	})
}

// completeLockNames makes the shell complete the first argument of each command with the names of
// current locks. Later arguments keep the shell's default completion, because they form a command.
func completeLockNames(cmds ...*cobra.Command) {
	complete := func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return completeNames(cmd, prefix, lockNames)
	}
	for _, cmd := range cmds {
		cmd.ValidArgsFunction = complete
	}
}

// completeJobNames makes the shell complete the argument and the flags of "dmutex jobs".
func completeJobNames(cmd *cobra.Command) {
	cmd.ValidArgsFunction = func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return completeNames(cmd, prefix, jobNames)
	}
	for _, flag := range []string{"forget", "pause", "resume"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cmd.ValidArgsFunction) // Only an unknown flag or a duplicate fails.
	}
}

// completeNames offers the names that list returns for a prefix. It offers none if the agent does
// not answer.
func completeNames(
	cmd *cobra.Command,
	prefix string,
	list func(context.Context, *client.Client, string) []string,
) ([]string, cobra.ShellCompDirective) {
	var access option.Agent
	access.Addr, _ = cmd.Flags().GetString("api")
	access.TokenFile, _ = cmd.Flags().GetString(agent.TokenFileFlag)
	access.CAFile, _ = cmd.Flags().GetString(agent.CAFileFlag)
	if access.Complete() != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	names := slices.DeleteFunc(list(ctx, access.Client(), prefix), func(name string) bool {
		return console.Escape(name) != name
	})
	return names[:min(len(names), completionLimit)], cobra.ShellCompDirectiveNoFileComp
}

func lockNames(ctx context.Context, agent *client.Client, prefix string) (names []string) {
	cluster, _ := agent.Inspect(ctx, client.Query{Prefix: prefix, Limit: completionLimit})
	for _, l := range cluster.Locks {
		names = append(names, l.Name)
	}
	return names
}

func jobNames(ctx context.Context, agent *client.Client, prefix string) (names []string) {
	list, _ := agent.JobPage(ctx, wire.JobQuery{Prefix: prefix, Limit: completionLimit})
	for _, j := range list.Jobs {
		names = append(names, j.Name)
	}
	return names
}
