package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// unified selects the hierarchy of cgroup v2, in place of a controller of cgroup v1.
	unified = ""
)

// A cgroup is the directory of a control group.
type cgroup string

// onlyCgroupV2 reports whether the machine has no hierarchies of cgroup v1.
func onlyCgroupV2() bool {
	_, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers"))
	return err == nil
}

// newCgroup creates a child of this program's cgroup in the hierarchy of a controller.
func newCgroup(controller string, undo *cleanup) (cgroup, error) {
	mount := filepath.Join(cgroupRoot, controller)
	if controller == unified && !onlyCgroupV2() {
		mount = filepath.Join(cgroupRoot, "unified")
	}
	memberships, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(memberships)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // The ID, the controllers and the path.
		if slices.Contains(strings.Split(fields[1], ","), controller) {
			return cgroup(filepath.Join(mount, fields[2])).newChild(undo)
		}
	}
	return "", fmt.Errorf("no cgroup hierarchy is mounted at %s", mount)
}

func (c cgroup) newChild(undo *cleanup) (cgroup, error) {
	dir, err := os.MkdirTemp(string(c), "dmutex-compare-")
	if err != nil {
		return "", fmt.Errorf("create a cgroup: %w", err)
	}
	undo.add(cgroup(dir).remove)
	return cgroup(dir), nil
}

func (c cgroup) set(file, value string) error {
	return os.WriteFile(filepath.Join(string(c), file), []byte(value), 0o600)
}

// enter returns a command line that runs another one in the cgroup.
func (c cgroup) enter(args []string) []string {
	return slices.Concat([]string{"sh", "-c", `echo $$ > "$0/cgroup.procs" && exec "$@"`, string(c)}, args)
}

// kill kills all processes, even frozen ones. It works only with cgroup v2.
func (c cgroup) kill() error { return c.set("cgroup.kill", "1") }

// remove kills the processes of the cgroup, and removes it once they have exited.
func (c cgroup) remove() error {
	return poll(context.Background(), patience, 20*time.Millisecond, func() error {
		// A process in a cgroup v1 is also in the cgroup v2 of its host, where it is killed.
		killed := c.kill()
		if err := os.Remove(string(c)); err != nil {
			return errors.Join(err, killed)
		}
		return nil
	})
}
