package lock

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/cmd/internal/supervise/systemd"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// minHealthInterval leaves a check the time to start.
const minHealthInterval = 100 * time.Millisecond

// healthOptions are the flags of "dmutex lock" for health checks.
type healthOptions struct {
	line    string
	url     string
	monitor healthMonitor // For a line, whileRunning sets its Check.
}

func (o *healthOptions) define(flags *pflag.FlagSet) {
	flags.StringVar(&o.line, "health-cmd", "", "check CMD with this shell `LINE`; it must exit with 0")
	flags.StringVar(&o.url, "health-url", "",
		"check CMD with a GET request for this `URL`; the status must be 200 to 399")
	flags.DurationVar(&o.monitor.Interval, "health-interval", defaultHealthInterval,
		"`TIME` between checks; it is also the time limit of each, and at least 100ms")
	flags.IntVar(&o.monitor.Retries, "health-retries", defaultHealthRetries,
		"stop CMD after `N` failures in a row; lock then exits with 72")
	flags.DurationVar(&o.monitor.StartPeriod, "health-start-period", 0,
		"`TIME` for CMD to start; failed checks do not count in this time, until one has passed")
	option.Group(flags, "Health checks", "health-cmd", "health-url", "health-interval", "health-retries",
		"health-start-period")
}

// enabled reports whether there is a health check.
func (o *healthOptions) enabled() bool { return o.line != "" || o.url != "" }

// check validates the flags.
func (o *healthOptions) check(flags *pflag.FlagSet, command []string) error {
	given := ""
	flags.Visit(func(flag *pflag.Flag) {
		if strings.HasPrefix(flag.Name, "health-") {
			given = flag.Name
		}
	})
	switch {
	case given == "":
		return nil
	case flags.Changed("health-cmd") && flags.Changed("health-url"):
		return exit.Usagef("--health-cmd and --health-url exclude each other")
	case strings.TrimSpace(o.line+o.url) == "":
		return exit.Usagef("there is no health check for --%s: "+
			"pass a shell line to --health-cmd, or a URL to --health-url", given)
	case len(command) == 0:
		return exit.Usagef("a health check needs a command: write -- CMD after the flags")
	case o.monitor.Interval < minHealthInterval:
		return exit.Usagef("--health-interval %v: choose at least %v", o.monitor.Interval, minHealthInterval)
	case o.monitor.Retries < 1:
		return exit.Usagef("--health-retries %d: choose at least 1", o.monitor.Retries)
	case o.monitor.StartPeriod < 0:
		return exit.Usagef("--health-start-period %v: a time cannot be negative", o.monitor.StartPeriod)
	case o.url != "":
		if err := o.monitor.SetURL(o.url); err != nil {
			return exit.Usagef("--health-url: %w", err)
		}
		return nil
	}
	if _, err := exec.LookPath(runner.Shell); err != nil {
		return exit.Usagef("--health-cmd needs %s, which this machine lacks: use --health-url", runner.Shell)
	}
	return nil
}

// whileRunning implements [runner.Config.WhileRunning]. It reports the role to systemd, and stops a
// command that is unhealthy. env is the environment of the command.
func (r *invocation) whileRunning(ctx context.Context, leases *leaseSet, env []string) {
	r.service.SetRole(systemd.Leader)
	defer r.service.SetRole(systemd.Stopping)
	if opts := &r.opts.health; opts.enabled() {
		monitor := &opts.monitor
		monitor.Report = r.reportCheck
		if opts.line != "" {
			env = systemd.WithoutNotifications(env)
			monitor.Check = func(ctx context.Context) error { return runner.Check(ctx, opts.line, env) }
		}
		if err := monitor.Run(ctx); err != nil {
			leases.stop(unhealthyError(console.Escape(err.Error())))
		}
	}
	<-ctx.Done()
}

// reportCheck implements [healthMonitor.Report].
func (r *invocation) reportCheck(failures int, err error) {
	if err == nil {
		r.service.SetProblem("")
		r.printf("%s: the health check passes again", r.opts.subject())
		return
	}
	count := fmt.Sprintf("(%d of %d)", failures, r.opts.health.monitor.Retries)
	r.service.SetProblem("check failed " + count)
	r.printf("%s: the health check has failed %s: %s", r.opts.subject(), count, console.Escape(err.Error()))
}

// unhealthyError returns the cause for stopping a command that does not work. It shortens the
// reason to what the agent accepts.
func unhealthyError(reason string) *exit.Error {
	const (
		format = "the command was stopped because it is unhealthy (%s)"
		room   = wire.MaxDetailBytes - len(format) + len("%s")
	)
	if len(reason) > room {
		reason = strings.ToValidUTF8(reason[:room-len("...")], "") + "..."
	}
	return &exit.Error{Status: exit.Unhealthy, Err: fmt.Errorf(format, reason)}
}

// checkSandbox returns an error if a sandbox would kill each check, which uses package os/exec.
func (o *healthOptions) checkSandbox() error {
	if o.line == "" {
		return nil
	}
	return runner.CheckFilter("dup3 pidfd_open pidfd_send_signal waitid")
}
