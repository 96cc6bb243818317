package dmutex

import (
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/proxy"
)

// diskFault returns the error of an operation on a file, or nil to let the operation proceed.
type diskFault func(op, name string) error

// breakableDisk is a disk that works until it is given a fault.
type breakableDisk struct {
	statedir.Disk
	fault atomic.Pointer[diskFault]
}

func (d *breakableDisk) do(op, name string, f func() error) error {
	if fault := d.fault.Load(); fault != nil {
		if err := (*fault)(op, name); err != nil {
			return err
		}
	}
	return f()
}

func (d *breakableDisk) Check() error { return d.do("check", "", d.Disk.Check) }

func (d *breakableDisk) Create(name string, perm fs.FileMode) error {
	return d.do("create", name, func() error { return d.Disk.Create(name, perm) })
}

func (d *breakableDisk) Write(name string, text []byte, sync bool) error {
	return d.do("write", name, func() error { return d.Disk.Write(name, text, sync) })
}

func (d *breakableDisk) Append(name string, text []byte) error {
	return d.do("append", name, func() error { return d.Disk.Append(name, text) })
}

func (d *breakableDisk) Rename(from, to string) error {
	return d.do("rename", from, func() error { return d.Disk.Rename(from, to) })
}

func (d *breakableDisk) Remove(name string) error {
	return d.do("remove", name, func() error { return d.Disk.Remove(name) })
}

func (d *breakableDisk) Stat(name string) (statedir.FileInfo, error) {
	info, err := d.Disk.Stat(name)
	if d.do("own", name, func() error { return nil }) != nil {
		info.Private = false
	}
	return info, err
}

func fails(operation string, err error) diskFault {
	return func(op, _ string) error {
		if op != operation {
			return nil
		}
		return err
	}
}

// hangs delays an operation for longer than a checkpoint may take. The operation then succeeds.
func hangs(operation string, d time.Duration) diskFault {
	return func(op, _ string) error {
		if op == operation {
			time.Sleep(d)
		}
		return nil
	}
}

// runOnBreakableDisk restarts the member a, and acquires a lease with a ticket there.
func (s *site) runOnBreakableDisk() (*breakableDisk, *Lease) {
	disk := &breakableDisk{Disk: s.disk("a")}
	s.stop("a")
	a := s.start("a", func(c *Config) {
		s.settings("run", "a", "abc")(c)
		c.hooks.Disk = disk
	})
	return disk, mustLock(s.t, a.Mutex("l", withTicket("t")))
}

// wantDrain checks that a fails to suspend for the given reason, and that its lease then lasts
// until it is unlocked.
func (s *site) wantDrain(lease *Lease, reason string) {
	s.t.Helper()
	if err := s.at("a").Proxy().Suspend(); err == nil || !strings.Contains(err.Error(), reason) {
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
		"hanging remove":         {fault: hangs("remove", lanTTL/2), reason: slow},
		"hanging create":         {fault: hangs("create", lanTTL/2), reason: slow},
		"hanging write":          {fault: hangs("write", lanTTL/2), reason: slow},
		"hanging check": {
			fault: hangs("check", lanTTL), reason: slow,
			before: func(*site, *Lease) { time.Sleep(lanTTL / 4) },
		},
		"hanging log of values": {
			fault: hangs("append", lanTTL), reason: slow,
			before: func(s *site, lease *Lease) {
				_ = lease.Update(s.t.Context(), func(Value) Value { return Value{Data: []byte("v")} })
			},
		},
		"wiped directory": {before: func(s *site, _ *Lease) { s.memory("a").Wipe() }, reason: statedir.StateFile},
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

func TestNodeThatCannotWriteCheckpointsKeepsItsLeases(t *testing.T) {
	atSite(t, "found bcd bcd, client a bcd, wait", func(t *testing.T, s *site) {
		s.wantDrain(mustLock(t, s.at("a").Mutex("l", withTicket("t"))), "needs a state directory")
	})
	atSite(t, "found abc abc, wait, stop abc", func(t *testing.T, s *site) {
		s.ttl *= 2
		s.do("fill a, run abc abc, wait")
		s.wantDrain(mustLock(t, s.at("a").Mutex("l", withTicket("t"))), "could not record its lease TTL")
	})
}

// The next process may find a checkpoint whose rename hangs, and would lack any further grant.
func TestNodeStopsIfItsCheckpointMayAppear(t *testing.T) {
	atSite(t, "found abc abc, wait", func(t *testing.T, s *site) {
		disk, lease := s.runOnBreakableDisk()
		disk.fault.Store(new(hangs("rename", lanTTL/2)))
		if err := s.at("a").Proxy().Suspend(); err != nil {
			t.Errorf("got %v, want that the node has stopped", err)
		}
		s.wantHandoff(lease)
	})
}

// wantHandoff restarts a, and checks that its next process keeps the lease.
func (s *site) wantHandoff(lease *Lease) {
	s.t.Helper()
	if err := s.at("a").Proxy().Suspend(); err != nil || !errors.Is(lease.Unlock(), proxy.ErrSuspended) {
		s.t.Fatalf("got %v, want a suspended lease", err)
	}
	after, err := s.run("a").Proxy().Claim(s.t.Context(), "l", "t")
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
