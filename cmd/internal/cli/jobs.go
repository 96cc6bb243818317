package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

const jobsHelp = `jobs lists the last success of each job of "dmutex lock --once": the host, the start and the
duration. With PREFIX, it lists only the jobs whose names begin with it. Any agent can answer
while a majority of the members is up, even after all machines have rebooted. A job is listed
until its --once time and 7 more days have passed. Failed runs are not recorded.

With --forget, jobs deletes the record of one job, so that the next "dmutex lock --once" runs
it. If the job is running, --forget waits for it to end.

The exit status is 0 on success, 1 if the job to forget has no record, 64 for a usage error,
69 if there is no quorum or no agent responds, 73 if the store is full, and 75 if the job
still runs after --wait.`

func newJobsCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, prefix string) (view, error) {
		list, err := agent.Jobs(ctx, prefix)
		if len(list.Jobs) == 0 && prefix != "" {
			return view{response: list, text: line("no job whose name begins with %s has a recorded success", prefix)}, err
		}
		return view{response: list, text: jobsText(list, time.Now())}, err
	}}
	cmd := q.command(&cobra.Command{
		Use:   "jobs [PREFIX | --forget NAME]",
		Short: "Show where and when each job last succeeded",
		Long:  jobsHelp,
		Example: `  dmutex jobs
  dmutex jobs --json | jq -r '.jobs[] | .name + " " + .began'
  dmutex jobs --forget nightly`,
	}, 1, streams)
	flags := cmd.Flags()
	list := cmd.RunE
	name := flags.String("forget", "", "delete the record of the job with this `NAME`, so that it runs again")
	wait := defineLockWait(flags)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !flags.Changed("forget"):
			return list(cmd, args)
		case len(args) > 0 || q.json || q.watch:
			return usageErrorf("--forget takes one NAME, and excludes --json and --watch")
		}
		if err := checkName("job name", *name, 1, dmutex.MaxLockNameBytes); err != nil {
			return err
		}
		if err := q.agent.complete(); err != nil {
			return err
		}
		return forgetJob(cmd.Context(), q.agent.client(), *name, time.Duration(*wait), streams.Out)
	}
	return cmd
}

// forgetJob implements "dmutex jobs --forget". It looks the job up first, to report a mistyped
// name.
func forgetJob(ctx context.Context, agent *client.Client, name string, wait time.Duration, out io.Writer) error {
	switch job, err := agent.Job(ctx, name); {
	case err != nil:
		return agentError(err)
	case job.Name == "":
		return fmt.Errorf(`%s has no recorded success, so it is due already; "dmutex jobs" lists the names`, name)
	}
	if err := checkNotNested(ctx, agent, name); err != nil {
		return err
	}
	if err := agent.ForgetJob(ctx, name, wait); err != nil {
		return agentError(err)
	}
	_, err := io.WriteString(out, line("%s is due again", name))
	return err
}

func jobsText(list status.JobList, now time.Time) string {
	if len(list.Jobs) == 0 {
		return "no job has a recorded success\n"
	}
	rows := [][]string{{"JOB", "HOST", "STARTED", "AGO", "TOOK"}}
	for _, j := range list.Jobs {
		rows = append(rows, []string{j.Name, cell(j.Host), timeCell(j.Began, time.RFC3339), between(j.Began, now), between(j.Began, j.Ended)})
	}
	var b strings.Builder
	b.WriteString(console.Table(rows))
	if list.Omitted > 0 {
		b.WriteString(line("and %d more; give a prefix to see them", list.Omitted))
	}
	return b.String()
}

// lastRunText describes the last success of a job in one sentence.
func lastRunText(j *status.Job, now time.Time) string {
	return fmt.Sprintf("%s last succeeded on %s, where it started at %s (%s ago) and took %s",
		j.Name, cell(j.Host), timeCell(j.Began, time.RFC3339), between(j.Began, now), between(j.Began, j.Ended))
}

// between formats the time from one clock reading to another. The clocks of two machines may
// differ, so a negative time appears as zero.
func between(from, to time.Time) string {
	if from.IsZero() { // The record is unreadable.
		return "-"
	}
	return status.Duration(max(0, to.Sub(from))).String()
}
