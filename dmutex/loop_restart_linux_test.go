package dmutex

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// atCheckpoint spares the rehearsal, which ends with its second sync.
func atCheckpoint(fault diskFault) diskFault {
	var syncs atomic.Int32
	return func(op, name string) error {
		if syncs.Load() >= 2 {
			return fault(op, name)
		}
		if op == "sync" {
			syncs.Add(1)
		}
		return nil
	}
}

// runOnBreakableDisk restarts the member a, and acquires a lease with a ticket there.
func (cl *cluster) runOnBreakableDisk() (*breakableDisk, *Lease) {
	disk := breakable(cl.disk("a"))
	cl.stop("a")
	a := cl.start("a", func(c *Config) {
		cl.settings("run", "a", "abc")(c)
		c.inputs().Disk = disk
	})
	return disk, mustLock(cl.t, a.Mutex("l", withTicket("t")))
}

// wantDrain checks that a fails to suspend for the given reason, and that its lease then lasts
// until it is unlocked.
func (cl *cluster) wantDrain(lease *Lease, reason string) {
	cl.t.Helper()
	if err := proxy.Of(cl.at("a")).Suspend(); err == nil || !strings.Contains(err.Error(), reason) {
		cl.t.Fatalf("got %v, want %q", err, reason)
	}
	for range 30 {
		time.Sleep(cl.ttl / 10)
		if _, err := cl.disk("a").Stat(checkpointFile); err == nil || lease.Remaining() < cl.ttl/3 {
			cl.t.Fatalf("got a lease of %v and %v, want a renewed lease and no checkpoint", lease.Remaining(), err)
		}
	}
	cl.wantBusy("l", true)
	mustUnlock(cl.t, lease)
	cl.do("wait")
	cl.wantBusy("l", false)
}

// Each fault begins at the last moment, so that the node cannot have foreseen it.
func TestNodeThatCannotSaveItsLeasesKeepsThem(t *testing.T) {
	testsize.LeaveToCI(t)
	const slow = "does not finish"
	for name, tt := range map[string]struct {
		fault  diskFault
		before func(*cluster, *Lease)
		reason string
	}{
		"full disk":              {fault: fails("write", syscall.ENOSPC), reason: "no space"},
		"no inodes":              {fault: fails("create", syscall.ENOSPC), reason: "no space"},
		"no descriptors":         {fault: fails("create", syscall.EMFILE), reason: "too many open files"},
		"read-only disk":         {fault: fails("remove", syscall.EROFS), reason: "read-only"},
		"failing write":          {fault: fails("write", syscall.EIO), reason: "input/output"},
		"failing rename":         {fault: fails("rename", syscall.EIO), reason: "input/output"},
		"files of another owner": {fault: fails("own", syscall.EPERM), reason: "does not belong"},
		"disk that just filled":  {fault: atCheckpoint(fails("write", syscall.ENOSPC)), reason: "no space"},
		"hanging remove":         {fault: atCheckpoint(hangs("remove", testTTL/2)), reason: slow},
		"hanging create":         {fault: atCheckpoint(hangs("create", testTTL/2)), reason: slow},
		"hanging write":          {fault: atCheckpoint(hangs("write", testTTL/2)), reason: slow},
		"hanging check": {
			fault: hangs("check", testTTL), reason: slow,
			before: func(*cluster, *Lease) { time.Sleep(testTTL / 4) },
		},
		"hanging log of values": {
			fault: hangs("append", testTTL), reason: slow,
			before: func(cl *cluster, lease *Lease) {
				_ = lease.Update(cl.t.Context(), func(Value) Value { return Value{Data: []byte("v")} })
			},
		},
		"wiped directory":    {before: func(cl *cluster, _ *Lease) { cl.memory("a").Wipe() }, reason: statedir.StateFile},
		"damaged state file": {before: func(cl *cluster, _ *Lease) { _ = cl.disk("a").Write(statedir.StateFile, 0, []byte("x"), true) }, reason: "damaged"},
		"missing log":        {before: func(cl *cluster, _ *Lease) { _ = cl.disk("a").Remove(statedir.LogFile) }, reason: statedir.LogFile},
		"missing ID file":    {before: func(cl *cluster, _ *Lease) { _ = cl.disk("a").Remove(statedir.IDFile) }, reason: statedir.IDFile},
		"restored ID file": {reason: "a copy", before: func(cl *cluster, _ *Lease) {
			_ = cl.disk("a").Remove(statedir.IDFile)
			_ = cl.disk("a").Create(statedir.IDFile, 0o600)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, options{steps: "found abc abc, wait"}, func(_ *testing.T, cl *cluster) {
				disk, lease := cl.runOnBreakableDisk()
				if tt.fault != nil {
					disk.fault.Store(&tt.fault)
				}
				if tt.before != nil {
					tt.before(cl, lease)
				}
				cl.wantDrain(lease, tt.reason)
			})
		})
	}
}

