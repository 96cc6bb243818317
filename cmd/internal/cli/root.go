package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/transport/advice"
)

// The exit statuses that are not those of a command that was run. They follow
// sysexits.h and the shells.
const (
	exitOK          = 0
	exitFailure     = 1
	exitUsage       = 64
	exitUnavailable = 69  // no quorum, or no agent
	exitLost        = 70  // the lock was lost while the command ran
	exitBusy        = 75  // somebody else has the lock
	exitOverdue     = 124 // the command took longer than --max-hold; the same as that of timeout(1)
	exitSignal      = 128 // plus the number of the signal
)

// Streams are the standard streams of a command. In is a file, and Out and Err
// are files where a program is to inherit them.
type Streams struct {
	In       *os.File
	Out, Err io.Writer
}

// exitError ends the program with a status. A nil err prints nothing more.
type exitError struct {
	status int
	err    error
	death  runner.Death // by which the program ends instead, where it can
}

// endedBy is the end of a program by a signal that it has caught.
func endedBy(sig os.Signal) *exitError {
	s, _ := sig.(syscall.Signal)
	return &exitError{status: exitSignal + int(s), death: runner.Death{Signal: s}}
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit status %d", e.status)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usageErrorf reports a wrong call of the program.
func usageErrorf(format string, args ...any) error {
	return &exitError{status: exitUsage, err: fmt.Errorf(format, args...)}
}

// Main runs the program with the arguments and the standard streams of this process, and returns
// its exit status. It blocks until the command is over. When a signal has ended the command of a
// lock, this process dies of it too.
func Main() int {
	status, death := execute(context.Background(), os.Args[1:], Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
	runner.Die(death)
	return status
}

// execute runs the program with args, without the program's name. The end of ctx ends the
// commands that run for long.
func execute(ctx context.Context, args []string, streams Streams) (status int, death runner.Death) {
	if status, is := runner.Helper(args, streams.Err); is {
		return status, death
	}
	root := newRootCommand(streams)
	root.SetArgs(args)
	err := knownCommand(root, args)
	if err == nil {
		err = root.ExecuteContext(ctx)
	}
	if err == nil {
		return exitOK, death
	}
	exit, ok := errors.AsType[*exitError](err)
	if !ok {
		exit = &exitError{status: exitFailure, err: err}
	}
	if exit.err != nil {
		printLastError(streams.Err, exit.err)
	}
	return exit.status, exit.death
}

// knownCommand refuses what is no command: with --help behind it, it would look
// like one.
func knownCommand(root *cobra.Command, args []string) error {
	if len(args) > 0 && args[0] == "help" {
		args = args[1:]
	}
	if len(args) == 0 || strings.HasPrefix(args[0], "-") || args[0] == "completion" || strings.HasPrefix(args[0], "__complete") {
		return nil
	}
	for _, cmd := range root.Commands() {
		if cmd.Name() == args[0] {
			return nil
		}
	}
	return usageErrorf("unknown command %q; see dmutex --help", args[0])
}

// printError prints an error, and joined errors one a line.
func printError(w io.Writer, err error) {
	for _, fault := range splitFaults(err) {
		for line := range strings.Lines(advice.Add(fault).Error()) {
			_, _ = fmt.Fprintln(w, errorPrefix+plainText(ownWords(strings.TrimSpace(line))))
		}
	}
}

// errorPrefix begins what this program says of errors; those of the library have it already.
const errorPrefix = "dmutex: "

// ownWords leaves the library's name out of an error's text.
func ownWords(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, errorPrefix), ": "+errorPrefix, ": ")
}

// usageArgs makes what check says a usage error.
func usageArgs(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageErrorf("%w; see %s --help", err, cmd.CommandPath())
		}
		return nil
	}
}

func newRootCommand(streams Streams) *cobra.Command {
	root := &cobra.Command{
		Use:   "dmutex",
		Short: "Locks for programs on many machines",
		Long: `dmutex gives a named lock to one program at a time, on whichever machine it runs. There is
an agent on each machine, and "dmutex lock" runs a command while it holds a lock.`,
		Example: `  dmutex lock nightly -- ./backup.sh                # run it on one machine at a time
  dmutex lock nightly --once 12h -- ./backup.sh     # in the cron of all machines: one of them runs it
  dmutex locks nightly:done                         # did it run, where, and when?
  dmutex status                                     # is all well, and who has which lock?`,
		Version:       versionText(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          usageArgs(cobra.NoArgs),
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("{{.Name}} {{.Version}}\n")
	root.SetIn(streams.In)
	root.SetOut(streams.Out)
	root.SetErr(streams.Err)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usageErrorf("%w; see %s --help", err, cmd.CommandPath())
	})
	agent, lock, locks, unlock := newAgentCommand(streams), newLockCommand(streams), newLocksCommand(streams), newUnlockCommand(streams)
	completeSettings(agent)
	completeLocks(lock, locks, unlock)
	root.AddCommand(agent, lock, newKeygenCommand(streams), newManCommand(),
		locks, newMembersCommand(streams), newTreeCommand(streams), newStatusCommand(streams), newEventsCommand(streams), unlock, newVersionCommand())
	return root
}

// isTerminal reports whether w is a terminal. The null device is a character device too, so it is
// excluded explicitly.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}
