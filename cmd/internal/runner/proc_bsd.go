//go:build unix && !linux && !darwin

package runner

import "errors"

// This system has no release, and its processes cannot be listed. The command's group therefore
// counts as running for as long as the kernel knows it.

func (procStat) running() bool { return true }

func readStat(int) (procStat, error) { return procStat{}, errors.ErrUnsupported }

func scanProcesses(func(procStat)) (complete bool) { return false }
