//go:build slow

package sim

import (
	"testing"

	"github.com/treequorum/dmutex/node"
)

func TestServedSeesWhoWaitsTooLong(t *testing.T) {
	p, q := &process{name: "p"}, &process{name: "q"}
	s := &served{waiting: make(map[node.CallID]*call), bound: 100, ttl: 10, since: 1000, excuse: acceptAll}
	early, late := &call{id: 1, who: p, started: 10}, &call{id: 2, who: q, started: 1050}
	s.waits(early)
	s.waits(late)
	wantKind(t, s.check(1100), "")
	wantKind(t, s.check(1101), "served")
	s.exempt = p
	wantKind(t, s.check(1101), "")
	wantKind(t, s.check(1151), "served")
	if s.over() {
		t.Error("over though q waits")
	}
	s.ends(late)
	wantKind(t, s.check(5000), "")
	if !s.over() {
		t.Error("want it over: who waits is exempt")
	}
}

func TestLeftoverSeesWhatIsKept(t *testing.T) {
	wantKind(t, leftover("m", node.Status{Sessions: 3}), "")
	wantKind(t, leftover("m", node.Status{Locks: 1}), "leftover")
	wantKind(t, leftover("m", node.Status{Requests: 1}), "leftover")
}
