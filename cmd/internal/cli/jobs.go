package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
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
		Use:   "jobs [NAME | PREFIX/ | --forget|--pause|--resume NAME]",
		Short: "Show where and when each job ran and how it ended, or pause a job",
		Example: `  dmutex jobs
  dmutex jobs nightly
  dmutex jobs --json | jq -r '.jobs[] | .name + " " + .state'
  dmutex jobs --forget nightly
  dmutex jobs --pause nightly --for 2d
  dmutex jobs --resume nightly`,
		Args: lockNameArgs(1),
	}, streams)
	flags := cmd.Flags()
	list := cmd.RunE
	forget := flags.String("forget", "", "delete the record of job `NAME`, so that it runs again")
	wait := defineLockWait(flags)
	option.Group(flags, "Running a job again", "forget", "wait")
	var lasts option.Days
	pause := flags.StringArray("pause", nil, "make all callers skip job `NAME`; repeat it for more jobs")
	flags.Var(&lasts, "for", "end the pause after this `TIME`, such as 2h or 3d (default: never)")
	resume := flags.StringArray("resume", nil, "end the pause of job `NAME`; repeat it for more jobs")
	option.Group(flags, "Pausing a job", "pause", "for", "resume")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		isOmitted := func(flag string) bool { return !flags.Changed(flag) }
		actions := slices.DeleteFunc([]string{"forget", "pause", "resume"}, isOmitted)
		switch {
		case lasts != 0 && !flags.Changed("pause"):
			return exit.Usagef("--for needs --pause")
		case len(actions) == 0:
			return list(cmd, args)
		case len(actions) > 1:
			return exit.Usagef("--%s and --%s exclude each other", actions[0], actions[1])
		case len(args) > 0 || q.json || q.watch:
			return exit.Usagef("--%s takes one NAME, and excludes --json and --watch", actions[0])
		case actions[0] != "forget":
			names := slices.Concat(*pause, *resume)
			return switchJobs(cmd.Context(), q, names, actions[0] == "pause", time.Duration(lasts))
		}
		err := cmp.Or(option.CheckName("job name", *forget, 1, dmutex.MaxNameBytes), q.agent.Complete())
		if err != nil {
			return err
		}
		return forgetJob(cmd.Context(), q.agent.Client(), *forget, time.Duration(*wait), streams.Out)
	}
	return cmd
}

// switchJobs implements "dmutex jobs --pause" and "--resume".
func switchJobs(ctx context.Context, q *query, names []string, pauses bool, lasts time.Duration) error {
	for _, name := range names {
		if err := option.CheckName("job name", name, 1, dmutex.MaxNameBytes); err != nil {
			return err
		}
		if isPrefix(name) {
			return exit.Usagef("%q is a prefix: repeat the flag with the name of each job", name)
		}
	}
	err := q.agent.Complete()
	for i := 0; err == nil && i < len(names); i++ {
		err = switchJob(ctx, q.agent.Client(), names[i], pauses, lasts, q.out)
	}
	return err
}

func switchJob(
	ctx context.Context, agent *client.Client, name string, pauses bool, lasts time.Duration, out io.Writer,
) (err error) {
	var job status.Job
	state := "resumed"
	if pauses {
		job, err = agent.PauseJob(ctx, name, lasts)
	} else {
		job, err = agent.ResumeJob(ctx, name)
	}
	if !job.Pause.Since.IsZero() {
		state = job.Pause.String()
	}
	switch {
	case err != nil:
		return fromNewCall(err)
	case job.State == status.JobRunning && pauses:
		state += "; its present run continues"
	case len(job.Runs) == 0 && job.Miss.Began.IsZero():
		state += `; the name is unknown, because it has no recorded run: compare it with "dmutex jobs"`
	}
	return printLine(out, "%s is %s", name, state)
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
	job, err := agent.Job(ctx, name)
	switch {
	case err != nil:
		return exit.FromAgent(err)
	case job.State == status.JobPaused && len(job.Runs) == 0 && job.Miss.Began.IsZero():
		return fmt.Errorf(`%s has no recorded run; to end its pause, use --resume`, name)
	case job.Name == "":
		return fmt.Errorf(`%s has no recorded run, so it is due already; "dmutex jobs" lists the names`, name)
	}
	if err := lock.CheckNotNested(ctx, agent, name); err != nil {
		return err
	}
	if err := agent.ForgetJob(ctx, name, wait); err != nil {
		return exit.FromAgent(err)
	}
	if !job.Pause.Since.IsZero() {
		return printLine(out, "%s is due again, but %v", name, job.Pause)
	}
	return printLine(out, "%s is due again", name)
}
