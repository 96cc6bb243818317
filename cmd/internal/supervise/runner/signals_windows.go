package runner

import (
	"os"
	"os/signal"
	"syscall"
)

// Signals catches the signals that terminate a program, and delivers them on the channel until stop
// is called.
func Signals() (signals chan os.Signal, stop func()) {
	signals = make(chan os.Signal, 16)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	return signals, func() { signal.Stop(signals) }
}

// SurviveReloads does nothing on this system, where no signal reloads a server.
func SurviveReloads(syscall.Signal) (isReload func(os.Signal) bool) {
	return func(os.Signal) bool { return false }
}

// Die does nothing on this system. The exit status shows the signal instead.
func Die(Death) {}

// IgnoreTerminalInput does nothing on this system.
func IgnoreTerminalInput() {}

// StopSignals returns the values of [Config].StopSignal by their names. Ctrl-Break takes the place
// of SIGTERM, and cannot reach the command alone.
func StopSignals() map[string]syscall.Signal { return map[string]syscall.Signal{"TERM": 0} }
