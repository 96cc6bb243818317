package rig

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// Day is longer than any test waits.
const Day = 24 * time.Hour

// BeginNow returns the request of a caller that has not waited.
func BeginNow(period string) wire.BeginRequest {
	return wire.BeginRequest{Period: period, Asked: time.Now(), Now: time.Now()}
}

// WantJobState checks what a node reports about the job "job", alone and in the list.
func WantJobState(cl *Cluster, name string, want status.JobState) status.Job {
	cl.T.Helper()
	job, err := cl.At(name).Mutex("job").Job(cl.T.Context())
	jobs, listErr := Collect(cl.At(name).Jobs(cl.T.Context(), ""))
	if err != nil || listErr != nil || len(jobs) != 1 || job.State != want || jobs[0].State != want {
		cl.T.Errorf("%s reports %+v and %+v with %v and %v, want the state %s", name, job, jobs, err, listErr, want)
	}
	return job
}

// SetTo returns an update that replaces a value.
func SetTo(data string) func(dmutex.Value) dmutex.Value {
	return func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(data)} }
}

// Increment is an update of a decimal counter.
func Increment(old dmutex.Value) dmutex.Value {
	count, _ := strconv.Atoi(string(old.Data))
	return dmutex.Value{Data: strconv.AppendInt(nil, int64(count+1), 10)}
}

// Update updates a value through a node, within ten lease TTLs.
func Update(cl *Cluster, name, lock string, f func(dmutex.Value) dmutex.Value) error {
	ctx, cancel := context.WithTimeout(cl.T.Context(), 10*cl.TTL)
	defer cancel()
	return cl.At(name).Mutex(lock).Update(ctx, f)
}

// Set stores data through a node, or ends the test.
func Set(cl *Cluster, name, lock, data string) {
	cl.T.Helper()
	if err := Update(cl, name, lock, SetTo(data)); err != nil {
		cl.T.Fatalf("%s: %v", name, err)
	}
}

// WantValue checks that a node finds the data, both without the lock and under it.
func WantValue(cl *Cluster, name, lock, want string) {
	cl.T.Helper()
	var held dmutex.Value
	peeked, err := cl.At(name).Mutex(lock).Peek(cl.T.Context())
	err = errors.Join(err, Update(cl, name, lock, func(old dmutex.Value) dmutex.Value { held = old; return old }))
	if err != nil || string(peeked.Data) != want || string(held.Data) != want {
		cl.T.Errorf("%s finds %q without the lock and %q under it, with the error %v; want %q",
			name, peeked.Data, held.Data, err, want)
	}
}
