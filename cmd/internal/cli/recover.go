package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/dmutex/status"
)

const recoverHelp = `recover restores a cluster that has lost half of its voters or more for good, together with
their state directories. Such a cluster grants no locks, and cannot change its members.

Stop the agent of one surviving member, run recover on its machine with the agent's settings,
and start the agent again. That member is then the only voter. The other survivors, and any new
hosts in its peers, join it by themselves. If several members have survived, choose the one
for which "dmutex members" shows the highest configuration version.

Use recover only if the lost members can never run again. If they are merely partitioned, or
return with their state directories, a lock can have two holders and fencing tokens can fall.
For the same reason, never run recover on two members.

recover shows what it will do, and asks for confirmation. It refuses to run while the agent
does. It accepts all settings of "dmutex agent", as flags, as variables or in a file.

The exit status is 0 if the member is now the only voter, and 1 if you decline. It is 64 for
a usage error, for invalid settings, and for a state directory that is empty or in use.`

const recoverRisks = `If the removed voters are only partitioned, or ever start again with their state directories,
a lock can have two holders and fencing tokens can fall. Make sure that the lost hosts are
switched off for good, and do not run recover on any other member.
`

func newRecoverCommand(streams Streams) *cobra.Command {
	var opts agent.Options
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover --config FILE",
		Short: "Restore a cluster whose majority is lost for good",
		Long:  recoverHelp,
		Example: `  systemctl stop dmutex-agent
  dmutex recover --config /etc/dmutex/agent.toml
  systemctl start dmutex-agent`,
		Args: usageArgs(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			opts.File = cmp.Or(opts.File, os.Getenv(agent.ConfigVariable))
			return runRecover(cmd.Context(), opts, yes, streams)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags, opts.Flags = false, flags
	agent.DefineFlags(flags)
	flags.VisitAll(func(flag *pflag.Flag) {
		flag.Hidden = !slices.Contains([]string{"name", "peers", "keys", "state"}, flag.Name)
	})
	flags.StringVar(&opts.File, "config", "", "TOML file with the agent's settings; also "+agent.ConfigVariable)
	flags.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

// runRecover implements "dmutex recover". Without a terminal and without --yes, it only prints what
// it would do.
func runRecover(ctx context.Context, opts agent.Options, yes bool, streams Streams) error {
	var member string
	var refusal error
	err := agent.Recover(ctx, opts, func(name string, current status.Membership) bool {
		member = name
		fmt.Fprint(streams.Err, recoveryPlan(name, current))
		switch {
		case yes:
		case !canConfirm(streams):
			refusal = usageErrorf("there is no terminal for a confirmation, so nothing was changed: add --yes to proceed")
		default:
			refusal = confirm(streams, "Are the lost hosts gone for good?")
		}
		return refusal == nil
	})
	if err = cmp.Or(refusal, err); err != nil {
		return err
	}
	_, err = io.WriteString(streams.Out, line("%s is now the only voter: start its agent, and the other members join it", member))
	return err
}

// recoveryPlan describes what recover does to the member, and what that risks.
func recoveryPlan(member string, current status.Membership) string {
	removed := slices.DeleteFunc(slices.Clone(current.Voters), func(name string) bool { return name == member })
	return configurationText(&current) +
		line("recover will make %s the only voter, and remove these voters: %s", member, cmp.Or(strings.Join(removed, ", "), "none")) +
		"\n" + recoverRisks + "\n"
}
