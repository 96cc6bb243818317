package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The loads that a job can create.
const (
	loadCPU    = "cpu"
	loadMemory = "memory"
	loadReads  = "reads-" // The number of threads follows.
)

const (
	loadTime  = 40 * time.Second
	heapBytes = containerMemory * 3 / 4 // The memory that loadMemory allocates.
	readBytes = 1 << 20                 // The size of one read of loadReads.
)

// A jobStart is the record that each process of a job appends to the job's file.
type jobStart struct {
	Time    time.Time
	Overlap bool // Another process of the job was still alive.
}

// runJob is the main function of a job. Its arguments are the job's file, and optionally a load and
// the file that the load reads. The load begins on SIGUSR1.
//
// The job holds a POSIX lock on its file. The kernel releases that lock only when the process is
// dead, so the next process detects any overlap, however short.
func runJob(ctx context.Context, args []string) error {
	begin := make(chan os.Signal, 1)
	signal.Notify(begin, syscall.SIGUSR1)
	signal.Reset(syscall.SIGTERM) // The job exits at once, even under load.
	f, err := os.OpenFile(args[0], os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	err = syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK})
	if err != nil && !errors.Is(err, syscall.EAGAIN) {
		return err
	}
	if err := json.NewEncoder(f).Encode(jobStart{time.Now(), err != nil}); err != nil {
		return err
	}
	if len(args) == 3 {
		<-begin
		if err := runLoad(ctx, args[1], args[2]); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

func runLoad(ctx context.Context, load, path string) error {
	data, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = data.Close() }()
	switch load {
	case loadCPU:
		return onThreads(ctx, 64, func(int) error { return nil })
	case loadMemory:
		return fillMemory(ctx, data)
	}
	threads, err := strconv.Atoi(strings.TrimPrefix(load, loadReads))
	if err != nil {
		return fmt.Errorf("no load %q", load)
	}
	buffers := make([][readBytes]byte, threads)
	return onThreads(ctx, threads, func(i int) error {
		_, err := data.ReadAt(buffers[i][:], rand.Int64N(dataBytes/readBytes)*readBytes)
		return err
	})
}

// fillMemory uses most of the container's memory, and reads random pages of a mapped file.
func fillMemory(ctx context.Context, data *os.File) error {
	heap := slices.Repeat([]byte{1}, heapBytes)
	mapped, err := syscall.Mmap(int(data.Fd()), 0, dataBytes, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return err
	}
	err = onThreads(ctx, 4, func(i int) error {
		heap[i] = mapped[rand.N(dataBytes)]
		return nil
	})
	return errors.Join(err, syscall.Munmap(mapped))
}

// onThreads calls f again and again on n threads of the operating system, for loadTime.
func onThreads(ctx context.Context, n int, f func(thread int) error) error {
	runtime.GOMAXPROCS(n + 1)
	_, _, err := repeat(ctx, n, loadTime, func(_ context.Context, i int) error { return f(i) })
	return err
}

// A jobState is what has happened to a job so far.
type jobState struct {
	starts []jobStart
	pid    int // The process that holds the lock on the job's file, or 0.
}

// inspect reads the state of a job from its file, without disturbing the job.
func inspect(path string) (jobState, error) {
	f, err := os.Open(path)
	if err != nil {
		return jobState{}, err
	}
	defer func() { _ = f.Close() }()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock); err != nil {
		return jobState{}, err
	}
	state := jobState{pid: int(lock.Pid)}
	text, err := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		var s jobStart
		err = errors.Join(err, json.Unmarshal([]byte(line), &s))
		state.starts = append(state.starts, s)
	}
	return state, err
}

func (j jobState) started() bool  { return len(j.starts) > 0 }
func (j jobState) replaced() bool { return len(j.starts) > 1 }

// An outcome is the effect of a fault on a job. A higher outcome is worse.
type outcome int

const (
	kept outcome = iota
	killed
	twoRun
)

func (o outcome) String() string { return [...]string{"kept", "killed", "**two run**"}[o] }

func (j jobState) outcome() outcome {
	switch {
	case slices.ContainsFunc(j.starts, func(s jobStart) bool { return s.Overlap }):
		return twoRun
	case j.replaced() || j.pid == 0:
		return killed
	default:
		return kept
	}
}

// worst returns the worst outcome of the jobs.
func worst(jobs []jobState) outcome {
	result := kept
	for _, j := range jobs {
		result = max(result, j.outcome())
	}
	return result
}
