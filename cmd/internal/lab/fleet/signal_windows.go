package fleet

import (
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/windows"
)

// allowSignals gives the process its own group, because Ctrl-Break is addressed to a group.
func allowSignals(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}

// sendSignal sends Ctrl-Break in place of SIGINT and SIGTERM. A Go program receives it as SIGINT.
func sendSignal(p *os.Process, s os.Signal) error {
	if s == syscall.SIGINT || s == syscall.SIGTERM {
		err := windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(p.Pid))
		return os.NewSyscallError("GenerateConsoleCtrlEvent", err)
	}
	return p.Signal(s)
}
