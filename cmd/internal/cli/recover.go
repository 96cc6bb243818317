package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
)

const recoverHelp = `recover restores a cluster that has lost half of its voters or more for good, together with
their state directories. Such a cluster grants no locks, and cannot change its members. A copy
of a state directory counts as lost, so recover is also needed after you restore a backup, or
copy the directories of all members to new volumes. docs/BACKUP.md has the steps.

Stop the agent of one surviving member, run recover on its machine with the agent's settings,
and start the agent again. That member is then the only voter. The other survivors, and any new
hosts in its peers, join it by themselves, and copy its values and records of jobs.

recover prints the time of the member's last catch-up. Later writes may be lost, so a job can
run again and a deleted value can return. If several members have survived, choose the one with
the latest time, which "dmutex status --json" shows as caught_up. recover refuses a member that
has not copied the values, unless its peers list no other voter.

Use recover only if the lost members can never run again. If they are merely partitioned, or
return with their state directories, a lock can have two holders and fencing tokens can fall.
For the same reason, never run recover on two members.

recover shows what it will do, and asks for confirmation. It refuses to run while the agent
does. It tries to connect to each voter in the peers, and names those that accept. If they are
a majority, it refuses even with --yes. If a lost voter's agent runs again with an empty state
directory, stop that agent first. recover accepts all settings of "dmutex agent", as flags, as
variables or in a file.

The exit status is 0 if the member is now the only voter, and 1 if you decline. It is 64 for
a usage error, for invalid settings, for a state directory that is empty, in use or without the
values, and if a majority of the voters accept connections.`

const recoverRisks = `If the removed voters are only partitioned, or ever start again with their state directories,
a lock can have two holders and fencing tokens can fall. Make sure that the lost hosts are
switched off for good, and do not run recover on any other member.
`

func newRecoverCommand(streams Streams) *cobra.Command {
	var opts agent.Options
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover --config FILE",
		Short: "Restore a cluster from one surviving member or from a backup",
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
	flags.SortFlags = false
	opts.Flags = flags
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
	err := agent.Recover(ctx, opts, func(r agent.Recovery) bool {
		if len(r.Reachable) > len(r.Membership.Voters)/2 {
			refusal = usageErrorf("a majority of the voters accept connections (%s), so the cluster may be healthy, and nothing was changed: "+
				`run "dmutex members" on those hosts; if they have lost their state directories, stop their agents and run recover again`,
				strings.Join(r.Reachable, ", "))
			return false
		}
		member = r.Member
		fmt.Fprint(streams.Err, recoveryPlan(&r))
		switch {
		case yes:
		case !canConfirm(streams):
			refusal = usageErrorf("there is no terminal for a confirmation, so nothing was changed: add --yes to proceed, on one member only")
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
func recoveryPlan(r *agent.Recovery) string {
	removed := slices.DeleteFunc(slices.Clone(r.Membership.Voters), func(name string) bool { return name == r.Member })
	plan := configurationText(&r.Membership) + knowledgeText(r) +
		line("recover will make %s the only voter, and remove these voters: %s", r.Member, cmp.Or(strings.Join(removed, ", "), "none")) +
		"\n" + recoverRisks + "\n"
	if len(r.Reachable) > 0 {
		plan += line("WARNING: these voters accept connections, so they may be running: %s", strings.Join(r.Reachable, ", ")) +
			"Run \"dmutex members\" on those hosts first. If it reports a quorum, do not recover.\n\n"
	}
	return plan
}

// knowledgeText says which values the member has, and up to when they are complete.
func knowledgeText(r *agent.Recovery) string {
	text := line("Stored on %s: values %d, records of jobs %d", r.Member, r.Values, r.Jobs)
	if r.SetAside != nil {
		text += line("Not used: the earlier values in %s", strings.Join(r.SetAside, ", "))
	}
	if r.CaughtUp.IsZero() {
		return text + line("%s has never caught up with the other members, so any write may be missing.", r.Member)
	}
	return text + line("%s has every write from before %s (%s ago). Later writes may be missing.",
		r.Member, timeCell(r.CaughtUp, time.RFC3339), between(r.CaughtUp, time.Now()))
}
