package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
)

// The limits of a container. The CPU quotas are in microseconds per 100 ms.
const (
	tenthOfCore     = "10000"
	fifthOfCore     = "20000"
	containerMemory = 128 << 20
	readsPerSecond  = 1000
	bytesPerSecond  = 40 << 20
)

const (
	// dataBytes is the size of the file that a job reads.
	dataBytes = 400 << 20
	// readAheadKiB is the amount that one page fault reads. It decides how fast a job evicts other
	// pages, and the default for a loop device depends on the kernel.
	readAheadKiB = 512
)

// A volume is the disk that the containers of all trials share.
type volume struct {
	disk
	data string     // The file that the jobs read.
	turn sync.Mutex // Held by the only trial whose job is under load.
}

func newVolume(ctx context.Context, parent string, undo *cleanup) (_ *volume, err error) {
	dir := filepath.Join(parent, "volume")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	var v volume
	if v.disk, err = newDisk(ctx, dir, undo); err != nil {
		return nil, err
	}
	if err := v.setReadAhead(readAheadKiB, undo); err != nil {
		return nil, err
	}
	v.data, err = v.store("/dev/zero", dataBytes)
	return &v, err
}

// A cgroupLimit is the content of one file of a cgroup.
type cgroupLimit struct{ controller, file, value string }

// containerLimits returns the limits for a load. The limits on reads apply to the given device.
func containerLimits(load, device string) []cgroupLimit {
	memory := strconv.Itoa(containerMemory)
	switch {
	case onlyCgroupV2() && load == loadCPU:
		return []cgroupLimit{{"cpu", "cpu.max", tenthOfCore}}
	case onlyCgroupV2():
		return []cgroupLimit{
			{"cpu", "cpu.max", fifthOfCore},
			{"memory", "memory.max", memory},
			{"io", "io.max", fmt.Sprintf("%s rbps=%d riops=%d", device, bytesPerSecond, readsPerSecond)},
		}
	case load == loadCPU:
		return []cgroupLimit{{"cpu", "cpu.cfs_quota_us", tenthOfCore}}
	default:
		return []cgroupLimit{
			{"cpu", "cpu.cfs_quota_us", fifthOfCore},
			{"memory", "memory.limit_in_bytes", memory},
			{"blkio", "blkio.throttle.read_bps_device", fmt.Sprint(device, " ", bytesPerSecond)},
			{"blkio", "blkio.throttle.read_iops_device", fmt.Sprint(device, " ", readsPerSecond)},
		}
	}
}

// newContainer creates the cgroups for a load, by hierarchy.
func (v *volume) newContainer(load string, undo *cleanup) (map[string]cgroup, error) {
	device, err := v.device()
	if err != nil {
		return nil, err
	}
	groups := make(map[string]cgroup)
	for _, l := range containerLimits(load, device) {
		hierarchy := l.controller
		if onlyCgroupV2() {
			hierarchy = unified
		}
		if groups[hierarchy] == "" {
			if groups[hierarchy], err = newLimitedCgroup(hierarchy, undo); err != nil {
				return nil, err
			}
		}
		if err := groups[hierarchy].set(l.file, l.value); err != nil {
			return nil, err
		}
	}
	return groups, nil
}

// newLimitedCgroup creates a cgroup that can have limits. With cgroup v2, the only parent that may
// have both processes and such children is the root.
func newLimitedCgroup(hierarchy string, undo *cleanup) (cgroup, error) {
	if hierarchy != unified {
		return newCgroup(hierarchy, undo)
	}
	if err := cgroup(cgroupRoot).set("cgroup.subtree_control", "+cpu +memory +io"); err != nil {
		return "", err
	}
	return cgroup(cgroupRoot).newChild(undo)
}

// confine returns a command line that runs another one in the trial's container. As in a real
// container, the program is a copy of its own, whose code competes with the job for memory.
func (t *trial) confine(args []string) ([]string, error) {
	program, err := exec.LookPath(args[0])
	if err != nil {
		return nil, err
	}
	if args[0], err = t.volume.store(program, math.MaxInt64); err != nil {
		return nil, err
	}
	args = slices.Concat(t.launcher, args)
	for _, group := range t.container {
		args = group.enter(args)
	}
	return args, nil
}

// startLoad is the step in which the job puts its container under load.
func startLoad(ctx context.Context, t *trial) error {
	job, err := inspect(t.jobs[0])
	if err != nil {
		return err
	}
	if job.pid == 0 {
		return errLostEarly
	}
	if err := errors.Join(evict(t.volume.data), syscall.Kill(job.pid, syscall.SIGUSR1)); err != nil {
		return err
	}
	_, err = t.watch(ctx, loadTime, func(j jobState) bool { return j.pid == 0 })
	return err
}
