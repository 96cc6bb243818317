//go:build slow

package sim

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// playKinds runs a script on a cluster that counts as healthy from the start. The checkers of the
// order of waiters and of the views of watchers apply.
func playKinds(kinds KindOptions, mutant string, plays func(*script)) *Violation {
	sc := &Scenario{length: 4, plays: func(s *script) {
		s.at(0, func() {
			s.healed, s.quiet, s.overtaking.since = false, true, 0
			s.watchers.checkViews()
		})
		plays(s)
	}}
	o := sc.Options(false)
	o.Kinds, o.Mutant, o.NoSpec = kinds, mutant, true
	return Run(o, 0).Violation
}

func wantViolation(t *testing.T, v *Violation, kind, part string) {
	t.Helper()
	if v == nil || v.Kind != kind || !strings.Contains(v.Text, part) {
		t.Errorf("got %v, want a violation of %s with %q", v, kind, part)
	}
}

func TestExclusionSeesEachConflict(t *testing.T) {
	writer, reader := target{lock: "L"}, target{lock: "L", shared: true}
	one, two := target{lock: "L", slot: 1}, target{lock: "L", slot: 2}
	for _, tt := range []struct {
		first, second target
		kind          string
	}{
		{reader, reader, ""},
		{reader, one, ""},
		{one, two, ""},
		{reader, writer, "exclusion"},
		{writer, reader, "exclusion"},
		{two, writer, "exclusion"},
		{writer, two, "exclusion"},
		{two, two, "exclusion"},
	} {
		x, a, b := newExclusion(), claimOf("a", &clock{}, 1000), claimOf("b", &clock{}, 1000)
		a.target, b.target = tt.first, tt.second
		wantKind(t, x.begin(0, a), "")
		wantKind(t, x.begin(1, b), tt.kind)
	}
}

func TestStarvedSeesALongWait(t *testing.T) {
	v := playKinds(KindOptions{Shared: 1, Limit: 2, Steady: true}, "", func(s *script) {
		s.takeSlot(0, firstClient)
		s.takeSlot(100, leafA)
		s.takeSlot(200, secondClient)
		s.call(3000, root, func() { s.callers.ask(s.newCall(root, "other"), node.CallOptions{}) })
	})
	wantViolation(t, v, "starved", "client1")
}

// In each case, the first client holds the lock, and a forged event reaches the watcher.
func TestWatchSeesAWrongView(t *testing.T) {
	for want, forge := range map[string]func(s *script, holder node.WaitReport) node.Event{
		"has never held": func(_ *script, holder node.WaitReport) node.Event {
			holder.ID.Counter++
			return node.Event{Holders: []node.WaitReport{holder}}
		},
		"conflicting holders": func(_ *script, holder node.WaitReport) node.Event {
			return node.Event{Holders: []node.WaitReport{holder, holder}}
		},
		"no answer of the last": func(s *script, holder node.WaitReport) node.Event {
			s.injector.split(2*node.Second, s.procs[secondClient:])
			s.procs[secondClient].core.Unwatch(s.procs[secondClient].now(), s.lockNames[0])
			return node.Event{Holders: []node.WaitReport{holder}}
		},
		"has held it since": func(*script, node.WaitReport) node.Event { return node.Event{} },
		"has not held it since": func(s *script, holder node.WaitReport) node.Event {
			s.procs[secondClient].core.Unwatch(s.procs[secondClient].now(), s.lockNames[0])
			s.procs[secondClient].closing, s.healed = true, true // This hides the age of the answers.
			s.callers.unlock(s.made[firstClient])
			return node.Event{Holders: []node.WaitReport{holder}}
		},
		"on a healthy cluster": func(*script, node.WaitReport) node.Event { return node.Event{Failure: node.FailNoQuorum} },
	} {
		v := playKinds(KindOptions{Watchers: 1}, "", func(s *script) {
			s.watch(0, secondClient)
			s.lock(100, firstClient)
			s.at(2000, func() {
				p := s.procs[secondClient]
				e := forge(s, p.views[0].holders[0])
				e.Type, e.Lock = node.EventHolders, s.lockNames[0]
				s.watchers.handleEvent(p, &e)
			})
		})
		wantViolation(t, v, "watch", want)
	}
}

// A request that reports a lock as held must not conflict with a lease, even if its own caller is
// never notified.
func TestWatchSeesAFalseAnnouncement(t *testing.T) {
	v := playKinds(KindOptions{Watchers: 1}, "", func(s *script) {
		s.lock(100, firstClient)
		s.at(200, func() {
			s.watchers.sent(s.procs[secondClient], &node.Message{Type: node.MsgRequest, Lock: s.lockNames[0], Holding: true})
		})
	})
	wantViolation(t, v, "exclusion", "client1")
}

func TestMismatchSeesAFalseWarning(t *testing.T) {
	v := playKinds(KindOptions{}, "", func(s *script) {
		s.lock(100, firstClient)
		s.lock(200, secondClient)
		s.at(300, func() {
			s.callers.handleEvent(s.procs[secondClient], &node.Event{Type: node.EventLimitMismatch, Call: s.made[secondClient].id})
		})
	})
	wantViolation(t, v, "driver", "without a reason")
}
