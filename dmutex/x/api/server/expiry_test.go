package server

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
)

func TestLeaseLastsWhileAnyProcessOfItsCommandRuns(t *testing.T) {
	for name, test := range map[string]struct {
		first []int
		last  int
	}{
		"child of a paused guard": {[]int{callerPID, groupPID}, orphanPID},
		"group":                   {[]int{callerPID, guardPID, orphanPID}, groupPID},
		"orphan":                  {[]int{guardPID, groupPID}, orphanPID},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				inCluster(t, clusterOptions{members: 3, state: onDiskIf(restart)}, func(_ *testing.T, c *cluster) {
					c.supervised()
					c.processes.kill(test.first...)
					if restart {
						c.restart()
					}
					synctest.Sleep(5*testTTL + 7*time.Millisecond) // No timer is due at this time.
					c.wantHeld(true, "while the last process runs")
					c.processes.kill(test.last)
					synctest.Sleep(0)
					c.wantHeld(false, "as soon as the last process has exited")
				})
			})
		}
	}
}

func TestExpiryIsLoggedWithTheIDsOfTheRequestAndTheLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		c.supervised()
		info, _ := proxy.Of(c.nodes.Node("n01")).Inspect(t.Context(), "x", "")
		holder := info.Lock.Holders[0]
		c.processes.kill(callerPID, guardPID, groupPID)
		synctest.Sleep(testTTL)
		if got := c.log.LastEntry().Data; got[logging.RequestIDKey] != holder.RequestID || got[logging.LeaseIDKey] != holder.LeaseID {
			t.Errorf("got the fields %v, want the request %s and the lease %s", got, holder.RequestID, holder.LeaseID)
		}
	})
}

// The agent waits for the exits, so it needs neither time nor frequent checks to notice them.
func TestLeaseEndsAtTheExitOfItsLastProcess(t *testing.T) {
	for _, order := range [][]int{{callerPID, groupPID, guardPID}, {callerPID, guardPID, groupPID}, {groupPID, guardPID, callerPID}} {
		inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
			lease := c.supervised()
			for _, pid := range order {
				synctest.Sleep(nextCallTime)
				checks := c.processes.checks.Load()
				synctest.Sleep(recheckInterval * 2 / 3)
				if more := c.processes.checks.Load() - checks; more > 4 {
					t.Errorf("exits in the order %v: %d checks while no process exited, want at most 4", order, more)
				}
				c.wantHeld(true, "while a process runs")
				c.processes.kill(pid)
			}
			synctest.Sleep(0)
			c.want("409 not_held exited", "x/renew", lease.body())
		})
	}
}

func TestKilledCallerEndsItsLeaseDuringAWatch(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		lease := c.supervised()
		connected, disconnect := context.WithCancel(t.Context())
		inBackground(func() *reply { return c.call(connected, "x/watch", lease.with(`"wait_ms":60000`)) })
		synctest.Sleep(testTTL / 7)
		c.processes.kill(callerPID, guardPID, groupPID)
		disconnect()
		synctest.Sleep(5 * time.Millisecond)
		c.wantHeld(false, "5 ms after the exit")
	})
}

func TestAgentPollsIfItCannotWaitForAnExit(t *testing.T) {
	for name, err := range map[string]error{"an old kernel": errors.ErrUnsupported, "a zombie that seems to run": nil} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 3}, func(_ *testing.T, c *cluster) {
				c.processes.awaitExit = func() error { return err }
				c.supervised()
				synctest.Sleep(testTTL / 7) // A busy loop would stop virtual time.
				c.wantHeld(true, "while the processes run")
				c.processes.kill(callerPID, guardPID, groupPID)
				synctest.Sleep(blindCheckInterval)
				c.wantHeld(false, "after the processes have exited")
			})
		})
	}
}

func TestProcessThatLeavesTheGroupStopsKeepingTheLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(_ *testing.T, c *cluster) {
		c.supervised()
		c.processes.kill(callerPID, guardPID)
		synctest.Sleep(2 * testTTL)
		c.processes.starts.Delete(groupPID)
		synctest.Sleep(recheckInterval)
		c.wantHeld(false, "after the group has become empty")
	})
}

