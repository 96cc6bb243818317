package dmutex

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
)

// logs are what all nodes log, at level debug.
type logs struct{ out lockedBuffer }

func (l *logs) logger() *logrus.Logger {
	log := logrus.New()
	log.SetLevel(logrus.DebugLevel)
	log.SetFormatter(&logrus.JSONFormatter{})
	log.SetOutput(&l.out)
	return log
}

// grep returns the lines of all nodes with that id, as "NODE: TEXT".
func (l *logs) grep(t *testing.T, id string) []string {
	t.Helper()
	synctest.Wait()
	var lines []string
	for line := range strings.Lines(l.out.String()) {
		var fields map[string]any
		if err := json.NewDecoder(bytes.NewBufferString(line)).Decode(&fields); err != nil {
			t.Fatal(err)
		}
		if fields[logfield.RequestID] != id {
			if strings.Contains(line, `"`+id+`"`) && fields[logfield.Behind] != id && fields[logfield.Replaces] != id {
				t.Errorf("the id stands in another field: %s", line)
			}
			continue
		}
		text := fmt.Sprintf("%s: %s", fields[logfield.Node], fields["msg"])
		if reason, ok := fields[logfield.Reason]; ok {
			text += fmt.Sprintf(" (%s)", reason)
		}
		lines = append(lines, text)
	}
	return lines
}

// The logs of three nodes, searched for one id, report a request of n01 that n01 and n02
// granted, and how it ended; searched for another one, of the next holder.
func TestFollowOneRequestThroughTheLogsOfAllNodes(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(w *world, lease *Lease) error
		want []string
	}{
		"released": {
			func(_ *world, lease *Lease) error { return lease.Unlock() },
			[]string{"n01: released the lock", "n01: the request ended at this member (released)", "n02: the request ended at this member (released)"},
		},
		"forced": {
			func(w *world, _ *Lease) error {
				_, err := w.node(3).ForceUnlock(context.Background(), "x", "", "ann")
				return err
			},
			[]string{"n01: lock was lost (forced)", "n01: the request ended at this member (released)", "n02: the request ended at this member (released)"},
		},
		"crashed": {
			func(w *world, _ *Lease) error {
				crash(w.node(1))
				return nil
			},
			[]string{"n02: the request ended at this member (session_expired)"},
		},
		"cut off": {
			func(w *world, _ *Lease) error {
				w.net.Isolate("n01", true)
				return nil
			},
			[]string{"n01: the lease has not been renewed, and will be lost unless members answer", "n01: lock was lost (partitioned)", "n02: the request ended at this member (session_expired)"},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var all logs
			w := newWorld(t, 3).startEach(func(c *Config) { c.Logger, c.hooks.NoRotation = all.logger(), true })
			defer w.close()
			lease := mustLock(t, w.node(1).Mutex("x"))
			if _, err := lease.Token(t.Context()); err != nil {
				t.Fatal(err)
			}
			next := lockLater(t.Context(), w.node(3).Mutex("x"))
			time.Sleep(time.Second)
			info := inspectLock(t, w.node(3), "x")
			if info.Holder.RequestID != lease.RequestID() || info.Holder.LeaseID != lease.ID() {
				t.Errorf("%s: inspected as %s, %s, the lease says %s, %s", name, info.Holder.RequestID, info.Holder.LeaseID, lease.RequestID(), lease.ID())
			}
			waiter := info.Waiters[0].RequestID
			if err := c.end(w, lease); err != nil {
				t.Fatal(err)
			}
			second := receive(t, next).lease
			time.Sleep(2 * lanTTL)
			got := all.grep(t, lease.RequestID())
			begin := []string{"n01: requested the lock", "n01: granted the request", "n02: granted the request", "n01: acquired the lock", "n01: received a fencing token"}
			for _, line := range append(begin, c.want...) {
				if !slices.Contains(got, line) {
					t.Errorf("%s: want %q among %q", name, line, got)
				}
			}
			if second.RequestID() != waiter {
				t.Errorf("%s: the waiter was inspected as %s and got the lock as %s", name, waiter, second.RequestID())
			}
			got = all.grep(t, waiter)
			for _, line := range []string{"n03: requested the lock", "n02: queued the request", "n02: granted the request", "n03: acquired the lock"} {
				if !slices.Contains(got, line) {
					t.Errorf("%s: want %q of the waiter among %q", name, line, got)
				}
			}
			mustUnlock(t, second)
		})
	}
}

// The line of an auditor at the victim names lock, hold, holder and who, and the level of
// a log that changes while the node runs is heeded from the next tick on.
func TestAuditLineAndChangedLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all logs
		log := all.logger()
		log.SetLevel(logrus.InfoLevel)
		w := newWorld(t, 3).startEach(func(c *Config) { c.Logger = log })
		defer w.close()
		quietly := mustLock(t, w.node(1).Mutex("x"))
		if got := all.grep(t, quietly.RequestID()); len(got) > 0 {
			t.Errorf("at level info: %q", got)
		}
		if _, err := w.node(2).ForceUnlock(t.Context(), "x", "", "ann"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, field := range []string{`"audit":true`, `"who":"ann"`, `"holder":"n01"`, `"lease_id":"` + quietly.ID() + `"`, `"request_id":"` + quietly.RequestID() + `"`} {
			if !strings.Contains(all.out.String(), field) {
				t.Errorf("want %s in %s", field, all.out.String())
			}
		}
		log.SetLevel(logrus.DebugLevel)
		time.Sleep(lanTTL / 8)
		loudly := mustLock(t, w.node(1).Mutex("x"))
		if got := all.grep(t, loudly.RequestID()); !slices.Contains(got, "n01: acquired the lock") {
			t.Errorf("at level debug: %q", got)
		}
		mustUnlock(t, loudly)
	})
}
