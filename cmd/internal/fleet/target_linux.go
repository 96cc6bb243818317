package fleet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
)

// Target is the fleet as what chaos hurts.
func (f *Fleet) Target() (chaos.Target, error) { return f, nil }

// Stop has an agent stand still, until Continue.
func (f *Fleet) Stop(name string) error { return f.signal(name, syscall.SIGSTOP) }

// Continue has an agent go on that was stopped.
func (f *Fleet) Continue(name string) error { return f.signal(name, syscall.SIGCONT) }

func (f *Fleet) signal(name string, s syscall.Signal) error {
	a, err := f.Agent(name)
	if err != nil {
		return err
	}
	return a.Signal(s)
}

// Usage measures what an agent's process uses.
func (f *Fleet) Usage(ctx context.Context, name string) (chaos.Usage, error) {
	var u chaos.Usage
	a, err := f.Agent(name)
	if err != nil {
		return u, err
	}
	s, err := f.Status(ctx, name)
	if err != nil {
		return u, err
	}
	u.Goroutines = s.Goroutines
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
	fields := strings.Fields(string(text)) // size and resident set, in pages
	if len(fields) < 2 {
		return u, fmt.Errorf("statm of %s reads %q", name, text)
	}
	pages, err := strconv.ParseUint(fields[1], 10, 64)
	u.Bytes = pages * uint64(os.Getpagesize())
	return u, err
}
