package server

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestLeaseAndItsTTLSurviveRestarts(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", `{"ttl_ms":20000}`)
		waiter := c.waiter(t.Context())
		watch := inBackground(func() *reply { return c.call(t.Context(), "x/watch", lease.with(`"wait_ms":10000`)) })
		c.stop()
		if got := <-waiter; got.outcome != "503 closed" {
			t.Errorf("the waiter got %s", got.outcome)
		}
		if got := <-watch; !got.Restarting || got.ValidMS == 0 {
			t.Errorf("the watch got %+v, want the last deadline", got)
		}
		files, _ := filepath.Glob(c.stateDir + "/*")
		for _, file := range files {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), lease.Secret) {
				t.Errorf("the secret is in %s", file)
			}
		}
		c.start()
		c.want("409 not_held unknown", "x/renew", "{"+ownSecret+"}")
		c.want("200", "x/renew", lease.body())
		renewed := time.Now()
		c.restart()
		if held := c.rival("n02").Sub(renewed); held.Truncate(time.Second) != 20*time.Second {
			t.Errorf("the lease ended %v after the last renewal, want its TTL", held)
		}
	})
}

func TestRestartingAgentDefersCallsToItsSuccessor(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", "{"+callerField+"}")
		_ = c.server.Shutdown(t.Context(), func() error {
			c.want("503 closed", "x/watch", lease.with(commandField)) // The command must not start yet.
			err := c.closeNode()
			c.want("503 closed", "x/renew", lease.body())
			c.want("503 closed", "x/release", lease.body())
			return err
		})
		c.start()
		c.want("200", "x/watch", lease.with(commandField))
		c.want("200", "x/release", lease.body())
	})
}

func TestSuccessorInAnotherPIDNamespaceDoesNotTakeTheCommandForDead(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		c.supervised()
		c.stop()
		c.processes.kill(callerPID, guardPID, groupPID)
		c.processes.starts.Store(initPID, uint64(99))
		c.start()
		synctest.Sleep(testTTL - time.Millisecond)
		c.wantHeld(true, "within the TTL")
	})
}

// At host shutdown no successor starts, and a service may need longer than the TTL to stop
// (systemd/systemd#20899).
func TestAgentWithoutASuccessorRenewsLeasesUntilTheyAreReleased(t *testing.T) {
	for _, withState := range []bool{false, true} {
		inCluster(t, clusterOptions{members: 3, state: onDiskIf(withState)}, func(t *testing.T, c *cluster) {
			lease := c.want("200", "x/acquire", "")
			waiter := c.waiter(t.Context())
			watch := inBackground(func() *reply { return c.call(t.Context(), "x/watch", lease.with(`"wait_ms":60000`)) })
			if withState {
				c.server.Stop()
			}
			stopped := inBackground(func() bool { c.stop(); return true })
			if !(<-watch).StepDown.Draining || (<-waiter).outcome != "503 closed" {
				t.Error("the holder or the waiter was not notified")
			}
			c.want("503 closed", "y/acquire", "")
			for range 10 {
				synctest.Sleep(time.Second)
				c.want("200", "x/renew", lease.body())
			}
			c.want("200", "x/release", lease.body())
			<-stopped
		})
	}
}

func TestDrainNeverReleasesTheLockOfARunningCommand(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		c.supervised()
		ctx, cancel := context.WithTimeout(t.Context(), 2*stopTime)
		defer cancel()
		if err := c.server.Shutdown(ctx, c.closeNode); err == nil {
			t.Error("Shutdown succeeded while the command was running")
		}
		c.wantHeld(true, "after Shutdown has given up")
		c.processes.kill(callerPID, guardPID, groupPID)
	})
}

func TestAgentThatCannotSaveItsLeasesDrains(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", "")
		waiter := inBackground(func() *reply { return c.call(t.Context(), "x/acquire", `{"wait_ms":60000,`+ownSecret+"}") })
		watch := inBackground(func() *reply { return c.call(t.Context(), "x/watch", lease.with(`"wait_ms":60000`)) })
		if err := os.RemoveAll(c.stateDir); err != nil {
			t.Fatal(err)
		}
		stopped := inBackground(func() bool { c.stop(); return true })
		if !(<-watch).StepDown.Draining || (<-waiter).outcome != "503 closed" {
			t.Error("the holder or the waiter was not notified")
		}
		for range 10 {
			synctest.Sleep(time.Second)
			c.want("200", "x/renew", lease.body())
		}
		c.want("200", "x/release", lease.body())
		<-stopped
	})
}

// A member that drains still answers, but only for as long as its callers need to finish.
func TestNoOtherMemberMayStopDuringADrain(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		defer c.unlock(c.lock(client.Options{}))
		time.Sleep(time.Minute) // The members catch up.
		for _, want := range []string{"", "n01 is stopping"} {
			view, err := c.nodes.Node("n02").Inspect(t.Context())
			if err != nil || view.OKToStop != (want == "") || !strings.Contains(view.WhyNotStop, want) {
				t.Errorf("got %t, %q and %v, want %q", view.OKToStop, view.WhyNotStop, err, want)
			}
			c.server.Stop()
		}
	})
}

// A caller that hears "unknown" assumes a crash, and stops renewing its lease.
func TestRestartingAgentDefersCallsForMoreLeasesThanItRemembers(t *testing.T) {
	testsize.SkipUnlessFull(t)
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		leases := make([]*reply, maxEnded+10)
		var wg sync.WaitGroup
		for i := range leases {
			wg.Go(func() { leases[i] = c.call(t.Context(), fmt.Sprint(i, "/acquire"), `{"ttl_ms":60000}`) })
		}
		wg.Wait()
		_ = c.server.Shutdown(t.Context(), func() error {
			err := c.closeNode()
			synctest.Wait()
			for i, lease := range leases {
				c.want("503 closed", fmt.Sprint(i, "/release"), lease.body())
				c.want("503 closed", fmt.Sprint(i, "/renew"), lease.body())
			}
			return err
		})
		c.start()
		c.want("200", "0/renew", leases[0].body())
	})
}
