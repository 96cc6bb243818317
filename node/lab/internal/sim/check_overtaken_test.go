//go:build slow

package sim

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// crowd returns a checker in which node 0 waits with timestamp 100, which the members have known
// since time 1000.
func crowd() (*overtaking, *waiter) {
	o := newOvertaking(Options{TTL: 20, Net: NetOptions{}}) // The slack is 10.
	w := o.waits(0, "L", 100)
	w.known = 1000
	return &o, w
}

func wantPassed(t *testing.T, text, part string) {
	t.Helper()
	if part == "" && text != "" || part != "" && !strings.Contains(text, part) {
		t.Errorf("want %q, got %q", part, text)
	}
}

func TestOvertakenByALaterRequest(t *testing.T) {
	o, w := crowd()
	// It already had its grants.
	wantPassed(t, w.passed(1010, o.takes(1010, 1, "L", 101), o.slack), "")
	wantPassed(t, w.passed(1011, o.takes(1011, 2, "L", 99), o.slack), "")
	// This is a local handoff.
	wantPassed(t, w.passed(1011, o.takes(1011, 1, "L", 101), o.slack), "")
	wantPassed(t, w.passed(1011, o.takes(1011, 3, "L", 101), o.slack), "a later request")
}

func TestOvertakenByEarlierRequests(t *testing.T) {
	o, w := crowd()
	for i, want := range []string{"", "", "by request 3"} {
		now := moment(2000 + i)
		wantPassed(t, w.passed(now, o.takes(now, 1, "L", node.Timestamp(10+i)), o.slack), want)
		wantPassed(t, w.passed(now, o.takes(now, 2+i, "L", node.Timestamp(10+i)), o.slack), "")
	}
}

func TestOvertakenByHandoffs(t *testing.T) {
	o, w := crowd()
	// The holder's node need not know of the waiter yet.
	for now := moment(1000); now <= 1010; now++ {
		wantPassed(t, w.passed(now, o.takes(now, 1, "L", 50), o.slack), "")
	}
	for i := range moment(callersPerTurn) {
		wantPassed(t, w.passed(1011+i, o.takes(1011+i, 1, "L", 50), o.slack), "")
	}
	wantPassed(t, w.passed(2100, o.takes(2100, 1, "L", 50), o.slack), "caller 10")
}

// A turn that begins long after the waiter became known gets no slack.
func TestOvertakenByHandoffsOfALaterTurn(t *testing.T) {
	o, w := crowd()
	for i := range moment(callersPerTurn) {
		wantPassed(t, w.passed(2000+i, o.takes(2000+i, 1, "L", 50), o.slack), "")
	}
	wantPassed(t, w.passed(2009, o.takes(2009, 1, "L", 50), o.slack), "caller 10")
}

func TestReadersThatAcquireTogetherAreNotOneTurn(t *testing.T) {
	o, w := crowd()
	for who := range 2 * callersPerTurn {
		wantPassed(t, w.passed(2000, o.takes(2000, 1+who, "L", 50), o.slack), "")
	}
}

// The count restarts when the waiter acquires the lock or makes a new request.
func TestOvertakingForgets(t *testing.T) {
	o, w := crowd()
	if o.waits(0, "L", 100) != w {
		t.Error("want the same waiter for the same request")
	}
	o.takes(1500, 0, "L", 100)
	if v := o.waits(0, "L", 100); v == w || v.known != never {
		t.Error("want a new waiter once it had the lock")
	}
	if v := o.waits(0, "L", 101); v.known != never {
		t.Error("want a new waiter for a new request")
	}
}
