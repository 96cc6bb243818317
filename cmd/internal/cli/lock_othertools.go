package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/runner"
)

// This file explains to users of flock(1) and "consul lock" what to type. The flags are those of
// flock in util-linux 2.38, and of https://developer.hashicorp.com/consul/commands/lock.

// otherFlagAdvice returns what to write in place of a flag of those programs, or "" for any other
// word.
func otherFlagAdvice(flag string) string {
	switch flag {
	case "-n":
		return "write --try to fail if the lock is held, as with flock -n, or --limit N to admit N holders, as with consul lock -n"
	case "--nonblock", "--nonblocking", "--nb":
		return "write --try"
	case "-w", "--timeout", "-timeout", "-try":
		return "write --wait and a time with its unit, as in --wait 10s"
	case "-E", "--conflict-exit-code":
		return "write --busy-status STATUS"
	case "-e":
		return "write -x, or omit it"
	case "-c", "--command", "-shell":
		return `no shell runs the command, so write "dmutex lock NAME -- sh -c 'LINE'" if you need one`
	case "-u", "--unlock":
		return `the lock is released when the command exits; to end another program's lease, write "dmutex unlock --force NAME"`
	case "-o", "--close":
		return "omit it, because the command inherits no descriptor of the lock"
	case "-F", "--no-fork":
		return "omit it, because lock must keep running to renew the lease"
	case "--verbose", "-verbose":
		return `omit it; at a terminal, lock says why it waits, and "dmutex events" shows for how long`
	case "-limit", "-shared", "-wait":
		return "write -" + flag
	case "-name":
		return "write --label TEXT"
	case "-child-exit-code", "-pass-stdin", "-monitor-retry":
		return "omit it, because lock always passes on standard input and the exit status, and retries until the lease ends"
	case "-http-addr":
		return "write --api HOST:PORT"
	case "-token", "-token-file":
		return "write --api-token-file FILE"
	}
	return ""
}

// explainLockFlag adds advice to the error of parsing the flags in args.
func explainLockFlag(err error, args []string) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		if _, notNumber := strconv.ParseFloat(invalid.GetValue(), 64); notNumber == nil && invalid.GetFlag().Name == "wait" {
			return fmt.Errorf("a time needs its unit: write --wait %ss", invalid.GetValue())
		}
		return err
	}
	if _, unknown := errors.AsType[*pflag.NotExistError](err); !unknown {
		return err
	}
	dash := slices.Index(args, "--")
	if dash >= 0 {
		args = args[:dash]
	}
	for _, arg := range args {
		flag, _, _ := strings.Cut(arg, "=")
		if letters, ok := strings.CutPrefix(flag, "-"); ok && otherFlagAdvice(flag) == "" {
			letters = strings.TrimLeft(letters, "sx") // Short flags can be combined, as in -xn and -w10.
			flag = "-" + letters[:min(1, len(letters))]
		}
		if advice := otherFlagAdvice(flag); advice != "" {
			err = fmt.Errorf("lock has no flag %s: %s", flag, advice)
			break
		}
	}
	if dash < 0 {
		return fmt.Errorf(`%w; write -- before the command, as in "dmutex lock NAME -- CMD"`, err)
	}
	return err
}

// checkOtherSyntax refuses arguments that are valid here, but mean something else to flock(1).
func checkOtherSyntax(names, command []string) error {
	if _, err := strconv.ParseUint(names[0], 10, 8); err == nil && len(command) == 0 {
		return usageErrorf(`lock cannot hold a lock through the file descriptor %s: write "dmutex lock NAME -- CMD", `+
			"and move the protected commands into CMD", names[0])
	}
	if len(names) == 1 {
		return nil
	}
	// "dmutex lock deploy ssh host -- reboot" must not acquire three locks and reboot this machine.
	if startsCommand(names[1]) {
		return usageErrorf("%q looks like a command: write -- before it if it is one, or reorder the names so that it is not the second one", names[1])
	}
	return nil
}

// startsCommand reports whether a word is a program, a relative path or the assignment of a
// variable.
func startsCommand(word string) bool {
	_, _, err := runner.Find(word)
	return err == nil || strings.HasPrefix(word, "./") || strings.HasPrefix(word, "../") || strings.Contains(word, "=")
}
