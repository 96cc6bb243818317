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
	atSite(t, 3, true, func(t *testing.T, s *site) {
		lease := s.want("200", "x/acquire", `{"ttl_ms":20000}`)
		waiter := s.waiter(t.Context())
		watch := inBackground(func() *reply { return s.call(t.Context(), "x/watch", lease.with(`"wait_ms":10000`)) })
		s.stop()
		if got := <-waiter; got.outcome != "503 closed" {
			t.Errorf("the waiter got %s", got.outcome)
		}
		if got := <-watch; !got.Restarting || got.ValidMS == 0 {
			t.Errorf("the watch got %+v, want the last deadline", got)
		}
		files, _ := filepath.Glob(s.stateDir + "/*")
		for _, file := range files {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), lease.Secret) {
				t.Errorf("the secret is in %s", file)
			}
		}
		s.start()
		s.want("409 not_held unknown", "x/renew", "{"+ownSecret+"}")
		s.want("200", "x/renew", lease.body())
		renewed := time.Now()
		s.restart()
		if held := s.rival("n02").Sub(renewed); held.Truncate(time.Second) != 20*time.Second {
			t.Errorf("the lease ended %v after the last renewal, want its TTL", held)
		}
	})
}

func TestRestartingAgentDefersCallsToItsSuccessor(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		lease := s.want("200", "x/acquire", "{"+callerField+"}")
		_ = s.server.Shutdown(t.Context(), func() error {
			s.want("503 closed", "x/watch", lease.with(commandField)) // The command must not start yet.
			err := s.closeNode()
			s.want("503 closed", "x/renew", lease.body())
			s.want("503 closed", "x/release", lease.body())
			return err
		})
		s.start()
		s.want("200", "x/watch", lease.with(commandField))
		s.want("200", "x/release", lease.body())
	})
}

func TestSuccessorInAnotherPIDNamespaceDoesNotTakeTheCommandForDead(t *testing.T) {
	atSite(t, 3, true, func(_ *testing.T, s *site) {
		s.supervised()
		s.stop()
		s.processes.kill(callerPID, guardPID, groupPID)
		s.processes.starts.Store(initPID, uint64(99))
		s.start()
		sleep(testTTL - time.Millisecond)
		s.wantHeld(true, "within the TTL")
	})
}

// At host shutdown no successor starts, and a service may need longer than the TTL to stop
// (systemd/systemd#20899).
func TestAgentWithoutASuccessorRenewsLeasesUntilTheyAreReleased(t *testing.T) {
	for _, withState := range []bool{false, true} {
		atSite(t, 3, withState, func(t *testing.T, s *site) {
			lease := s.want("200", "x/acquire", "")
			waiter := s.waiter(t.Context())
			watch := inBackground(func() *reply { return s.call(t.Context(), "x/watch", lease.with(`"wait_ms":60000`)) })
			if withState {
				s.server.Drain()
			}
			stopped := inBackground(func() bool { s.stop(); return true })
			if !(<-watch).StepDown.Draining || (<-waiter).outcome != "503 closed" {
				t.Error("the holder or the waiter was not notified")
			}
			s.want("503 closed", "y/acquire", "")
			for range 10 {
				sleep(time.Second)
				s.want("200", "x/renew", lease.body())
			}
			s.want("200", "x/release", lease.body())
			<-stopped
		})
	}
}

func TestDrainNeverReleasesTheLockOfARunningCommand(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		s.supervised()
		ctx, cancel := context.WithTimeout(t.Context(), 2*drainTime)
		defer cancel()
		if err := s.server.Shutdown(ctx, s.closeNode); err == nil {
			t.Error("Shutdown succeeded while the command was running")
		}
		s.wantHeld(true, "after Shutdown has given up")
		s.processes.kill(callerPID, guardPID, groupPID)
	})
}

func TestAgentThatCannotSaveItsLeasesDrains(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		lease := s.want("200", "x/acquire", "")
		waiter := inBackground(func() *reply { return s.call(t.Context(), "x/acquire", `{"wait_ms":60000,`+ownSecret+"}") })
		watch := inBackground(func() *reply { return s.call(t.Context(), "x/watch", lease.with(`"wait_ms":60000`)) })
		if err := os.RemoveAll(s.stateDir); err != nil {
			t.Fatal(err)
		}
		stopped := inBackground(func() bool { s.stop(); return true })
		if !(<-watch).StepDown.Draining || (<-waiter).outcome != "503 closed" {
			t.Error("the holder or the waiter was not notified")
		}
		for range 10 {
			sleep(time.Second)
			s.want("200", "x/renew", lease.body())
		}
		s.want("200", "x/release", lease.body())
		<-stopped
	})
}

// A member that drains still answers, but only for as long as its callers need to finish.
func TestNoOtherMemberMayStopDuringADrain(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		defer s.unlock(s.lock(client.Options{}))
		time.Sleep(time.Minute) // The members catch up.
		for _, want := range []string{"", "n01 is stopping"} {
			c, err := s.cluster.Node("n02").Inspect(t.Context())
			if err != nil || c.OKToStop != (want == "") || !strings.Contains(c.WhyNotStop, want) {
				t.Errorf("got %t, %q and %v, want %q", c.OKToStop, c.WhyNotStop, err, want)
			}
			s.server.Drain()
		}
	})
}

// A caller that hears "unknown" assumes a crash, and stops renewing its lease.
func TestRestartingAgentDefersCallsForMoreLeasesThanItRemembers(t *testing.T) {
	testsize.SkipUnlessFull(t)
	atSite(t, 3, true, func(t *testing.T, s *site) {
		leases := make([]*reply, maxEnded+10)
		var wg sync.WaitGroup
		for i := range leases {
			wg.Go(func() { leases[i] = s.call(t.Context(), fmt.Sprint(i, "/acquire"), `{"ttl_ms":60000}`) })
		}
		wg.Wait()
		_ = s.server.Shutdown(t.Context(), func() error {
			err := s.closeNode()
			synctest.Wait()
			for i, lease := range leases {
				s.want("503 closed", fmt.Sprint(i, "/release"), lease.body())
				s.want("503 closed", fmt.Sprint(i, "/renew"), lease.body())
			}
			return err
		})
		s.start()
		s.want("200", "0/renew", leases[0].body())
	})
}
