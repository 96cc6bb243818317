package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// drainOptions are the flags of "dmutex drain".
type drainOptions struct {
	conditions

	agent option.Agent
	lasts time.Duration
}

func newDrainCommand(streams Streams) *cobra.Command {
	var o drainOptions
	cmd := &cobra.Command{
		Use:   "drain",
		Short: "Start no job through this agent, and wait for those that run",
		Example: `  dmutex drain --ok-to-stop && systemctl reboot
  dmutex drain --for 2h
  dmutex drain --for 0`,
		Args: usageArgs(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case o.lasts < 0 || o.lasts > 24*time.Hour:
				return exit.Usagef("--for %v: use a time such as 30m, up to 24h, or 0 to end the drain", o.lasts)
			case o.wait < 0:
				return exit.Usagef("--wait %v is negative: use a time such as 5m", o.wait)
			case o.lasts == 0 && o.okToStop:
				return exit.Usagef("--for 0 ends the drain, so it excludes --ok-to-stop")
			}
			return await(cmd.Context(), o.wait, streams.Err, func(ctx context.Context) error {
				return o.drain(ctx, streams.Out)
			})
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.DurationVar(&o.lasts, "for", 10*time.Minute,
		"stay drained for this `TIME` after the last job; 0 ends the drain")
	flags.BoolVar(&o.okToStop, "ok-to-stop", false,
		"drain only while locks and values stay available without this agent")
	flags.DurationVar(&o.wait, "wait", time.Hour, "give up after this `TIME`")
	o.agent.Define(flags, streams.Host)
	return cmd
}

// drain makes one call. An error with the status exit.Unavailable means that a later one may succeed.
func (o *drainOptions) drain(ctx context.Context, out io.Writer) error {
	if err := o.check(ctx, &o.agent); err != nil {
		return err
	}
	if err := requireOneAgent(ctx, o.agent.Client(), o.agent.Addr); err != nil {
		return err
	}
	if o.cluster != nil && areOthersDrained(o.cluster) {
		return exit.Unavailablef(`all other members are drained, so no host would run jobs: ` +
			`run "dmutex drain --for 0" on those that are back in service`)
	}
	response, err := o.agent.Client().Drain(ctx, o.lasts)
	switch {
	case err != nil:
		return fromNewCall(err)
	case o.lasts == 0:
		return printLine(out, "jobs may start again")
	case len(response.Jobs) > 0:
		return exit.Unavailablef("jobs are running: %s", someOf(response.Jobs))
	}
	others := ""
	if len(response.Others) > 0 {
		others = "; a stop ends the other leases: " + someOf(response.Others)
	}
	until := time.Now().Add(time.Duration(response.Left))
	return printLine(out, "drained until %s%s", timeCell(until, time.RFC3339), others)
}

func areOthersDrained(c *status.Cluster) bool {
	others := 0
	for _, p := range c.Warnings {
		if p.Code == problem.Drained && p.Node != "" {
			others++
		}
	}
	return others > 0 && others >= len(c.Members)-1
}

// someOf lists the first names.
func someOf(names []string) string {
	const limit = 10
	if len(names) > limit {
		return strings.Join(names[:limit], ", ") + " and more"
	}
	return strings.Join(names, ", ")
}

// fromNewCall is exit.FromAgent for a call whose arguments are valid, but whose path an older agent lacks.
func fromNewCall(err error) error {
	if status.CodeOf(err) == status.CodeBadRequest {
		err = fmt.Errorf("%w; if the agent is older than this command, upgrade it", err)
	}
	return exit.FromAgent(err)
}
