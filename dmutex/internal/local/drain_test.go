package local_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

func TestDrainedNodeLeavesAJobToAnother(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		proxy.Of(cl.At("a")).Drain(time.Hour)
		var other sync.WaitGroup
		other.Go(func() {
			time.Sleep(time.Second)
			if job, _ := cl.At("b").Mutex("job").Job(t.Context()); job.Name != "" || !runs(cl, "b", "daily") {
				t.Errorf("the other node has found %+v, or has not run the job", job)
			}
		})
		if runs(cl, "a", "daily") {
			t.Error("the drained node has run the job")
		}
		other.Wait()
		rig.WantJobState(cl, "c", status.JobSucceeded)
		cl.WantWarning("a", "is drained")
	})
}

func TestJobThatNobodyRunsHasAMissUntilTheDrainEnds(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		began := time.Now()
		proxy.Of(cl.At("a")).Drain(time.Minute)
		_, err := cl.At("a").Mutex("job", dmutex.WithMaxWait(time.Second)).DoOnce(t.Context(), dmutex.Schedule{Period: "daily UTC"}, nil)
		rig.WantError(t, err, dmutex.ErrBusy, "drained")
		rig.WantJobState(cl, "b", status.JobFailed)
		if ran, took := runs(cl, "a", "daily"), time.Since(began); !ran || took < time.Minute || took > 66*time.Second {
			t.Errorf("the waiting caller has run: %v, after %v", ran, took)
		}
		rig.WantJobState(cl, "b", status.JobSucceeded)
	})
}

func TestDrainThatFindsAJobEndsSoon(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		leader := rig.MustLock(t, cl.At("a").Mutex("leader"))
		defer rig.MustUnlock(t, leader)
		_, _ = cl.At("a").Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily UTC"}, func(context.Context, *dmutex.Lease) error {
			if got := fmt.Sprint(proxy.Of(cl.At("a")).Drain(time.Hour)); got != "{[job] [leader] 15s}" {
				t.Errorf("the drain is %s", got)
			}
			if cluster, err := cl.At("a").Inspect(t.Context()); !slices.Equal(cluster.RunningJobs, []string{"job"}) {
				t.Errorf("the running jobs are %v: %v", cluster.RunningJobs, err)
			}
			return nil
		})
		if got := proxy.Of(cl.At("a")).Drain(time.Hour); got.Jobs != nil || got.Left != status.Duration(time.Hour) {
			t.Errorf("after the job, the drain is %v", got)
		}
		if got := proxy.Of(cl.At("a")).Drain(time.Minute); got.Left != status.Duration(time.Hour) {
			t.Errorf("a second drain has shortened the first to %v", got.Left)
		}
	})
}

func TestNoJobBeginsAfterADrainHasFoundNone(t *testing.T) {
	withMembers(t, func(t *testing.T, cl *rig.Cluster) {
		node := proxy.Of(cl.At("a"))
		for step := range time.Duration(24) {
			var isDone atomic.Bool
			var caller sync.WaitGroup
			caller.Go(func() {
				m := cl.At("a").Mutex(fmt.Sprint(step), dmutex.WithMaxWait(time.Second))
				_, _ = m.DoOnce(t.Context(), dmutex.Schedule{Period: "daily UTC"}, func(context.Context, *dmutex.Lease) error {
					if isDone.Load() {
						t.Errorf("step %d: a job has begun after the drain", step)
					}
					return nil
				})
			})
			time.Sleep(step * rig.OneWay / 4)
			isDone.Store(node.Drain(time.Hour).Jobs == nil)
			caller.Wait()
			node.Drain(0)
		}
	})
}
