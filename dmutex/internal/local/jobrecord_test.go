package local_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/value"
)

func TestJobDoesNotStartWithoutItsRecord(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		cl.Do("fill abc")
		rig.WantError(t, rig.ErrorOf(cl.At("a").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, nil)), dmutex.ErrNoStorage)
		cl.Do("kill abc, free abc, run abc abc, wait")
		for _, data := range []string{"garbage", "{}", `{"r":[{"a":9e18}]}`, `{"r":[{"a":999999999999999}]}`, `{"r":[{"z":86400}]}`} {
			rig.WantError(t, cl.At("a").Mutex("job").Do(t.Context(), func(ctx context.Context, l *dmutex.Lease) error {
				return inLease(cl, l).Modify(ctx, value.SpaceJob, func(dmutex.Value) (*dmutex.Value, error) { return &dmutex.Value{Data: []byte(data)}, nil })
			}), nil)
			if _, err := cl.At("b").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, nil); err == nil || !strings.Contains(err.Error(), "forget the job") {
				t.Errorf("%s: got %v, want an error with advice", data, err)
			}
			rig.WantJobState(cl, "c", status.JobUnknown)
		}
	})
}

// A run that records its result and releases its lock during a query was never without a result.
func TestJobThatEndsDuringAQueryIsNotUnknown(t *testing.T) {
	rig.Run(t, rig.Options{Steps: "found abc abc, wait"}, func(t *testing.T, cl *rig.Cluster) {
		go cl.At("a").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily"}, func(context.Context, *dmutex.Lease) error { time.Sleep(2 * time.Second); return nil })
		time.Sleep(time.Second)
		inspections := inNode(cl.At("b")).Inspections()
		for range proxy.MaxInspections { // The query finds no result, and its inspection then has to wait.
			inspections.Acquire(t.Context(), nil)
			time.AfterFunc(2*time.Second, inspections.Release)
		}
		rig.WantJobState(cl, "b", status.JobSucceeded)
	})
}
