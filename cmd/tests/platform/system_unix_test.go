//go:build unix

package platform

import (
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// The script runs a program with arguments. Its last line keeps the shell from replacing itself.
const (
	scriptName   = "job.sh"
	scriptFormat = "#!/bin/sh\n'%s' %s\nexit\n"
)

// pause stops all threads of a process.
func pause(t testing.TB, p *fleet.Process) {
	t.Helper()
	must(t, p.Signal(syscall.SIGSTOP))
}

func scriptsLeaveTheGroup() bool { return false }
