package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/period"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
)

// defaultStopTimeout is the default of --stop-timeout. Docker has the same default.
const defaultStopTimeout = 10 * time.Second

// lockOptions are the arguments and flags of "dmutex lock".
type lockOptions struct {
	names        []string // The locks, in the order of the command line.
	shared       bool
	limit        int      // The number of slots of a semaphore. Zero means a mutex.
	command      []string // If it is empty, the lock is held until standard input is closed.
	wait         *time.Duration
	try          bool
	requireToken bool
	label        string
	grace        time.Duration // Zero means a twelfth of the lease TTL.
	stopTimeout  time.Duration
	once         string        // The period of a job. If it is empty, the command always runs.
	period       period.Period // The parsed form of once.
	attempts     int
	busyStatus   int
	maxHold      time.Duration // Zero means no limit.
	health       healthOptions
	agent        apiAccess
	enclosing    map[string]enclosingLease
}

const lockHelp = `lock acquires the lock NAME from the agent on this machine, runs CMD, and releases the lock
when CMD exits. CMD inherits the standard streams and the terminal, receives the signals that
lock receives, and gets these environment variables:

  DMUTEX_LOCK    the name of the lock
  DMUTEX_LOCKS   the leases under which CMD runs, as JSON that contains secrets. CMD cannot
                 acquire these locks again, but "dmutex value NAME" works under their leases
  DMUTEX_SLOT    with --limit N, the slot that CMD holds, from 1 to N
  DMUTEX_TOKEN   the fencing token, a number that increases from holder to holder. It is
                 empty if a majority of the members does not record it within a second,
                 unless you pass --require-token. It is always empty with --shared

With --limit N, the lock is a semaphore: up to N commands run at a time. Each slot has its own
fencing tokens, so the tokens of different slots are not comparable. If callers disagree on N,
the highest applies, and a caller that has to wait prints a warning. A caller without --limit
and --shared is exclusive: it waits until all slots are free, and then runs alone.

With --shared, CMD is a reader. Any number of readers run at a time, but never together with a
writer, which is an exclusive caller. Neither readers nor writers starve.

With several names, lock acquires all of them in sorted order, so that two such commands cannot
deadlock. If one is lost while lock waits for another, lock releases all and begins again. CMD
is terminated if any of them is lost. DMUTEX_TOKEN_1, DMUTEX_TOKEN_2 and so on have the tokens
in the order of the command line. DMUTEX_LOCK and DMUTEX_TOKEN describe the first name.

To run a job on one of many machines, put the same line with --once PERIOD into the crontab of
each. One machine runs CMD, and a majority of the members records the run on disk. After a
success, all other callers in that period exit with 0 and print nothing. If CMD fails, is
interrupted or exceeds --max-hold, or if its machine dies, the next caller makes another attempt.
After --attempts, the remaining callers exit with 76. With --attempts 1, CMD runs at most once in
each period. Otherwise CMD must be safe to repeat.

  dmutex jobs [NAME]           shows where and when each job ran, and how it ended
  dmutex jobs --forget NAME    lets a job run again

PERIOD is hourly, daily, weekly, monthly, ever, or a duration that divides a day, such as 15m
or 6h. A run belongs to the period in which it was requested, by this machine's clock and time
zone. daily@23:30 moves the start of the period, and "daily UTC" names a time zone, which must
be the same for all callers. Add --max-hold, because all later runs wait behind a job that
hangs. A run that has waited for a period or a day prints one warning, and gives up after 7 days.

With --health-cmd or --health-url, lock checks CMD at every --health-interval while CMD runs. A
check that takes longer than that has failed, and its processes are killed. After
--health-retries consecutive failures, lock stops CMD, releases the lock, and exits with 72. The
line of --health-cmd runs in /bin/sh, with the environment of CMD. When lock passes SIGTERM,
SIGINT or SIGQUIT to CMD, the checks pause for --stop-timeout. Ctrl-Z suspends only CMD, and the
checks continue, so a suspended CMD is replaced like one that hangs.

As the main process of a systemd service with Type=notify, lock is ready at once, waits for its
agent without a limit, and sets the status to "standby" or "leader". It passes on the
notifications of CMD, and feeds the watchdog until CMD sends WATCHDOG=1. If the watchdog expires,
systemd sends SIGABRT. lock then stops CMD with that signal in place of SIGTERM, and exits with 72.

Without CMD, lock holds the lock until its standard input is closed or it receives a signal.
A background job in a script often reads from /dev/null, which counts as closed.

lock does not wait for processes that CMD leaves in the background. If a signal killed CMD,
lock stops those processes before it releases the lock. If lock was started with SIGHUP or
SIGINT ignored, as by nohup, CMD ignores them too. Other signals are reset.
On Windows, lock always stops background processes, and sends Ctrl-Break in place of SIGTERM.

lock also stops CMD at --max-hold, at "dmutex unlock", and when the agent shuts down. To stop CMD
or its processes, lock sends SIGTERM, and SIGKILL after --stop-timeout. It keeps the lock meanwhile,
so CMD can clean up. If the lock is about to be lost during that time, SIGKILL comes sooner.

If the lock is about to be lost, for example because this machine is partitioned, CMD and its
descendants are terminated before anyone else can acquire the lock. They receive SIGTERM two
grace periods before the lease's deadline, and SIGKILL one grace period before it. This does
not depend on the agent, and a guard process does it if lock itself is stopped or killed.
If the guard cannot act either, Linux kills CMD's process group. If a Linux machine does
not provide one of these protections, lock prints a warning before CMD starts.
After "dmutex unlock --force" they receive SIGKILL immediately. If the lock is lost before CMD
has started, lock acquires it again, unless --once has already used up an attempt.

Without health checks, a job that is suspended with Ctrl-Z keeps its lock until it exits or
reaches --max-hold. If only lock is stopped and CMD keeps running, the lock is lost.

On Linux, CMD survives a quick restart of an agent that has a state directory, and a waiting
lock command keeps its place. The agent must be back within about 2 seconds (2/3 of the lease
TTL, minus five round trips to the members). If CMD exits during the restart, lock waits for
the agent in order to release the lock, but not beyond the deadline. If the agent stops without
a successor, CMD has --stop-timeout to exit, but at most about 25 seconds.

With several agents in --api, lock prefers the one on this machine, and asks another if an
agent is down. A lease stays with the agent that granted it, and is lost if that agent stays
down. An agent sees CMD only on the same Linux machine and in the same PID namespace. Any other
agent releases the lock a lease TTL after the last renewal, so a suspended job loses its lock.

After the lock is lost, the following may still be running:

  - processes that left CMD's process group (setsid, timeout, set -m), if lock and the guard
    are both stopped or killed
  - for up to 2 seconds, a suspended CMD that is continued just after its guard was stopped
  - processes that this user may not kill (sudo), if the agent is dead or cannot see CMD, or
    if the API token was revoked
  - work that CMD has passed to a daemon or to another machine
  - everything, for the rest of the lease (up to the lease TTL) after a virtual machine was
    paused, and briefly after the machine slept; only the fencing token protects against this
  - on macOS: processes that left CMD's process group, including the command of a nested
    lock, and everything if lock and the guard are both stopped or killed
  - on Windows, which has no guard: everything, while lock is paused

NAME is compared byte by byte. It may look like a path, but it does not refer to a file.
If NAME begins with -, write another -- before it: dmutex lock -- -x -- CMD

Exit status: that of CMD, or 128 + n if signal n killed CMD. With --once it is also 128 + n if
lock received signal n (HUP, INT, QUIT or TERM) and CMD then exited with 0. Otherwise:

  64    invalid usage
  69    no quorum, no agent responds, or it is unknown whether a job with --once is due
  70    the lock was lost while CMD ran, and CMD was terminated; with --once, also just before
  71    "dmutex unlock" asked CMD to step down, and CMD was stopped
  72    CMD was unhealthy, and was stopped
  73    the store is full, so a new job of --once cannot be recorded, and did not run
  75    another caller holds the lock (--try, --wait); see --busy-status
  76    the job has used up its --attempts in this period, and did not run
  77    the role or the prefix of the API token does not permit this lock
  124   CMD ran for longer than --max-hold, and was terminated
  126   CMD cannot be executed, or a limit or a sandbox of this machine prevents its supervision
  127   CMD or its interpreter was not found`

