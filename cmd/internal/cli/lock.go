package cli

import (
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/dmutex"
)

// outerLocks is the variable that tells a command all locks that it runs under, each on a
// line with its hold in front. What the command leaves behind keeps the variable for longer
// than the lock, so a name alone would say nothing.
const outerLocks = envPrefix + "LOCKS"

// lockOptions are what a call of dmutex lock asks for.
type lockOptions struct {
	name         string
	command      []string // empty: hold until standard input is closed
	wait         *time.Duration
	try          bool
	requireToken bool
	label        string
	grace        time.Duration // 0: T/12
	once         time.Duration // 0: each time
	busyStatus   int
	maxHold      time.Duration // 0: as long as the command takes
	agent        apiAccess
}

const lockHelp = `lock waits until it has the lock NAME, runs CMD, and gives the lock back when CMD has
ended. It asks the agent on this machine. CMD gets standard input (also a terminal),
output and signals untouched, and

  DMUTEX_LOCK    the name of the lock
  DMUTEX_LOCKS   all locks that CMD runs under, each on a line with its hold in front:
                 CMD cannot take these again
  DMUTEX_TOKEN   the fencing token, a number that rises from holder to holder. After
                 members start or restart it can be empty, unless you pass
                 --require-token, and it can be lower if their wall clocks were wrong

For a job that runs on one of many machines, put the same line with --once into the cron
of each. One machine runs CMD. The others wait until it has succeeded, then exit with 0
and print nothing. If CMD fails or is interrupted, or its machine dies, the next machine
runs it. Only the agent that ran CMD remembers the success, and only while that agent runs
and is connected. CMD can therefore run more than once, and must be safe to repeat.

  dmutex locks NAME:done                  did it run, where, and when?
  dmutex unlock --force --yes NAME:done   let it run again

Give --once less than the time between two runs, and more than the machines' clocks may
differ, such as 12h for a nightly job. A job also counts as done for a while after it ends.
That period is --once or one minute, whichever is shorter, plus 6 seconds (twice --ttl). A run
that is due in that period is skipped.

Without CMD, lock holds the lock until its standard input is closed or a signal comes.
(Background jobs in scripts often have /dev/null there, which is closed at once.)

What CMD leaves running in the background is not waited for, unless a signal ended CMD:
then that is ended first. HUP and INT stay ignored in CMD if they were ignored in lock
(nohup); other signals do not.

If the lock is about to be lost, for instance because this machine is cut off, all that
CMD has started is ended before anybody else can get the lock: SIGTERM at the deadline -
2G, SIGKILL at the deadline - G. This does not depend on the agent, and a guard process
does it if lock itself is stopped or killed. If somebody ends the lock by force (dmutex
unlock), it is SIGKILL at once. A job that is suspended (Ctrl-Z) keeps its lock until it
is continued or ended, also by --max-hold; a lock command that is stopped alone loses it.

On Linux, CMD survives a quick restart of an agent that has a state directory, and a lock
command that waits keeps its place. The agent must be back within about 2 seconds (2/3 of
the lease TTL). If CMD exits during the restart, lock waits for the agent in order to
release the lock, but not beyond the deadline.

After the lock is lost, these may still run:

  - processes that left CMD's process group (setsid, timeout, set -m), if lock and guard
    were both killed with SIGKILL
  - CMD, if lock, guard and agent are all stopped or gone
  - processes that this user may not kill (sudo), if the agent is gone too
  - work that CMD has given to others: a daemon, another machine
  - all of this, for a moment, after it was paused as a whole (SIGSTOP, a paused machine):
    only the token tells that it is late
  - on macOS and Windows, where there is no guard: CMD, if lock itself was killed, and
    what CMD has started, after CMD was ended

If NAME begins with -, write one more -- before it: dmutex lock -- -x -- CMD

Exit status: that of CMD, or 128 + n if signal n ended CMD. With --once it is also 128 + n if
lock received signal n (HUP, INT, QUIT or TERM) and CMD then exited with 0. Otherwise:

  64    wrong usage
  69    no quorum, or no agent answers
  70    the lock was lost while CMD ran, and CMD was ended
  75    somebody else has the lock (--try, --wait), unless --busy-status says otherwise
  124   CMD took longer than --max-hold, and was ended
  126   CMD cannot be executed
  127   CMD was not found, or something that it needs`

