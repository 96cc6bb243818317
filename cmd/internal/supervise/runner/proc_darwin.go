package runner

import "golang.org/x/sys/unix"

// running reports whether the process can still do anything.
func (s procStat) running() bool { return s.state != 'Z' }

func readStat(pid int) (procStat, error) {
	info, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	if err != nil {
		return procStat{}, err
	}
	return statOf(info), nil
}

// scanProcesses calls f for each process, including zombies. It returns false if it cannot.
func scanProcesses(f func(procStat)) (complete bool) {
	all, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	for i := range all {
		f(statOf(&all[i]))
	}
	return err == nil
}

func statOf(info *unix.KinfoProc) procStat {
	const stopped, zombie = 4, 5 // These are SSTOP and SZOMB in sys/proc.h.
	s := procStat{
		pid:   int(info.Proc.P_pid),
		ppid:  int(info.Eproc.Ppid),
		pgrp:  int(info.Eproc.Pgid),
		state: 'R',
		start: uint64(info.Proc.P_starttime.Nano() / 1000),
	}
	s.session, _ = unix.Getsid(s.pid) // It fails only for a process that has exited.
	switch info.Proc.P_stat {
	case stopped:
		s.state = 'T'
	case zombie:
		s.state = 'Z'
	}
	return s
}
