//go:build unix

package runner

import (
	"os"
	"os/signal"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
)

// Signals catches the signals that terminate a program, and delivers them on the channel until stop
// is called. Signals that this process inherited as ignored, as with nohup, remain ignored.
func Signals() (signals chan os.Signal, stop func()) {
	signals = make(chan os.Signal, 16)
	caught := []os.Signal{
		unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT, unix.SIGABRT, unix.SIGUSR1, unix.SIGUSR2,
	}
	for _, sig := range caught {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
	return signals, func() { signal.Stop(signals) }
}

// SurviveReloads lets the standby of a server outlive the signals that reload the server, which an
// operator sends on every host. It returns a function that recognizes these signals. The hangup of
// a terminal is not one of them.
func SurviveReloads(stopSignal unix.Signal) (isReload func(os.Signal) bool) {
	hadTerminal := hasTerminal()
	if !hadTerminal && machine.IsReload(unix.SIGHUP, stopSignal) && !signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP) // This covers the time between calls of Signals.
	}
	return func(received os.Signal) bool {
		sig, _ := received.(unix.Signal)
		isHangup := sig == unix.SIGHUP && hadTerminal && !hasTerminal()
		return machine.IsReload(sig, stopSignal) && !isHangup
	}
}

// catchJobControl adds the signals that matter only while a command runs.
func catchJobControl(signals chan os.Signal) {
	signal.Notify(signals, unix.SIGCONT, unix.SIGWINCH)
	for _, sig := range []os.Signal{unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU} {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
}

// IgnoreTerminalInput makes a read from the terminal fail in the background, instead of stopping
// this process.
func IgnoreTerminalInput() { signal.Ignore(unix.SIGTTIN) }

// StopSignals returns the values of [Config].StopSignal by their names.
func StopSignals() map[string]unix.Signal {
	all := make(map[string]unix.Signal)
	for name := range strings.FieldsSeq("HUP INT QUIT TERM USR1 USR2 WINCH") {
		all[name] = unix.SignalNum("SIG" + name)
	}
	return all
}
