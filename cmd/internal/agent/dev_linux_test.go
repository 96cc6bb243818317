package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/proxy"
)

func TestDevRejectsAPlantedStateDirectory(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	dir, _, _ := devStateDir("127.0.0.1:1")
	t.Setenv("HOME", "")
	if again, _, err := devStateDir("127.0.0.1:1"); again != dir || errors.Join(err, os.Remove(dir), os.Symlink(t.TempDir(), dir)) != nil {
		t.Fatalf("got %q, %v; want the directory %q again", again, err, dir)
	}
	if _, _, err := devStateDir("127.0.0.1:1"); err == nil {
		t.Error("a symbolic link was accepted")
	}
}

// clockHost is the local machine with another clock for the record of --dev.
type clockHost struct {
	localHost

	now func() time.Duration
}

func (h clockHost) Now() time.Duration { return h.now() }

// startDevNode starts the node of an agent with --dev, without its API.
func startDevNode(t *testing.T, dir string, now func() time.Duration) (*agent, error) {
	c := defaultConfig()
	c.Dev, c.Host = true, clockHost{now: now}
	c.node.Name, c.node.Peers, c.node.Role, c.node.StateDir = devName, []dmutex.Peer{{Name: devName}}, dmutex.RoleStandalone, dir
	a := &agent{config: c}
	t.Cleanup(func() { a.activity.close() })
	_, err := a.startNode()
	if err == nil {
		t.Cleanup(func() { _ = a.node.Close(context.Background()) })
	}
	return a, err
}

// wantIdle checks the time from which the next agent would decide on its startup wait.
func wantIdle(t *testing.T, dir string, now, want time.Duration) {
	t.Helper()
	next, idle, err := openActivity(dir, func() time.Duration { return now })
	if next.close(); err != nil || idle != want {
		t.Errorf("the next agent finds no lease for %v (%v), want %v", idle, err, want)
	}
}

// Agents in different network namespaces can have the same API address and the same directory.
func TestDevThatCannotStartLeavesTheRecordAlone(t *testing.T) {
	for name, deleted := range map[string]bool{"intact": false, "deleted": true} {
		t.Run(name, func(t *testing.T) {
			dir, now := t.TempDir(), time.Hour
			running, err := startDevNode(t, dir, func() time.Duration { return now })
			if err != nil {
				t.Fatal(err)
			}
			if deleted {
				_ = os.Remove(filepath.Join(dir, activityFile))
			}
			acquire := sync.OnceValues(func() (proxy.Lease, error) {
				return running.activity.Lock(t.Context(), proxy.Request{Lock: "a"})
			})
			// The second agent reads its clock between reading the record and writing it.
			_, err = startDevNode(t, dir, func() time.Duration { _, _ = acquire(); return now })
			if _, ok := errors.AsType[*ConfigError](err); !ok {
				t.Errorf("the second agent got %v, want a ConfigError", err)
			}
			lease, err := acquire()
			if err != nil {
				t.Fatal(err)
			}
			defer lease.Unlock()
			if deleted {
				now += time.Minute
				lease.Deadline()
			}
			wantIdle(t, dir, now, 0)
		})
	}
}

// An agent that is slow to exit may still write after its node has unlocked the directory.
func TestPreviousDevCannotOverwriteTheRecord(t *testing.T) {
	dir, now := t.TempDir(), func() time.Duration { return time.Hour }
	previous, _, _ := openActivity(dir, now)
	defer previous.close()
	current, _, _ := openActivity(dir, now)
	defer current.close()
	current.write(now())
	previous.write(0)
	wantIdle(t, dir, now(), 0)
}
