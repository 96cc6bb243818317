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
	for want, prepare := range map[string]func(cl *cluster){
		"is damaged":              func(cl *cluster) { _ = cl.disk("a").Write(statedir.StateFile, 0, []byte("{}"), true) },
		`belongs to the node "b"`: func(cl *cluster) { cl.disks["a"] = cl.memory("b").Copy() },
		"another node is running": func(cl *cluster) { _, _ = cl.disk("a").Lock() },
		"that path is a file":     func(cl *cluster) { cl.disks["a"] = statedir.NewOS(filepath.Join(file, "a")) },
		"free some space":         func(cl *cluster) { cl.do("wipe a, fill a") },
		"no space left":           func(cl *cluster) { cl.disks["a"] = cl.memory("a").Copy(); cl.do("fill a") },
		"the first write": func(cl *cluster) {
			cl.disks["a"] = withFault(new(testbed.MemoryDisk), fails("write", errors.New("the first write")))
		},
		"give this user access": func(cl *cluster) { cl.disks["a"] = withFault(cl.disk("a"), fails("write", fs.ErrPermission)) },
	} {
		runCluster(t, options{steps: "found ab ab, wait, kill a"}, func(t *testing.T, cl *cluster) {
			prepare(cl)
			_, err := cl.tryStart("a", cl.settings("run", "a", "ab"))
			wantStateDirError(t, err, want)
			cl.disks["a"] = nil
			cl.do("run a ab") // The failed start has released the node's name on the network.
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
	runCluster(t, options{steps: "found abc abc, wait, run a abc, fill a"}, func(t *testing.T, cl *cluster) {
		cl.wantWarning("a", "free some space") // No write has failed yet.
		cl.do("kill ac, run a abc, wait")
		cl.wantWarning("a", "free some space")
		cl.wantLogged("a", 2, "warning", "the state directory is not writable") // Each process warns once.
		mustUnlock(t, mustLock(t, cl.at("b").Mutex("l")))                       // The lock needs the grant of a.
		if info, _ := cl.at("a").Inspect(t.Context()); info.Health != status.HealthWarning || len(withCode(snapshot(cl.at("a")).Warnings, problem.DiskFailing)) != 1 {
			t.Errorf("got %s: %s, want a warning, also in the metrics", info.Health, info.Summary)
		}
		cl.do("free a")
		cl.wantWarning("a", "")
		cl.tokenAbove(0, "b", time.Second)
	})
}

func TestMemberOnAFullDiskCatchesUpWithAChange(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait, fill c, run d abcd, set abc abcd, wait, wait"}, func(t *testing.T, cl *cluster) {
		cl.wantLogged("a", 1, "warning", "c is stuck at an older configuration")
		cl.wantLogged("a", 0, "warning", "does not answer")
		cl.tokenAbove(0, "a", time.Second)
		cl.do("free c, wait")
		cl.wantVoters("abcd", "abcd")
		cl.wantWarning("a", "")
	})
}

func TestSlowDiskDelaysNoLockButDelaysClose(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait, stop a"}, func(t *testing.T, cl *cluster) {
		var slow, writing atomic.Bool
		cl.disks["a"] = withFault(cl.disk("a"), func(op, _ string) error {
			if op == "write" && slow.CompareAndSwap(true, false) {
				writing.Store(true)
				defer writing.Store(false)
				time.Sleep(20 * testTTL)
			}
			return nil
		})
		cl.do("run a abc, wait, kill c")
		stop := takeTurns(t, time.Second, cl.at("a"), cl.at("b"))
		slow.Store(true)
		if err := cl.at("a").SetPeers(append(peersOf("ab"), Peer{"c", "moved:1"})); err != nil {
			t.Fatal(err)
		}
		cl.do("wait")
		stop()
		cl.wantWarning("a", "does not finish")
		if cl.stop("a"); writing.Load() {
			t.Error("Close has returned while the state file can still change")
		}
	})
}

func TestCopiedDirectoryJoinsAsANewMember(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait, stop b"}, func(t *testing.T, cl *cluster) {
		token := cl.tokenAbove(0, "a", time.Second)
		cl.disks["b"] = cl.memory("b").Copy()
		cl.do("run b abc")
		cl.wantLogged("b", 1, "warning", "the state directory is a copy")
		if got := cl.at("b").Status(); got.Membership.Role != status.RoleLearner || got.Membership.Configuration == 0 || got.Start == status.CleanStart {
			t.Errorf("got %+v, want a learner that knows the cluster and has not resumed", got)
		}
		cl.do("wait, wait, run b abc, kill c")
		if statedir.ClockID() == "" { // This system has no clean restarts.
			cl.do("wait")
		}
		cl.wantLogged("b", 1, "warning", "the state directory is a copy")
		cl.tokenAbove(token, "b", time.Second)
	})
}

// The longer startup wait outlasts a restart within it, and is forgotten after it.
func TestStateFileKeepsALongerPreviousTTL(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
		for i, ttl := range []time.Duration{testTTL, testTTL, time.Second} {
			cl.hosts.Kill("a")
			n := cl.start("a", func(c *Config) { cl.settings("run", "a", "a")(c); c.LeaseTTL = time.Second })
			if got, want := time.Duration(statusOf(n).StartupWaitLeft), ttl*11/10; got != want {
				t.Errorf("start %d waits for %v, want %v", i+1, got, want)
			}
			time.Sleep(time.Duration(i+1) * testTTL * 2 / 3)
		}
	})
}
