package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file makes a cluster end without leftovers, even if its process gets no chance to clean up.

// cleanerVariable makes this executable the cleaner of the directory in its value.
const cleanerVariable = "DMUTEXLAB_CLEAN"

// scratchPrefix begins the name of each directory that the cleaner may remove.
const scratchPrefix = "dmutexlab-"

// scratchDir is a private temporary directory. A second process, the cleaner, removes it if this
// process is killed.
type scratchDir struct {
	path    string
	cleaner *exec.Cmd
	pipe    io.Closer // The cleaner's standard input.
}

func newScratchDir() (*scratchDir, error) {
	parent := os.TempDir()
	if access.HasSockets {
		parent = "/tmp" // $TMPDIR may be too long for the path of a socket.
	}
	path, err := os.MkdirTemp(parent, scratchPrefix)
	if err != nil {
		return nil, fmt.Errorf("create the directory of the cluster: %w", err)
	}
	d := &scratchDir{path: path}
	if err := d.startCleaner(); err != nil {
		os.RemoveAll(path)
		return nil, fmt.Errorf("start the process that removes %s: %w", path, err)
	}
	return d, nil
}

func (d *scratchDir) startCleaner() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	d.cleaner = exec.Command(self) //nolint:noctx // The cleaner must outlive this process.
	d.cleaner.Env = append(os.Environ(), cleanerVariable+"="+d.path)
	detach(d.cleaner)
	if d.pipe, err = d.cleaner.StdinPipe(); err != nil {
		return err
	}
	return d.cleaner.Start()
}

// remove removes the directory, and waits for the cleaner to exit.
func (d *scratchDir) remove() error {
	err := os.RemoveAll(d.path)
	d.pipe.Close()
	_ = d.cleaner.Wait() // The cleaner had nothing to do.
	return err
}

// runCleaner removes a directory when its standard input closes, and returns the exit status. It
// retries for a few seconds, because agents that are about to exit may still be writing there.
func runCleaner(dir string) int {
	const tries, pause = 50, 100 * time.Millisecond
	if !strings.HasPrefix(filepath.Base(dir), scratchPrefix) {
		return exitFailure
	}
	signal.Ignore(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	_, _ = io.Copy(io.Discard, os.Stdin)
	for range tries {
		if os.RemoveAll(dir) == nil {
			return 0
		}
		time.Sleep(pause)
	}
	return exitFailure
}

// endWithGoRun returns a context that also ends when the "go run" that has started this process
// exits. That program does not forward signals, so killing it would otherwise orphan the cluster.
func endWithGoRun(ctx context.Context) (context.Context, context.CancelFunc) {
	const pollEvery = 250 * time.Millisecond
	ctx, cancel := context.WithCancel(ctx)
	// "go run" executes a program in its work directory or in the build cache.
	builtByGoRun := regexp.MustCompile(`/(go-build\d+/b\d+/exe|[0-9a-f]{64}-d)/[^/]+$`)
	if !builtByGoRun.MatchString(filepath.ToSlash(os.Args[0])) {
		return ctx, cancel
	}
	parent := os.Getppid()
	go func() {
		for async.Sleep(ctx, pollEvery) {
			if os.Getppid() != parent {
				cancel()
			}
		}
	}()
	return ctx, cancel
}
