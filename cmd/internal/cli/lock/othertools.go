package lock

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/x/period"
)

// This file explains to users of flock(1) and "consul lock" what to type. The flags are those of
// flock in util-linux 2.38, and of https://developer.hashicorp.com/consul/commands/lock. It also
// covers the flags of Docker's health checks that lock lacks.

// dashAdvice is the advice for a command that follows the name of the lock directly.
const dashAdvice = `write -- before the command, as in "dmutex lock NAME -- CMD"`

// otherFlagAdvice returns what to write in place of a flag of those programs, or "" for any other
// word.
func otherFlagAdvice(flag string) string {
	switch flag {
	case "-n":
		return "write --try to fail if the lock is held, as with flock -n, " +
			"or --limit N to admit N holders, as with consul lock -n"
	case "--nonblock", "--nonblocking", "--nb":
		return "write --try, and add --busy-status 1 for the exit status of flock"
	case "-w", "--timeout", "-timeout", "-try":
		return "write --wait and a time with its unit, as in --wait 10s"
	case "-E", "--conflict-exit-code":
		return "write --busy-status STATUS"
	case "-e":
		return "write -x, or omit it"
	case "-c", "--command", "-shell":
		return `no shell runs the command, so write "dmutex lock NAME -- sh -c 'LINE'" if you need one`
	case "-u", "--unlock":
		return `the lock is released when the command exits; to stop another holder, write "dmutex unlock NAME"`
	case "-o", "--close":
		return "write --leave-background, so that the command's background processes do not keep the lock"
	case "-F", "--no-fork":
		return "omit it, because lock must keep running to renew the lease"
	case "--verbose", "-verbose":
		return `omit it; at a terminal, lock says why it waits, and "dmutex events" shows for how long`
	case "-V", "--version":
		return `write "dmutex version"`
	case "-limit", "-shared", "-wait", "-ttl", "-once", "-attempts":
		return "write -" + flag
	case "-name":
		return "write --label TEXT"
	case "-child-exit-code", "-pass-stdin", "-monitor-retry":
		return "omit it, because lock always passes on standard input and the exit status, " +
			"and retries until the lease ends"
	case "-http-addr":
		return "write --api HOST:PORT"
	case "-token", "-token-file":
		return "write --api-token-file FILE"
	case "-ca-file", "-ca-path":
		return "write --api-ca-file FILE"
	case "-datacenter", "-namespace", "-partition", "-stale", "-client-cert", "-client-key", "-tls-server-name":
		return "omit it, because --api selects the cluster and --api-token-file identifies the caller"
	case "--health-timeout":
		return "omit it, because --health-interval is also the time limit of each check"
	case "--health-start-interval":
		return "omit it, because --health-interval also applies in the start period"
	}
	return ""
}

// ExplainFlag adds advice to the error of parsing the flags in args.
func ExplainFlag(err error, args []string) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return explainValue(invalid)
	}
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	dash := slices.Index(args, "--")
	if dash >= 0 {
		args = args[:dash]
	}
	for _, arg := range args {
		flag := otherFlagOf(arg, unknown)
		if advice := otherFlagAdvice(flag); advice != "" {
			err = fmt.Errorf("lock has no flag %s: %s", flag, advice)
			break
		}
	}
	if dash < 0 {
		return fmt.Errorf("%w; %s", err, dashAdvice)
	}
	return err
}

func isPastedFlag(name string) bool {
	return strings.HasPrefix(name, "—") || strings.HasPrefix(name, "–")
}

// otherFlagOf returns the flag in an argument as otherFlagAdvice spells it.
func otherFlagOf(arg string, unknown *pflag.NotExistError) string {
	flag, _, _ := strings.Cut(arg, "=")
	letters, isFlag := strings.CutPrefix(flag, "-")
	switch {
	case !isFlag || otherFlagAdvice(flag) != "":
		return flag
	case flag == "--"+unknown.GetSpecifiedName(): // Consul accepts its flags with two dashes too.
		return letters
	}
	letters = strings.TrimLeft(letters, "sx") // Short flags can be combined, as in -xn and -w10.
	return "-" + letters[:min(1, len(letters))]
}

