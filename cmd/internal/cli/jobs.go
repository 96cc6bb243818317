package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/lock"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func newJobsCommand(streams Streams) *cobra.Command {
	q := &query{fetch: fetchJobs}
	cmd := q.command(&cobra.Command{
		Use:   "jobs [NAME | PREFIX/ | --forget NAME]",
		Short: "Show where and when each job ran, and how it ended",
		Example: `  dmutex jobs
  dmutex jobs nightly
  dmutex jobs --json | jq -r '.jobs[] | .name + " " + .state'
  dmutex jobs --forget nightly`,
		Args: lockNameArgs(1),
	}, streams)
	flags := cmd.Flags()
	list := cmd.RunE
	name := flags.String("forget", "", "delete the record of job `NAME`, so that it runs again")
	wait := defineLockWait(flags)
	option.Group(flags, "Running a job again", "forget", "wait")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !flags.Changed("forget"):
			return list(cmd, args)
		case len(args) > 0 || q.json || q.watch:
			return exit.Usagef("--forget takes one NAME, and excludes --json and --watch")
		}
		if err := option.CheckName("job name", *name, 1, dmutex.MaxNameBytes); err != nil {
			return err
		}
		if err := q.agent.Complete(); err != nil {
			return err
		}
		return forgetJob(cmd.Context(), q.agent.Client(), *name, time.Duration(*wait), streams.Out)
	}
	return cmd
}

// fetchJobs queries one job, or the jobs below a prefix. The JSON is a list in both cases.
func fetchJobs(ctx context.Context, agent *client.Client, name string) (view, error) {
	if isPrefix(name) {
		list, err := agent.Jobs(ctx, name)
		return view{response: list, text: jobsText(list, name, time.Now())}, err
	}
	job, err := agent.Job(ctx, name)
	if job.Name == "" {
		text := line(`%s has no recorded run; "dmutex jobs" lists the jobs`, name)
		return view{response: wire.JobList{Jobs: []status.Job{}}, text: text}, err
	}
	list := wire.JobList{Jobs: []status.Job{job}}
	list.Attention = problem.OfJobs(list.Jobs)
	return view{response: list, text: jobText(&job, time.Now())}, nil
}

// forgetJob implements "dmutex jobs --forget". It looks the job up first, to report a mistyped
// name.
func forgetJob(ctx context.Context, agent *client.Client, name string, wait time.Duration, out io.Writer) error {
	switch job, err := agent.Job(ctx, name); {
	case err != nil:
		return exit.FromAgent(err)
	case job.Name == "":
		return fmt.Errorf(`%s has no recorded run, so it is due already; "dmutex jobs" lists the names`, name)
	}
	if err := lock.CheckNotNested(ctx, agent, name); err != nil {
		return err
	}
	if err := agent.ForgetJob(ctx, name, wait); err != nil {
		return exit.FromAgent(err)
	}
	return printLine(out, "%s is due again", name)
}