const lockExamples = `  dmutex lock nightly -- ./backup.sh
  dmutex lock nightly --wait 30s -- sh -c 'echo "token $DMUTEX_TOKEN"'
  dmutex lock nightly --try -- true || echo "busy: $?"

  # /etc/cron.d/backup, the same on each machine
  PATH=/usr/local/bin:/usr/bin:/bin
  0 3 * * *  root  dmutex lock nightly --once 12h -- /usr/local/bin/backup`

func newLockCommand(streams Streams) *cobra.Command {
	var o lockOptions
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "lock NAME [-- CMD ARGS...]",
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
	flags.DurationVar(&wait, "wait", 0, "give up after this time, like 30s; default: wait for ever, "+
		"but no more than 2s for an agent that has not answered yet")
	flags.BoolVar(&o.try, "try", false, "give up at once when somebody has the lock; wait a second if no agent answers")
	flags.BoolVar(&o.requireToken, "require-token", false, "start CMD only once there is a fencing token")
	flags.StringVar(&o.label, "label", "", "text that all nodes show for the holder, at most 128 bytes; default: the first three words of CMD")
	flags.DurationVar(&o.grace, "grace", 0, "G, time between SIGTERM and SIGKILL when the lock is lost, at most T/4; default T/12")
	o.defineJob(flags)
	o.agent.define(flags)
	return cmd
}

// arguments takes NAME and CMD apart. dash is the number of arguments before
// "--", -1 when there is none.
func (o *lockOptions) arguments(args []string, dash int) error {
	if dash == 0 && len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "--" {
		// A name that would be read as a flag in front of --; CMD has a -- of its own.
		if dash = slices.Index(args, "--"); dash > 0 {
			args = slices.Delete(slices.Clone(args), dash, dash+1)
		}
	}
	before := args
	if dash >= 0 {
		before, o.command = args[:dash], args[dash:]
	}
	switch {
	case len(before) == 0:
		return usageErrorf("lock needs the NAME of a lock; see dmutex lock --help")
	case len(before) > 1:
		return usageErrorf(`unexpected %q: write -- before the command, as in "dmutex lock NAME -- CMD"`, before[1])
	case dash >= 0 && len(o.command) == 0, dash >= 0 && o.command[0] == "":
		return usageErrorf("there is no command behind --")
	}
	o.name = before[0]
	return checkName("lock name", o.name, 1, dmutex.MaxLockNameBytes)
}

// check completes the options and refuses those that cannot be meant.
func (o *lockOptions) check(flags *pflag.FlagSet, wait time.Duration) error {
	switch {
	case flags.Changed("wait") && o.try:
		return usageErrorf("--try and --wait exclude each other")
	case wait < 0:
		return usageErrorf("--wait %v: a time cannot be negative", wait)
	case flags.Changed("grace") && o.grace <= 0:
		return usageErrorf("--grace %v: it must be more than 0", o.grace)
	case flags.Changed("wait") && wait == 0:
		o.try = true // the shortest wait that can succeed
	case flags.Changed("wait"):
		o.wait = &wait
	}
	if err := errors.Join(o.checkJob(flags), o.agent.complete(os.Getenv)); err != nil {
		return err
	}
	if !flags.Changed("label") {
		o.label = label(o.command)
	}
	return checkName("label", o.label, 0, dmutex.MaxLabelBytes)
}

// checkName refuses early what the agent would refuse, so that a typing error
// shows also where no agent runs. The agent decides.
func checkName(what, text string, least, most int) error {
	if err := dmutex.CheckName(what, text, least, most); err != nil {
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