// explainValue adds advice to the error about the value of a flag.
func explainValue(invalid *pflag.InvalidValueError) error {
	flag := invalid.GetFlag().Name
	value := invalid.GetValue()
	_, notNumber := strconv.ParseFloat(value, 64)
	switch {
	case slices.Contains([]string{"wait", "ttl"}, flag) && notNumber == nil:
		return fmt.Errorf("a time needs its unit: write --%s %ss", flag, value)
	case flag == "try" && isDuration(value):
		return errTryWithTime(value)
	case flag == "help":
		return invalid.Unwrap()
	}
	return invalid
}

func isDuration(word string) bool {
	d, err := time.ParseDuration(word)
	return err == nil && d > 0
}

func errTryWithTime(duration string) error {
	return fmt.Errorf("--try takes no time: write --wait %s instead", duration)
}

// helpFlag is the flag --help of the lock command. In "dmutex lock NAME df -h", the flag is
// meant for the command. Printing the help would then report success although the command has not
// run.
type helpFlag struct {
	pflag.Value

	flags *pflag.FlagSet
}

// Set implements pflag.Value.
func (h helpFlag) Set(text string) error {
	if h.flags.NArg() > 1 {
		return fmt.Errorf("unexpected %q: %s", h.flags.Arg(1), dashAdvice)
	}
	return h.Value.Set(text)
}

// checkOtherSyntax refuses arguments that are valid here, but mean something else to those
// programs.
func (o *options) checkOtherSyntax() error {
	names := o.names
	if _, err := strconv.ParseUint(names[0], 10, 8); err == nil && len(o.command) == 0 {
		return exit.Usagef(`lock cannot hold a lock through the file descriptor %s: write "dmutex lock NAME -- CMD", `+
			"and move the protected commands into CMD", names[0])
	}
	if isRelativePath(names[0]) {
		return exit.Usagef("%s is the name of a lock and not a file, "+
			"so another path to the same file would be another lock: "+
			"write a plain name, or the same absolute path everywhere", names[0])
	}
	if len(names) == 1 {
		return nil
	}
	if i := slices.IndexFunc(names, isDuration); i >= 0 && o.try {
		return exit.Usagef("%w", errTryWithTime(names[i]))
	}
	if zoned := o.once + " " + names[len(names)-1]; o.once != "" && isPeriod(zoned) {
		return exit.Usagef("the time zone is part of the period: write --once '%s'", zoned)
	}
	if i := slices.IndexFunc(names, isPastedFlag); i >= 0 {
		return exit.Usagef("%q begins with a typographic dash: write -- before the name of a flag", names[i])
	}
	// "dmutex lock deploy ssh host -- reboot" must not acquire three locks and reboot this machine.
	if startsCommand(names[1]) {
		return exit.Usagef("%q looks like a command: "+
			"write -- before it if it is one, or reorder the names so that it is not the second one", names[1])
	}
	return nil
}

// startsCommand reports whether a word is a program, a relative path or the assignment of a
// variable.
func startsCommand(word string) bool {
	_, _, err := runner.Find(word)
	return err == nil || isRelativePath(word) || strings.Contains(word, "=")
}

func isPeriod(text string) bool {
	_, err := period.Parse(text)
	return err == nil
}

// cronFields is the number of words in a cron expression.
const cronFields = 5

// isCronField reports whether a period is only the first word of a cron expression. The shell may
// have replaced a * by a file name, so any word that is no period counts.
func isCronField(text string) bool {
	return text != "" && !strings.Contains(text, " ") && !isPeriod(text)
}

func isRelativePath(word string) bool {
	return strings.HasPrefix(word, "./") || strings.HasPrefix(word, "../")
}