func TestLeaseCountsAsLostIfItsCommandWasAborted(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		wantLost := func(want uint64, when string) {
			t.Helper()
			if got := c.nodes.Node("n01").Status().Lost; got != want {
				t.Errorf("%s: the node counts %d losses, want %d", when, got, want)
			}
		}
		c.want("200", "x/release", c.supervised().body())
		wantLost(0, "after a release")
		failed := c.supervised()
		for _, invalid := range []string{`a\nb`, `\u001b[2J`, strings.Repeat("x", wire.MaxDetailBytes+1)} {
			c.want("400 bad_request", "x/release", failed.with(`"detail":"`+invalid+`"`))
		}
		c.want("200", "x/release", failed.with(`"gave_up":true,"detail":"it hangs"`))
		wantLost(1, "after the caller gave up")
		c.supervised()
		c.processes.kill(guardPID, groupPID, orphanPID) // The guard does this if the caller is stopped.
		synctest.Sleep(testTTL - time.Millisecond)
		c.wantHeld(true, "within the TTL")
		synctest.Sleep(time.Millisecond)
		wantLost(2, "after the caller was stopped")
	})
}

// The agent must not mistake another process for the caller, or an invisible one for a dead one.
func TestInvisibleProcessesNeitherKeepNorEndALease(t *testing.T) {
	for name, fields := range map[string][2]string{
		"no process":      {`"boot_id":"` + testBoot + `"`, commandField},
		"another machine": {strings.Replace(callerField, testBoot, "boot-2", 1), commandField},
		"a reused ID":     {strings.Replace(callerField, `"start":100`, `"start":9`, 1), commandField},
		"no start time":   {strings.Replace(callerField, `100,"start":100`, `300`, 1), commandField},
		"process 1":       {strings.ReplaceAll(callerField, "100", "1"), commandField},
		"another group":   {callerField, strings.Replace(commandField, `"start":200`, `"start":9`, 1)},
		"another guard":   {callerField, strings.Replace(commandField, `"start":150`, `"start":9`, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 1}, func(_ *testing.T, c *cluster) {
				c.want("200", "x/watch", c.want("200", "x/acquire", "{"+fields[0]+"}").with(fields[1]))
				c.processes.kill(callerPID)
				synctest.Sleep(testTTL - time.Millisecond)
				c.wantHeld(true, "within the TTL")
				synctest.Sleep(time.Millisecond)
				c.wantHeld(false, "after the TTL")
			})
		})
	}
}

// slowHook delays each log line by a minute.
type slowHook struct{}

func (slowHook) Levels() []logrus.Level { return logrus.AllLevels }

func (slowHook) Fire(*logrus.Entry) error {
	time.Sleep(time.Minute)
	return nil
}

func TestSlowLogDoesNotDelayTheEndOfALease(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		c.want("200", "x/acquire", `{"ttl_ms":1000}`)
		acquired := time.Now()
		c.server.cfg.Log.(*logrus.Logger).AddHook(slowHook{})
		if held := c.rival("n02").Sub(acquired); held.Truncate(time.Second) != time.Second {
			t.Errorf("the lock was free after %v, want its TTL of 1s", held)
		}
		synctest.Sleep(time.Minute)
	})
}

// While a command runs, a response can promise more than the TTL of the lease. That promise must
// hold even if the command exits and its caller stops renewing.
func TestPromiseOutlastsTheCommandOfALivingCaller(t *testing.T) {
	inCluster(t, clusterOptions{members: 3}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "x/acquire", `{"ttl_ms":300,`+callerField+"}")
		promised := c.want("200", "x/watch", lease.with(commandField)).deadline
		c.processes.kill(guardPID, groupPID, orphanPID)
		if early := promised.Sub(c.rival("n02")); early > 0 {
			t.Errorf("a rival acquired the lock %v before the promised deadline", early)
		}
	})
}