// The next process syncs the directory twice before it renews a lease.
func TestNodeWithASlowDiskKeepsItsLeases(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(_ *testing.T, cl *cluster) {
		disk, lease := cl.runOnBreakableDisk()
		disk.fault.Store(new(hangs("sync", testTTL/3)))
		cl.wantDrain(lease, "does not finish")
	})
}

// While members are down, a lease does not outlast the pause for a checkpoint that hangs.
func TestHangingDiskDoesNotPauseTheNode(t *testing.T) {
	for _, op := range []string{"check", "create", "write", "remove"} {
		runCluster(t, options{steps: "found abcde abcde, wait"}, func(t *testing.T, cl *cluster) {
			disk := breakable(cl.disk("a"))
			cl.stop("a")
			a := cl.start("a", func(c *Config) {
				cl.settings("run", "a", "abcde")(c)
				c.inputs().Disk = disk
			})
			cl.do("kill de, wait")
			var leases []*Lease
			for _, name := range letters("lmnopqrs") {
				leases = append(leases, mustLock(t, a.Mutex(name, withTicket("t"))))
			}
			disk.fault.Store(new(hangs(op, testTTL)))
			time.Sleep(testTTL / 4)
			if err := proxy.Of(a).Suspend(); err == nil {
				t.Fatalf("%s: the node has stopped", op)
			}
			for _, lease := range leases {
				if left := lease.Remaining(); left < testTTL/6 {
					t.Errorf("%s: %s has %v left", op, lease.Name(), left)
				}
				_ = lease.Unlock()
			}
			disk.fault.Store(nil)
			cl.do("wait")
		})
	}
}

func TestNodeThatCannotWriteCheckpointsKeepsItsLeases(t *testing.T) {
	runCluster(t, options{steps: "found bcd bcd, client a bcd, wait"}, func(t *testing.T, cl *cluster) {
		cl.wantDrain(mustLock(t, cl.at("a").Mutex("l", withTicket("t"))), "needs a state directory")
	})
	runCluster(t, options{steps: "found abc abc, wait, stop abc"}, func(t *testing.T, cl *cluster) {
		cl.ttl *= 2
		cl.do("fill a, run abc abc, wait")
		lease := mustLock(t, cl.at("a").Mutex("l", withTicket("t")))
		cl.memory("a").SetFull(false) // The node has not repeated its write yet.
		cl.wantDrain(lease, "could not record its lease TTL")
	})
}

// The next process may find a checkpoint whose rename hangs, and would lack any further grant.
func TestNodeStopsIfItsCheckpointMayAppear(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
		disk, lease := cl.runOnBreakableDisk()
		disk.fault.Store(new(atCheckpoint(hangs("rename", testTTL/2))))
		if err := proxy.Of(cl.at("a")).Suspend(); err != nil {
			t.Errorf("got %v, want that the node has stopped", err)
		}
		cl.wantCleanRestart(lease)
	})
}

// wantCleanRestart restarts a, and checks that its next process keeps the lease.
func (cl *cluster) wantCleanRestart(lease *Lease) {
	cl.t.Helper()
	if err := proxy.Of(cl.at("a")).Suspend(); err != nil || !errors.Is(lease.Unlock(), proxy.ErrSuspended) {
		cl.t.Fatalf("got %v, want a suspended lease", err)
	}
	after, err := proxy.Of(cl.run("a")).Claim(cl.t.Context(), "l", "t")
	if err != nil {
		cl.t.Fatal(err)
	}
	cl.do("wait")
	if err := after.Unlock(); err != nil {
		cl.t.Error(err)
	}
}

func TestLeaseSurvivesARestartInTheStartupWait(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait, kill a, run a abc"}, func(t *testing.T, cl *cluster) {
		lease := mustLock(t, cl.at("a").Mutex("l", withTicket("t")))
		if !statusOf(cl.at("a")).Starting {
			t.Fatal("the startup wait is over")
		}
		cl.wantCleanRestart(lease)
	})
}
