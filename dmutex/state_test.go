package dmutex

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func wantStateDirError(t *testing.T, err error, want string) {
	t.Helper()
	if field, ok := errors.AsType[*FieldError](err); !ok || field.Field != "StateDir" || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a FieldError for StateDir with %q", err, want)
	}
}

func TestUnusableStateDirIsAnError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for want, prepare := range map[string]func(s *site){
		"is damaged":              func(s *site) { _ = s.disk("a").Write(statedir.StateFile, 0, []byte("{}"), true) },
		`belongs to the node "b"`: func(s *site) { s.disks["a"] = s.memory("b").Copy() },
		"another node is running": func(s *site) { _, _ = s.disk("a").Lock() },
		"that path is a file":     func(s *site) { s.disks["a"] = statedir.NewOS(filepath.Join(file, "a")) },
		"free some space":         func(s *site) { s.do("wipe a, fill a") },
		"no space left":           func(s *site) { s.disks["a"] = s.memory("a").Copy(); s.do("fill a") },
		"the first write": func(s *site) {
			s.disks["a"] = withFault(new(testbed.MemoryDisk), fails("write", errors.New("the first write")))
		},
		"give this user access": func(s *site) { s.disks["a"] = withFault(s.disk("a"), fails("write", fs.ErrPermission)) },
	} {
		atSite(t, "found ab ab, wait, kill a", func(t *testing.T, s *site) {
			prepare(s)
			_, err := s.tryStart("a", s.settings("run", "a", "ab"))
			wantStateDirError(t, err, want)
			s.disks["a"] = nil
			s.do("run a ab") // The failed start has released the node's name on the network.
		})
	}
}

func TestCheckReportsADamagedLog(t *testing.T) {
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.Role, cfg.StateDir = "a", []Peer{{Name: "a"}}, RoleStandalone, t.TempDir()
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cfg.Check(t.Context()); errors.Join(err, n.Close(t.Context())) != nil {
		t.Fatalf("an intact directory gives the error %v", err)
	}
	if err := os.WriteFile(filepath.Join(cfg.StateDir, statedir.LogFile), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = cfg.Check(t.Context())
	wantStateDirError(t, err, statedir.LogFile)
}

func TestMemberOnAFullDiskGrantsAndWarns(t *testing.T) {
	atSite(t, "found abc abc, wait, run a abc, fill a", func(t *testing.T, s *site) {
		s.wantWarning("a", "free some space") // No write has failed yet.
		s.do("kill ac, run a abc, wait")
		s.wantWarning("a", "free some space")
		s.wantLogged("a", 2, "warning", "the state directory is not writable") // Each process warns once.
		mustUnlock(t, mustLock(t, s.at("b").Mutex("l")))                       // The lock needs the grant of a.
		if info, _ := s.at("a").Inspect(t.Context()); info.Health != status.HealthWarning || len(withCode(snapshot(s.at("a")).Warnings, problem.DiskFailing)) != 1 {
			t.Errorf("got %s: %s, want a warning, also in the metrics", info.Health, info.Summary)
		}
		s.do("free a")
		s.wantWarning("a", "")
		s.tokenAbove(0, "b", time.Second)
	})
}

func TestMemberOnAFullDiskCatchesUpWithAChange(t *testing.T) {
	atSite(t, "found abc abc, wait, fill c, run d abcd, set abc abcd, wait, wait", func(t *testing.T, s *site) {
		s.wantLogged("a", 1, "warning", "c is stuck at an older configuration")
		s.wantLogged("a", 0, "warning", "does not answer")
		s.tokenAbove(0, "a", time.Second)
		s.do("free c, wait")
		s.wantVoters("abcd", "abcd")
		s.wantWarning("a", "")
	})
}

func TestSlowDiskDelaysNoLockButDelaysClose(t *testing.T) {
	atSite(t, "found abc abc, wait, stop a", func(t *testing.T, s *site) {
		var slow, writing atomic.Bool
		s.disks["a"] = withFault(s.disk("a"), func(op, _ string) error {
			if op == "write" && slow.CompareAndSwap(true, false) {
				writing.Store(true)
				defer writing.Store(false)
				time.Sleep(20 * testTTL)
			}
			return nil
		})
		s.do("run a abc, wait, kill c")
		stop := takeTurns(t, time.Second, s.at("a"), s.at("b"))
		slow.Store(true)
		if err := s.at("a").SetPeers(append(peersOf("ab"), Peer{"c", "moved:1"})); err != nil {
			t.Fatal(err)
		}
		s.do("wait")
		stop()
		s.wantWarning("a", "does not finish")
		if s.stop("a"); writing.Load() {
			t.Error("Close has returned while the state file can still change")
		}
	})
}

func TestCopiedDirectoryJoinsAsANewMember(t *testing.T) {
	atSite(t, "found abc abc, wait, stop b", func(t *testing.T, s *site) {
		token := s.tokenAbove(0, "a", time.Second)
		s.disks["b"] = s.memory("b").Copy()
		s.do("run b abc")
		s.wantLogged("b", 1, "warning", "the state directory is a copy")
		if got := s.at("b").Status(); got.Membership.Role != status.RoleLearner || got.Membership.Configuration == 0 || got.Start == status.CleanStart {
			t.Errorf("got %+v, want a learner that knows the cluster and has not resumed", got)
		}
		s.do("wait, wait, run b abc, kill c")
		if statedir.ClockID() == "" { // This system has no clean restarts.
			s.do("wait")
		}
		s.wantLogged("b", 1, "warning", "the state directory is a copy")
		s.tokenAbove(token, "b", time.Second)
	})
}

// The longer startup wait outlasts a restart within it, and is forgotten after it.
func TestStateFileKeepsALongerPreviousTTL(t *testing.T) {
	atSite(t, "found a a, wait", func(t *testing.T, s *site) {
		for i, ttl := range []time.Duration{testTTL, testTTL, time.Second} {
			s.hosts.Kill("a")
			n := s.start("a", func(c *Config) { s.settings("run", "a", "a")(c); c.LeaseTTL = time.Second })
			if got, want := time.Duration(statusOf(n).StartupWaitLeft), ttl*11/10; got != want {
				t.Errorf("start %d waits for %v, want %v", i+1, got, want)
			}
			time.Sleep(time.Duration(i+1) * testTTL * 2 / 3)
		}
	})
}
