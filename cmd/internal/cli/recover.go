package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
)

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
	flags.StringVar(&opts.File, "config", "", "TOML `FILE` with the agent's settings; also "+agent.ConfigVariable)
	flags.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	option.Group(flags, "Recovery", "config", "yes")
	agent.DefineFlags(flags)
	option.Group(flags, "Settings of the agent, without a file", "name", "peers", "keys", "state")
	flags.VisitAll(func(flag *pflag.Flag) { flag.Hidden = option.GroupOf(flag) == "" })
	return cmd
}

// runRecover implements "dmutex recover". Without a terminal and without --yes, it only prints what
// it would do.
func runRecover(ctx context.Context, opts agent.Options, yes bool, streams Streams) error {
	var member string
	var refusal error
	err := agent.Recover(ctx, opts, func(r agent.Recovery) bool {
		if len(r.Reachable) > len(r.Membership.Voters)/2 {
			refusal = exit.Usagef("a majority of the voters accept connections (%s), "+
				"so the cluster may be healthy, and nothing was changed: "+
				`run "dmutex members" on those hosts; `+
				`if they have lost their state directories, stop their agents and run recover again`,
				strings.Join(r.Reachable, ", "))
			return false
		}
		member = r.Member
		fmt.Fprint(streams.Err, recoveryPlan(&r))
		switch {
		case yes:
		case !canConfirm(streams):
			refusal = exit.Usagef("there is no terminal for a confirmation, so nothing was changed: " +
				"add --yes to proceed, on one member only")
		default:
			refusal = confirm(streams, "Are the lost hosts gone for good?")
		}
		return refusal == nil
	})
	if err = cmp.Or(refusal, err); err != nil {
		return err
	}
	return printLine(streams.Out, "%s is now the only voter: start its agent, and the other members join it", member)
}

// recoveryPlan describes what recover does to the member, and what that risks.
func recoveryPlan(r *agent.Recovery) string {
	removed := slices.DeleteFunc(slices.Clone(r.Membership.Voters), func(name string) bool { return name == r.Member })
	plan := configurationText(&r.Membership) + knowledgeText(r) +
		line("recover will make %s the only voter, and remove these voters: %s",
			r.Member, cmp.Or(strings.Join(removed, ", "), "none")) +
		"\n" + recoverRisks + "\n"
	if len(r.Reachable) > 0 {
		reachable := strings.Join(r.Reachable, ", ")
		plan += line("WARNING: these voters accept connections, so they may be running: %s", reachable) +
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
