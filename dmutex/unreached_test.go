package dmutex

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/node"
)

// hide keeps some members from asking one: it reaches them, and they do not reach it, as
// behind NAT.
func (w *world) hide(member string, from ...string) {
	w.tap.set(func(m *node.Message) bool {
		return m.To == member && !m.Type.FromMember() && slices.Contains(from, m.From)
	}, nil)
}

// watchReady returns what Ready says one after the other, by type, and when it last changed.
func watchReady(n *Node, span time.Duration) (said []string, changed time.Duration) {
	for began := time.Now(); time.Since(began) < span; time.Sleep(10 * time.Millisecond) {
		err := n.Ready()
		now := fmt.Sprint(err)
		for _, kind := range []error{ErrStarting, ErrUnreachable, ErrNoQuorum} {
			if errors.Is(err, kind) {
				now = kind.Error()
			}
		}
		if len(said) == 0 || said[len(said)-1] != now {
			said, changed = append(said, now), time.Since(began)
		}
	}
	return said, changed
}

const isReady = "<nil>"

// A member that others cannot dial is not ready from its start on, and says where they try.
func TestMemberThatNobodyReachesIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5)
		defer w.close()
		w.hide("n03", "n01", "n02", "n04", "n05")
		out := startLogged(w, "n03")
		for _, name := range []string{"n01", "n02", "n04", "n05"} {
			w.start(name, nil)
		}
		ttl := w.node(3).cfg.LeaseTTL
		if said, _ := watchReady(w.node(3), 20*ttl); !slices.Equal(said, []string{ErrStarting.Error(), ErrUnreachable.Error()}) {
			t.Errorf("Ready said %v, want never that it is ready", said)
		}
		if err := w.node(3).Ready(); err == nil || !strings.Contains(err.Error(), "n01, n02, n04, n05 cannot reach this node at n03:1") {
			t.Errorf("Ready: %v", err)
		}
		if err := w.node(1).Ready(); err != nil {
			t.Errorf("a member that others reach: %v, want it ready", err)
		}
		if got := out.String(); strings.Count(got, "cannot reach this node") != 1 || !strings.Contains(got, "n03:1") || strings.Count(got, "\n") != 1 {
			t.Errorf("log %q, want one line", got)
		}
		w.tap.set(nil, nil)
		if said, after := watchReady(w.node(3), 20*ttl); !slices.Equal(said, []string{ErrUnreachable.Error(), isReady}) || after > 2*ttl {
			t.Errorf("once they reach it Ready said %v, the last after %v", said, after)
		}
		if got := out.String(); strings.Count(got, "reach this node again") != 1 || strings.Count(got, "\n") != 2 {
			t.Errorf("log %q, want one more line", got)
		}
	})
}

// It takes T until a member that was reached says that it is not, and no moment does.
func TestUnreachedForT(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		ttl := w.node(1).cfg.LeaseTTL
		for range 10 {
			w.hide("n03", "n01", "n02")
			time.Sleep(ttl / 2)
			w.tap.set(nil, nil)
			if said, _ := watchReady(w.node(3), 2*ttl); !slices.Equal(said, []string{isReady}) {
				t.Fatalf("unreached for T/2, Ready said %v", said)
			}
		}
		w.hide("n03", "n01", "n02")
		if said, after := watchReady(w.node(3), 9*ttl); !slices.Equal(said, []string{isReady, ErrUnreachable.Error()}) || after < ttl/2 || after > ttl+5*oneWay {
			t.Errorf("Ready said %v, the last after %v; want it after T", said, after)
		}
	})
}

// What one member cannot reach makes nobody unready, also while another one is down.
func TestOneMemberAloneMakesNobodyUnready(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3).startAll()
		defer w.close()
		ttl := w.node(1).cfg.LeaseTTL
		w.hide("n03", "n01")
		check := func(when string) {
			t.Helper()
			if said, _ := watchReady(w.node(3), 5*ttl); !slices.Equal(said, []string{isReady}) {
				t.Errorf("%s Ready said %v", when, said)
			}
			if m := w.node(3).Status().Members; m[0].NoAnswerAt != "n03:1" || m[1].NoAnswerAt != "" || m[2].NoAnswerAt != "" {
				t.Errorf("%s Members: %+v, want n01 to get no answer at n03:1, and nobody else", when, m)
			}
		}
		check("with all up")
		if err := w.node(2).Close(t.Context()); err != nil {
			t.Error(err)
		}
		check("with n02 gone")
	})
}

// A member that was cut off, both ways, is not told that others cannot reach it: it was so,
// and they will in a moment.
func TestCutOffIsNotUnreached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		defer w.close()
		w.start("n01", nil)
		w.start("n02", nil)
		out := startLogged(w, "n03")
		ttl := w.node(3).cfg.LeaseTTL
		time.Sleep(2 * ttl)
		for span := ttl / 2; span < 5*ttl; span += ttl / 20 {
			w.net.Isolate("n03", true)
			said, _ := watchReady(w.node(3), span)
			w.net.Isolate("n03", false)
			after, _ := watchReady(w.node(3), 5*ttl)
			if said = append(said, after...); slices.Contains(said, ErrUnreachable.Error()) || said[len(said)-1] != isReady {
				t.Errorf("cut off for %v: Ready said %v", span, said)
			}
		}
		if got := out.String(); strings.Contains(got, "cannot reach this node") {
			t.Errorf("log: %s", got)
		}
	})
}