const lockExamples = `  dmutex lock nightly -- ./backup.sh
  dmutex lock nightly --wait 30s -- sh -c 'echo "token $DMUTEX_TOKEN"'
  dmutex lock nightly --try -- true || echo "busy: $?"
  dmutex lock db --limit 5 -- sh -c 'echo "slot $DMUTEX_SLOT"'
  dmutex lock config --shared -- cat /etc/app.conf
  dmutex lock accounts/ann accounts/bob -- ./transfer.sh
  dmutex lock billing --health-url http://localhost:8080/healthz --health-interval 2s -- ./billing

  # /etc/cron.d/backup, the same on each machine
  PATH=/usr/local/bin:/usr/bin:/bin
  0 3 * * *  root  dmutex lock nightly --once daily --max-hold 2h -- /usr/local/bin/backup`

func newLockCommand(streams Streams) *cobra.Command {
	o := lockOptions{stopTimeout: defaultStopTimeout}
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "lock NAME... [-- CMD ARGS...]",
		Short: "Run a command while holding a lock",
		Long:  lockHelp, Example: lockExamples,
		Args: func(cmd *cobra.Command, args []string) error { return o.arguments(args, cmd.ArgsLenAtDash()) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.check(cmd.Flags(), wait); err != nil {
				return err
			}
			files, err := filesOf(streams)
			if err != nil {
				return err
			}
			return runLock(cmd.Context(), &o, files)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVarP(&o.shared, "shared", "s", false, "hold the lock together with other readers")
	flags.VarPF(negated{&o.shared}, "exclusive", "x", "exclude all other holders; this is the default, and the last of -s and -x applies").NoOptDefVal = "true"
	flags.IntVar(&o.limit, "limit", 0, fmt.Sprintf("let up to `N` commands hold the lock at a time, at most %d", dmutex.MaxLimit))
	flags.DurationVar(&wait, "wait", 0, "give up after this time, such as 30s; the default is to wait forever, "+
		"but only 2s for an agent that has never responded")
	flags.BoolVar(&o.try, "try", false, "give up immediately if the lock is held, and after a second if no agent responds")
	flags.BoolVar(&o.requireToken, "require-token", false, "do not start CMD without a fencing token")
	flags.StringVar(&o.label, "label", "", "text that describes the holder on all nodes, at most 128 bytes; the default is the first three words of CMD")
	flags.DurationVar(&o.grace, "grace", 0, "time between SIGTERM and SIGKILL if the lock is about to be lost; "+
		"the default is 1/12 of the lease TTL (250ms), and the maximum is 1/4")
	flags.Var((*daysValue)(&o.stopTimeout), "stop-timeout", "time between SIGTERM and SIGKILL while the lock is still held, as at --max-hold")
	flags.StringVar(&o.once, "once", "", "skip CMD if it has succeeded on any machine in this `PERIOD`, such as daily, hourly or 15m")
	flags.IntVar(&o.attempts, "attempts", status.DefaultAttempts, "with --once, start CMD at most `N` times in each period; 1 means at most once")
	flags.Var((*daysValue)(&o.maxHold), "max-hold", "terminate CMD after this time, such as 2h, and exit with 124; SIGKILL follows SIGTERM after --stop-timeout")
	flags.IntVar(&o.busyStatus, "busy-status", exitBusy, "exit status if another caller holds the lock, in case CMD itself uses 75; 0 also suppresses the message")
	o.health.define(flags)
	o.agent.define(flags, streams.Host)
	cmd.InitDefaultHelpFlag()
	help := flags.Lookup("help")
	help.Value = lockHelpFlag{help.Value, flags}
	return cmd
}

// arguments separates the names from CMD. dash is the number of arguments before "--", or -1 if
// there is no "--".
func (o *lockOptions) arguments(args []string, dash int) error {
	if dash == 0 && len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "--" {
		// NAME begins with a dash, so it follows the first "--". CMD follows a second one.
		dash = slices.Index(args, "--")
		if dash > 0 {
			args = slices.Delete(slices.Clone(args), dash, dash+1)
		}
	}
	before := args
	if dash >= 0 {
		before = args[:dash]
		o.command = args[dash:]
	}
	switch {
	case o.once == "--":
		return usageErrorf("--once needs a period, as in --once daily")
	case len(before) == 0:
		return usageErrorf("lock needs the NAME of a lock; see dmutex lock --help")
	case len(before) > 1 && dash < 0:
		return usageErrorf(`unexpected %q: %s, or "dmutex lock NAME -- sh -c 'LINE'" for a line of shell code`, before[1], dashAdvice)
	case dash >= 0 && len(o.command) == 0, dash >= 0 && o.command[0] == "":
		return usageErrorf("there is no command after --")
	}
	o.names = before
	return cmp.Or(o.checkNames(), o.checkOtherSyntax())
}

func (o *lockOptions) checkNames() error {
	if len(o.names) > runner.MaxLocks {
		return usageErrorf("there are %d names: a command can hold at most %d locks", len(o.names), runner.MaxLocks)
	}
	for i, name := range o.names {
		if err := checkName("lock name", name, 1, dmutex.MaxLockNameBytes); err != nil {
			return err
		}
		if slices.Contains(o.names[:i], name) {
			return usageErrorf("%s is named twice: name each lock once", name)
		}
	}
	return nil
}

// subject names the locks in a message.
func (o *lockOptions) subject() string { return strings.Join(o.names, ", ") }

// check validates the options and fills in the defaults.
func (o *lockOptions) check(flags *pflag.FlagSet, wait time.Duration) error {
	needsCommand := o.isJob() || o.maxHold > 0
	switch {
	case flags.Changed("wait") && o.try:
		return usageErrorf("--try and --wait exclude each other")
	case wait < 0:
		return usageErrorf("--wait %v: a time cannot be negative", wait)
	case flags.Changed("grace") && o.grace <= 0:
		return usageErrorf("--grace %v: it must be more than 0", o.grace)
	case needsCommand && len(o.command) == 0:
		return usageErrorf("a job with --once or --max-hold needs a command: write -- CMD after the flags")
	case o.busyStatus < 0 || o.busyStatus > 255:
		return usageErrorf("--busy-status %d: a status is 0 to 255", o.busyStatus)
	case flags.Changed("wait") && wait == 0:
		o.try = true // A wait of zero could never succeed.
	case flags.Changed("wait"):
		o.wait = &wait
	}
	if err := cmp.Or(o.checkJob(flags), o.checkKind(flags), o.health.check(flags, o.command)); err != nil {
		return err
	}
	if !flags.Changed("label") {
		o.label = label(o.command)
	}
	if err := checkName("label", o.label, 0, dmutex.MaxLabelBytes); err != nil {
		return err
	}
	var err error
	if o.enclosing, err = enclosingLeases(); err != nil {
		return err
	}
	return o.agent.complete() // This comes last, because it may wait for a name server.
}

// checkGrace validates --grace, which depends on the agent's lease TTL.
func (o *lockOptions) checkGrace(ttl time.Duration) error {
	if limit := ttl / 4; o.grace > limit {
		return usageErrorf("--grace %v is too long for a lease TTL of %v: choose at most %v", o.grace, ttl, limit)
	}
	return nil
}

// checkKind refuses the combinations that a shared lock, a semaphore or several locks do not
// support.
func (o *lockOptions) checkKind(flags *pflag.FlagSet) error {
	several := len(o.names) > 1
	validLimit := 1 <= o.limit && o.limit <= dmutex.MaxLimit
	oneMutex := !o.shared && o.limit <= 0 && !several
	switch {
	case flags.Changed("limit") && !validLimit:
		return usageErrorf("--limit %d: choose 1 to %d", o.limit, dmutex.MaxLimit)
	case o.limit > 0 && o.shared:
		return usageErrorf("--shared and --limit exclude each other: use --shared for any number of readers, or --limit for a semaphore")
	case o.limit > 0 && several:
		return usageErrorf("--limit applies to one lock: nest the commands in the order of their names, " +
			`as in "dmutex lock a --limit 5 -- dmutex lock b -- CMD"`)
	case o.isJob() && !oneMutex:
		return usageErrorf("--once needs one exclusive lock, so it cannot be combined with --shared, --limit or several names: " +
			`give the job a lock of its own, as in "dmutex lock JOB --once daily -- dmutex lock ... -- CMD"`)
	case o.shared && o.requireToken:
		return usageErrorf("a shared lock has no fencing token, because readers would fence each other off: remove --require-token or --shared")
	}
	return nil
}

// negated is a boolean flag that stores its opposite in the variable of another flag.
type negated struct{ other *bool }

// Set implements pflag.Value.
func (n negated) Set(text string) error {
	value, err := strconv.ParseBool(text)
	*n.other = !value
	return err
}

// String implements pflag.Value.
func (negated) String() string { return "false" } // The help then shows no default.

// Type implements pflag.Value.
func (negated) Type() string { return "bool" }

// applyBusyStatus gives the error of a busy lock the status of --busy-status. It returns any other
// error unchanged.
func (o *lockOptions) applyBusyStatus(err error) error {
	failure, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok || failure.Code != client.CodeBusy:
		return err
	case o.busyStatus == exitOK:
		return &exitError{status: exitOK}
	}
	return &exitError{status: o.busyStatus, err: failure}
}

// checkName validates a name as the agent would, so that a mistake is reported even if no agent is
// running.
func checkName(what, text string, least, most int) error {
	if err := proxy.CheckName(what, text, least, most); err != nil {
		return usageErrorf("%w", err)
	}
	return nil
}

// lockFiles are the streams that the command inherits.
type lockFiles struct{ in, out, err *os.File }

func filesOf(streams Streams) (lockFiles, error) {
	out, okOut := streams.Out.(*os.File)
	errFile, okErr := streams.Err.(*os.File)
	if streams.In == nil || !okOut || !okErr {
		return lockFiles{}, errors.New("lock needs files as standard streams, for the command to inherit")
	}
	return lockFiles{streams.In, out, errFile}, nil
}
