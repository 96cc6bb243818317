package runner

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// checkCalls returns an error if a sandbox denies a system call that supervises a command, and
// whose failure could not be handled once the command runs. The arguments make the calls harmless.
func checkCalls() error {
	const invalid = -1
	_, _, _, _, recvErr := unix.Recvmsg(invalid, nil, nil, 0)
	return cmp.Or(
		denied("ppoll", errorOf(unix.Poll(nil, 0))),
		denied("prctl", unix.Prctl(unix.PR_SET_PDEATHSIG, ^uintptr(0), 0, 0, 0)),
		denied("recvmsg", recvErr),
		denied("sendmsg", unix.Sendmsg(invalid, nil, nil, nil, 0)),
		denied("setpgid", unix.Setpgid(0, invalid)),
		denied("wait4", errorOf(unix.Wait4(os.Getpid(), nil, unix.WNOHANG, nil))),
	)
}

// denied returns the error of a system call, unless the arguments have caused it.
func denied(call string, err error) error {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EBADF) || errors.Is(err, unix.ECHILD) {
		return nil
	}
	return os.NewSyscallError(call, err)
}

func errorOf[T any](_ T, err error) error { return err }

// checkProc returns an error unless /proc lists the processes of this PID namespace.
func checkProc() error {
	self, err := os.Readlink("/proc/self")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("/proc is not mounted: mount it")
	case err != nil:
		return err
	case self != strconv.Itoa(os.Getpid()):
		return errors.New("/proc belongs to another PID namespace: mount it again in this namespace")
	}
	dir, err := os.Open("/proc")
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	return errorOf(dir.Readdirnames(1))
}

// Check returns an error if this process cannot observe all processes of its PID namespace, or
// cannot tell that they run on this machine.
func (p Processes) Check() error {
	switch err := checkProc(); {
	case err != nil:
		return err
	case p.StartTime(1) == 0:
		return errors.New("/proc hides the processes of other users: " +
			"mount it without hidepid (ProtectProc for systemd), or add this user to its group")
	case BootID() == "":
		return errors.New("/proc hides the boot ID: mount it without subset=pid (ProcSubset for systemd)")
	}
	return nil
}
