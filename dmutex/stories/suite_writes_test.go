package stories

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// writeFault makes the writes of a call fail.
type writeFault struct {
	leaves    bool     // The caller's context ends.
	fullDisks []string // These disks are full until the call has returned, or for a minute.
}

// writeTrial is one call that writes, and whose fault begins after some time.
type writeTrial struct {
	*suite
	writeFault

	mutex *dmutex.Mutex
	onset time.Duration
}

// A failed write can reach some members, and appear later. Each call that writes therefore meets each
// fault after each of its messages.
func TestEveryWriteCanFail(t *testing.T) {
	testsize.LeaveToCI(t)
	faults := []writeFault{{leaves: true}, {fullDisks: []string{"n01", "n02"}}, {fullDisks: []string{"n02", "n03"}}}
	for name, write := range map[string]func(*writeTrial) error{
		"DoOnce": (*writeTrial).runJob, "Update": (*writeTrial).update, "ForgetJob": (*writeTrial).forgetJob,
	} {
		for _, fault := range faults {
			t.Run(fmt.Sprint(name, fault), func(t *testing.T) {
				withNodeAndAgent(t, func(t *testing.T, s *suite) {
					var failures error
					for onset := oneWay / 2; onset < 7*oneWay; onset += oneWay {
						err := write(&writeTrial{s, fault, s.own.Mutex(onset.String()), onset})
						if failures = errors.Join(failures, err); t.Failed() {
							t.Fatalf("the fault began after %v, and the call returned %v", onset, err)
						}
					}
					if failures == nil {
						t.Error("no call has failed")
					}
				})
			})
		}
	}
}

// duringFault makes a call, and returns its error when the cluster has recovered.
func (w *writeTrial) duringFault(call func(context.Context) error) error {
	ctx, leave := context.WithCancel(w.ctx)
	defer leave()
	setFull := func(isFull bool) {
		for _, member := range w.fullDisks {
			w.SetDiskFull(member, isFull)
		}
	}
	time.AfterFunc(w.onset, func() {
		if setFull(true); w.leaves {
			leave()
		}
	})
	defer time.AfterFunc(time.Minute, func() { setFull(false) }).Stop()
	err := call(ctx)
	time.Sleep(time.Second)
	setFull(false)
	time.Sleep(2 * time.Second)
	if err != nil && !errors.Is(err, context.Canceled) {
		w.want(err, dmutex.ErrNoStorage)
	}
	return err
}

func (w *writeTrial) doOnce(ctx context.Context) (runs int, _ error) {
	_, err := w.mutex.DoOnce(ctx, dmutex.Schedule{Period: "ever", Attempts: 1}, func(context.Context, *dmutex.Lease) error {
		runs++
		return nil
	})
	return runs, err
}

// runJob checks that a job which has not run keeps its attempt. Removing an attempt is a write too,
// which the node repeats every 5 s while it fails.
func (w *writeTrial) runJob() error {
	var runs int
	err := w.duringFault(func(ctx context.Context) (err error) {
		runs, err = w.doOnce(ctx)
		return err
	})
	time.Sleep(6 * time.Second)
	later, again := w.doOnce(w.ctx)
	if runs+later != 1 || err == nil && runs == 0 {
		w.t.Errorf("the job has run %d times, and then %d times: %v", runs, later, again)
	}
	return err
}

func (w *writeTrial) update() error {
	w.want(w.mutex.Update(w.ctx, valueOf("old")))
	err := w.duringFault(func(ctx context.Context) error { return w.mutex.Update(ctx, valueOf("new")) })
	w.want(w.mutex.Update(w.ctx, func(v dmutex.Value) dmutex.Value {
		if got := string(v.Data); got != "new" && (got != "old" || err == nil) {
			w.t.Errorf("the value is %q", got)
		}
		return v
	}))
	return err
}

func (w *writeTrial) forgetJob() error {
	w.want(second(w.doOnce(w.ctx)))
	err := w.duringFault(w.mutex.ForgetJob)
	if runs, again := w.doOnce(w.ctx); again != nil || runs == 0 && err == nil {
		w.t.Errorf("the job has not run again: %v", again)
	}
	return err
}
