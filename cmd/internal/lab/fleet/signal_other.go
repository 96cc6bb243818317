//go:build !windows

package fleet

import (
	"os"
	"os/exec"
)

// allowSignals does nothing, because every process on this system can receive signals.
func allowSignals(*exec.Cmd) {}

func sendSignal(p *os.Process, s os.Signal) error { return p.Signal(s) }
