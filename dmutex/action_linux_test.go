package dmutex

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

const restartSteps = "found abc abc, client x abc, client y abc, wait"

// requestStepDown asks the holder of l to step down, on the node c.
func (cl *cluster) requestStepDown(leaseID, successor string) error {
	ctx, cancel := context.WithTimeout(cl.t.Context(), 2*testTTL)
	defer cancel()
	return cl.at("c").Mutex("l").RequestStepDown(ctx, UnlockRequest{LeaseID: leaseID, By: "ann", Successor: successor})
}

func TestStepDownIsASignalOfItsOwn(t *testing.T) {
	for _, holder := range letters("acx") {
		runCluster(t, options{steps: restartSteps}, func(t *testing.T, cl *cluster) {
			lease := mustLock(t, cl.at(holder).Mutex("l"))
			next := waitInBackground(t, cl.at("b").Mutex("l"))
			wantError(t, cl.requestStepDown("", ""), nil)
			time.Sleep(3 * testTTL)
			if !async.IsClosed(lease.StepDownRequested()) || lease.Context().Err() != nil {
				t.Errorf("%s: want the signal and a valid lease, got the cause %v", holder, context.Cause(lease.Context()))
			}
			mustUnlock(t, lease)
			successor := testutil.Receive(t, next)
			wantError(t, cl.requestStepDown(lease.ID(), ""), ErrNotHeld)
			cl.lockFor("a", proxy.Request{Host: "web"})
			wantError(t, cl.requestStepDown(lease.ID(), "web"), ErrNotHeld)
			if async.IsClosed(successor.StepDownRequested()) {
				t.Errorf("%s: a late request has reached the next lease", holder)
			}
		})
	}
}

// Each case lists the nodes of the holder, of the waiters that are ahead, and of the successor.
func TestChosenSuccessorIsNext(t *testing.T) {
	for _, nodes := range []string{"abc", "xay", "aab", "aba", "xax", "abb", "ayy", "abbbbbbbbbb"} {
		for _, down := range []string{"", "cut b"} {
			if down != "" && nodes != "xay" && nodes != "xax" {
				continue
			}
			runCluster(t, options{steps: restartSteps}, func(t *testing.T, cl *cluster) {
				var leases []<-chan proxy.Lease
				for i, name := range letters(nodes) {
					leases = append(leases, cl.lockFor(name, proxy.Request{Host: fmt.Sprint("web", i), LongHold: true}))
				}
				holder := <-leases[0]
				if down != "" {
					cl.do(down)
				}
				successor := fmt.Sprint("web", len(nodes)-1)
				wantError(t, cl.requestStepDown(holder.ID(), successor), nil)
				if got := holder.StepDown(); got != (wire.StepDown{By: "ann", Successor: successor}) {
					t.Errorf("%s: the holder has the request %+v", nodes, got)
				}
				wantError(t, holder.Unlock(), nil)
				time.Sleep(quiet)
				if len(leases[len(nodes)-1]) == 0 {
					t.Errorf("%s, %q: the successor does not hold the lock", nodes, down)
				}
			})
		}
	}
}

func TestRefusedHandoffLeavesTheHolderAlone(t *testing.T) {
	runCluster(t, options{steps: restartSteps}, func(t *testing.T, cl *cluster) {
		lease := mustLock(t, cl.at("a").Mutex("l"))
		wantError(t, cl.requestStepDown("", "web"), ErrNoSuccessor, "start one on web first")
		cl.lockFor("b", proxy.Request{Host: "reader", Shared: true})
		cl.lockFor("y", proxy.Request{Host: "db"})
		wantError(t, cl.requestStepDown("", "reader"), ErrNoSuccessor, "choose one of db")
		wantError(t, cl.requestStepDown("", "a\n"), ErrInvalid)
		cl.do("cut y")
		wantError(t, cl.requestStepDown("", "db"), ErrNoSuccessor, "has not confirmed")
		if async.IsClosed(lease.StepDownRequested()) {
			t.Error("the holder was asked to step down")
		}
		mustUnlock(t, lease)
		time.Sleep(2 * testTTL)
		wantError(t, cl.requestStepDown("", "db"), ErrInvalid, "shared lock")
	})
}

func TestStepDownSurvivesARestart(t *testing.T) {
	runCluster(t, options{steps: restartSteps}, func(t *testing.T, cl *cluster) {
		<-cl.lockFor("a", proxy.Request{Ticket: "t"})
		wantError(t, cl.requestStepDown("", ""), nil)
		lease, err := proxy.Of(cl.run("a")).Claim(t.Context(), "l", "t")
		if err != nil || lease.StepDown().By != "ann" {
			t.Errorf("the claimed lease has lost the request: %v", err)
		}
	})
}

func TestLockAllStepsDownWhileItWaits(t *testing.T) {
	runCluster(t, options{steps: restartSteps}, func(t *testing.T, cl *cluster) {
		later := mustLock(t, cl.at("b").Mutex("m"))
		done := make(chan error, 1)
		go func() { done <- errorOf(LockAll(t.Context(), cl.at("a").Mutex("l"), cl.at("a").Mutex("m"))) }()
		time.Sleep(quiet)
		next := waitInBackground(t, cl.at("b").Mutex("l"))
		time.Sleep(quiet)
		wantError(t, cl.requestStepDown("", ""), nil)
		mustUnlock(t, testutil.Receive(t, next))
		mustUnlock(t, later)
		wantError(t, testutil.Receive(t, done), nil)
	})
}
