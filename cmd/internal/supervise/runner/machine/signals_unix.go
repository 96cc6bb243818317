//go:build unix

package machine

import "syscall"

// isForCommand reports whether a signal has a meaning only for the command's own process.
func isForCommand(sig syscall.Signal) bool {
	return sig == syscall.SIGHUP || sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2
}
