package fleet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

// Stop pauses an agent with SIGSTOP.
func (f *Fleet) Stop(name string) error { return f.signal(name, syscall.SIGSTOP) }

// Continue resumes a paused agent.
func (f *Fleet) Continue(name string) error { return f.signal(name, syscall.SIGCONT) }

func (f *Fleet) signal(name string, s syscall.Signal) error {
	a, err := f.Agent(name)
	if err != nil {
		return err
	}
	return a.Signal(s)
}

// Usage measures the resources that an agent's process uses.
func (f *Fleet) Usage(ctx context.Context, name string) (chaos.Usage, error) {
	var u chaos.Usage
	a, err := f.Agent(name)
	if err != nil {
		return u, err
	}
	u.Goroutines, err = f.Metric(ctx, name, func(series string) bool { return series == "go_goroutines" })
	if err != nil {
		return u, err
	}
	proc := filepath.Join("/proc", strconv.Itoa(a.PID()))
	open, err := os.ReadDir(filepath.Join(proc, "fd"))
	if err != nil {
		return u, err
	}
	u.Descriptors = len(open)
	text, err := os.ReadFile(filepath.Join(proc, "statm"))
	if err != nil {
		return u, err
	}
	fields := strings.Fields(string(text)) // The first fields are the size and the resident set, in pages.
	if len(fields) < 2 {
		return u, fmt.Errorf("statm of %s reads %q", name, text)
	}
	pages, err := strconv.ParseUint(fields[1], 10, 64)
	u.Bytes = pages * uint64(os.Getpagesize())
	return u, err
}
