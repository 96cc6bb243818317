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
func (s *site) runOnBreakableDisk() (*breakableDisk, *Lease) {
	disk := breakable(s.disk("a"))
	s.stop("a")
	a := s.start("a", func(c *Config) {
		s.settings("run", "a", "abc")(c)
		c.inputs().Disk = disk
	})
	return disk, mustLock(s.t, a.Mutex("l", withTicket("t")))
}

// wantDrain checks that a fails to suspend for the given reason, and that its lease then lasts
// until it is unlocked.
func (s *site) wantDrain(lease *Lease, reason string) {
	s.t.Helper()
	if err := proxy.Of(s.at("a")).Suspend(); err == nil || !strings.Contains(err.Error(), reason) {
		s.t.Fatalf("got %v, want %q", err, reason)
	}
	for range 30 {
		time.Sleep(s.ttl / 10)
		if _, err := s.disk("a").Stat(checkpointFile); err == nil || lease.Remaining() < s.ttl/3 {
			s.t.Fatalf("got a lease of %v and %v, want a renewed lease and no checkpoint", lease.Remaining(), err)
		}
	}
	s.wantBusy("l", true)
	mustUnlock(s.t, lease)
	s.do("wait")
	s.wantBusy("l", false)
}

// Each fault begins at the last moment, so that the node cannot have foreseen it.
func TestNodeThatCannotSaveItsLeasesKeepsThem(t *testing.T) {
	testsize.LeaveToCI(t)
	const slow = "does not finish"
	for name, tt := range map[string]struct {
		fault  diskFault
		before func(*site, *Lease)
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
			before: func(*site, *Lease) { time.Sleep(testTTL / 4) },
		},
		"hanging log of values": {
			fault: hangs("append", testTTL), reason: slow,
			before: func(s *site, lease *Lease) {
				_ = lease.Update(s.t.Context(), func(Value) Value { return Value{Data: []byte("v")} })
			},
		},
		"wiped directory":    {before: func(s *site, _ *Lease) { s.memory("a").Wipe() }, reason: statedir.StateFile},
		"damaged state file": {before: func(s *site, _ *Lease) { _ = s.disk("a").Write(statedir.StateFile, 0, []byte("x"), true) }, reason: "damaged"},
		"missing log":        {before: func(s *site, _ *Lease) { _ = s.disk("a").Remove(statedir.LogFile) }, reason: statedir.LogFile},
		"missing ID file":    {before: func(s *site, _ *Lease) { _ = s.disk("a").Remove(statedir.IDFile) }, reason: statedir.IDFile},
		"restored ID file": {reason: "a copy", before: func(s *site, _ *Lease) {
			_ = s.disk("a").Remove(statedir.IDFile)
			_ = s.disk("a").Create(statedir.IDFile, 0o600)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			atSite(t, "found abc abc, wait", func(_ *testing.T, s *site) {
				disk, lease := s.runOnBreakableDisk()
				if tt.fault != nil {
					disk.fault.Store(&tt.fault)
				}
				if tt.before != nil {
					tt.before(s, lease)
				}
				s.wantDrain(lease, tt.reason)
			})
		})
	}
}

// The next process syncs the directory twice before it renews a lease.
func TestNodeWithASlowDiskKeepsItsLeases(t *testing.T) {
	atSite(t, "found abc abc, wait", func(_ *testing.T, s *site) {
		disk, lease := s.runOnBreakableDisk()
		disk.fault.Store(new(hangs("sync", testTTL/3)))
		s.wantDrain(lease, "does not finish")
	})
}

// While members are down, a lease does not outlast the pause for a checkpoint that hangs.
func TestHangingDiskDoesNotPauseTheNode(t *testing.T) {
	for _, op := range []string{"check", "create", "write", "remove"} {
		atSite(t, "found abcde abcde, wait", func(t *testing.T, s *site) {
			disk := breakable(s.disk("a"))
			s.stop("a")
			a := s.start("a", func(c *Config) {
				s.settings("run", "a", "abcde")(c)
				c.inputs().Disk = disk
			})
			s.do("kill de, wait")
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
			s.do("wait")
		})
	}
}

func TestNodeThatCannotWriteCheckpointsKeepsItsLeases(t *testing.T) {
	atSite(t, "found bcd bcd, client a bcd, wait", func(t *testing.T, s *site) {
		s.wantDrain(mustLock(t, s.at("a").Mutex("l", withTicket("t"))), "needs a state directory")
	})
	atSite(t, "found abc abc, wait, stop abc", func(t *testing.T, s *site) {
		s.ttl *= 2
		s.do("fill a, run abc abc, wait")
		lease := mustLock(t, s.at("a").Mutex("l", withTicket("t")))
		s.memory("a").SetFull(false) // The node has not repeated its write yet.
		s.wantDrain(lease, "could not record its lease TTL")
	})
}

// The next process may find a checkpoint whose rename hangs, and would lack any further grant.
func TestNodeStopsIfItsCheckpointMayAppear(t *testing.T) {
	atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
		disk, lease := s.runOnBreakableDisk()
		disk.fault.Store(new(atCheckpoint(hangs("rename", testTTL/2))))
		if err := proxy.Of(s.at("a")).Suspend(); err != nil {
			t.Errorf("got %v, want that the node has stopped", err)
		}
		s.wantHandoff(lease)
	})
}

// wantHandoff restarts a, and checks that its next process keeps the lease.
func (s *site) wantHandoff(lease *Lease) {
	s.t.Helper()
	if err := proxy.Of(s.at("a")).Suspend(); err != nil || !errors.Is(lease.Unlock(), proxy.ErrSuspended) {
		s.t.Fatalf("got %v, want a suspended lease", err)
	}
	after, err := proxy.Of(s.run("a")).Claim(s.t.Context(), "l", "t")
	if err != nil {
		s.t.Fatal(err)
	}
	s.do("wait")
	if err := after.Unlock(); err != nil {
		s.t.Error(err)
	}
}

func TestLeaseSurvivesARestartInTheStartupWait(t *testing.T) {
	atSite(t, "found abc abc, wait, kill a, run a abc", func(t *testing.T, s *site) {
		lease := mustLock(t, s.at("a").Mutex("l", withTicket("t")))
		if !statusOf(s.at("a")).Starting {
			t.Fatal("the startup wait is over")
		}
		s.wantHandoff(lease)
	})
}
