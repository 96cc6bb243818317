//go:build unix && !linux && !darwin

package runner

import "errors"

// dmutex is not released for this system, and cannot list its processes. The command's group
// therefore counts as running for as long as it exists.

func (procStat) running() bool { return true }

func readStat(int) (procStat, error) { return procStat{}, errors.ErrUnsupported }

func scanProcesses(func(procStat)) (complete bool) { return false }
