package fleet

import (
	"cmp"
	"os/exec"
	"syscall"
)

// dieWithParent makes the kernel kill the process when the thread that started it exits. This works
// even if the process is paused.
func dieWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
