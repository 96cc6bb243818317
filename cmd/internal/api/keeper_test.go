package api

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
)

func TestHoldGoesFromWaitingToReleased(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		hello := watched()
		hello.Token, hello.Label = true, "for people"
		c := w.ask("dns/example.com", hello)
		call := <-w.node.calls
		if call.name != "dns/example.com" || call.hello.Label != "for people" || call.hello.Try {
			t.Errorf("the node was asked for %q with %+v", call.name, call.hello)
		}
		if deadline, ok := call.ctx.Deadline(); ok {
			t.Errorf("a wait for ever has the deadline %v", deadline)
		}
		call.waiting(dmutex.Waiting{
			Lock: "dns/example.com", ID: "a.1.2.3", Ahead: 2, Holder: "b", Label: "job", PID: 7, Since: 1500 * time.Millisecond,
			Missing: []string{"c"}, Starting: []string{"d", "e"},
		})
		facts := Facts{Lock: "dns/example.com", ID: "a.1.2.3", Ahead: 2, Holder: "b", Label: "job", PID: 7, SinceMS: 1500, Missing: []string{"c"}, Starting: []string{"d", "e"}}
		state := c.want(KindWaiting)
		if !reflect.DeepEqual(state.Facts, facts) {
			t.Errorf("waiting is %+v", state)
		}
		lease := newFakeLease(w.clock() + testTTL)
		call.answer <- outcome{lease: lease}
		state = c.want(KindHeld)
		if state.DeadlineNS != int64(lease.BootDeadline()) || state.BootID != testBoot || state.TTLMS != 3000 || state.Token != 0 {
			t.Errorf("held is %+v, want deadline %d", state, lease.BootDeadline())
		}
		if got := c.hold.Deadline(); got != lease.BootDeadline() {
			t.Errorf("the client's deadline is %v, want %v", got, lease.BootDeadline())
		}
		lease.tokens <- 4711
		if state = c.want(KindHeld); state.Token != 4711 {
			t.Errorf("held is %+v, want the token", state)
		}
		w.sleep(time.Millisecond)
		lease.renew(w.clock() + testTTL)
		c.ping()
		if state = c.want(KindHeld); state.DeadlineNS != int64(lease.BootDeadline()) || state.Token != 4711 {
			t.Errorf("after a renewal held is %+v, want deadline %d and the token", state, lease.BootDeadline())
		}
		if err := c.hold.send(Update{Group: Group{ID: 200, LeaderStart: 2}}); err != nil {
			t.Fatal(err)
		}
		if state = c.want(KindGrouped); !state.Watched {
			t.Error("a group of this machine is not watched")
		}
		if lease.isUnlocked() {
			t.Error("unlocked before the release")
		}
		if err := c.hold.send(Update{Release: true}); err != nil {
			t.Fatal(err)
		}
		c.want(KindReleased)
		c.wantEnd()
		if !lease.isUnlocked() {
			t.Error("not unlocked after the release")
		}
	})
}

func TestHoldFailsWithTheCodeOfTheNode(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		failures := []*Error{
			{Code: CodeBusy, Message: "busy", Facts: Facts{Holder: "b", Holds: true, Label: "job", PID: 7, SinceMS: 7, Ahead: 3}},
			{Code: CodeNoQuorum, Message: "no quorum", Facts: Facts{Missing: []string{"b", "c"}, Starting: []string{"d"}}},
			{Code: CodePeersDiffer, Message: "differ"},
			{Code: CodeOverloaded, Message: "full"},
			{Code: CodeInvalidName, Message: "name"},
			{Code: CodeClosed, Message: "closed"},
		}
		for _, want := range failures {
			c := w.ask("nightly", watched())
			(<-w.node.calls).answer <- outcome{err: want}
			state := c.want(KindFailed)
			if got := state.Failure(); !reflect.DeepEqual(got, want) {
				t.Errorf("got %+v, want %+v", got, want)
			}
			c.wantEnd()
		}
		c := w.ask("nightly", watched())
		(<-w.node.calls).answer <- outcome{err: errors.New("odd")}
		if state := c.want(KindFailed); state.Code != CodeInternal || state.Message != "odd" {
			t.Errorf("an unknown error became %+v", state)
		}
	})
}

func TestHoldPassesTryAndWait(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c := w.ask("nightly", Hello{Try: true})
		call := <-w.node.calls
		if !call.hello.Try {
			t.Error("try did not reach the node")
		}
		call.answer <- outcome{err: &Error{Code: CodeBusy}}
		c.want(KindFailed)

		ms := int64(2500)
		began := w.clock()
		c = w.ask("nightly", Hello{WaitMS: &ms})
		<-w.node.calls
		if state := c.want(KindFailed); state.Code != CodeBusy || w.clock()-began != 2500*time.Millisecond {
			t.Errorf("a wait of 2.5s ended after %v with %+v", w.clock()-began, state)
		}
	})
}

func TestHoldTellsALoss(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		lease.lose("cut off")
		if state := c.want(KindLost); state.Reason != "cut off" || state.By != "ann" || state.SinceMS != 1500 || !slices.Equal(state.Missing, []string{"b"}) {
			t.Errorf("lost is %+v, want reason %q, and what the lease says of since when and who", state, "cut off")
		}
		c.wantEnd()
	})
}

func TestHoldWarnsWhenNothingIsRenewed(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		began := w.clock()
		c, lease := w.held(watched())
		state := c.want(KindLosing)
		left := time.Duration(state.RemainingNS)
		if state.Reason != ReasonNotRenewed || left >= testTTL/2 || left < testTTL/3 {
			t.Errorf("losing is %+v, want a warning with a little less than %v left", state, testTTL/2)
		}
		if state.SinceMS != 1500 || !slices.Equal(state.Missing, []string{"b"}) {
			t.Errorf("losing is %+v, want what the lease says of since when and who", state)
		}
		lease.renew(w.clock() + testTTL)
		c.ping()
		c.want(KindHeld)
		c.want(KindLosing)
		if took := w.clock() - began; took < testTTL {
			t.Errorf("the second warning came %v after the start, with a lease that was renewed", took)
		}
		lease.lose("expired")
		c.want(KindLost)
	})
}

// Work that ends well after a warning has lost nothing. A caller that only vanishes then has.
func TestWhatCountsAsLostAfterAWarning(t *testing.T) {
	for _, last := range []Update{{Release: true}, {Release: true, Lost: true}, {}} {
		inWorld(t, 0, func(t *testing.T, w *world) {
			c, lease := w.held(watched())
			c.want(KindLosing)
			c.hold.end(last, time.Millisecond)
			c.hold.Close()
			w.processes.kill(watched().PID)
			w.sleep(2 * watchEvery)
			if want := last.Lost || !last.Release; !lease.isUnlocked() || lease.isGivenUp() != want {
				t.Errorf("after %+v: free %v, lost %v, want free, lost %v", last, lease.isUnlocked(), lease.isGivenUp(), want)
			}
		})
	}
}

// A warning explains an end only until the deadline that it was about.
func TestLateRenewalIsForgotten(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		left := time.Duration(c.want(KindLosing).RemainingNS)
		warned := c.hold.RenewedLate()
		lease.renew(w.clock() + testTTL)
		c.ping()
		c.want(KindHeld)
		renewed := c.hold.RenewedLate()
		w.sleep(left)
		if later := c.hold.RenewedLate(); warned || !renewed || later {
			t.Errorf("renewed late: %v when warned, %v when renewed, %v later; want only the second", warned, renewed, later)
		}
		lease.lose("enough")
		c.await(KindLost)
	})
}

// A lease that depends on votes never lasts long, and is renewed often: that is
// told soon, and is nothing to warn of.
func TestShortLeasesAreToldSoon(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		const span = testTTL * 3 / 10
		c := w.ask("nightly", watched())
		lease := newFakeLease(w.clock() + span)
		(<-w.node.calls).answer <- outcome{lease: lease}
		c.want(KindHeld)
		w.grouped(c)
		var lag time.Duration
		for range 100 {
			renewed := w.clock()
			lease.renew(renewed + span)
			for w.sleep(time.Millisecond); c.hold.Deadline() < renewed+span && w.clock() < renewed+testTTL; {
				w.sleep(time.Millisecond)
			}
			lag = max(lag, w.clock()-renewed)
			_ = c.hold.ping()
			w.sleep(testTTL / 24)
		}
		if lag > testTTL/64+2*time.Millisecond {
			t.Errorf("a deadline was told %v after the renewal, want at most %v", lag, testTTL/64)
		}
		lease.lose("enough")
		for state := range c.states {
			if state.State == KindLosing {
				t.Errorf("got %+v though all was renewed", state)
			}
		}
	})
}

// Others wait for the lock, and a log may be slow.
func TestHoldIsUnlockedBeforeThatIsLogged(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		_, lease := w.held(Hello{})
		logged := make(chan bool, 1)
		w.log.SetFormatter(formatterFunc(func(e *logrus.Entry) {
			if e.Message == "hold ended" {
				logged <- lease.isUnlocked()
			}
		}))
		if !<-logged {
			t.Error("logged while the lock was still held")
		}
	})
}

// formatterFunc sees what is logged.
type formatterFunc func(*logrus.Entry)

func (f formatterFunc) Format(e *logrus.Entry) ([]byte, error) {
	f(e)
	return nil, nil
}

func TestEndOfConnectionCancelsAWait(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c := w.ask("nightly", watched())
		call := <-w.node.calls
		began := w.clock()
		c.hold.Close()
		<-call.ctx.Done()
		if took := w.clock() - began; took != 0 {
			t.Errorf("the wait was cancelled after %v, want at once", took)
		}
	})
}

// Nobody can work under a lock that was never told.
func TestLockThatComesTooLateIsUnlocked(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		lease := newFakeLease(w.clock() + testTTL)
		w.node.late = lease
		c := w.ask("nightly", watched())
		<-w.node.calls
		c.hold.Close()
		w.sleep(time.Millisecond)
		if !lease.isUnlocked() {
			t.Error("not unlocked")
		}
	})
}

func TestReleaseEndsAWait(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c := w.ask("nightly", watched())
		call := <-w.node.calls
		if err := c.hold.send(Update{Release: true}); err != nil {
			t.Fatal(err)
		}
		c.want(KindReleased)
		if call.ctx.Err() == nil {
			t.Error("the node was not told")
		}
	})
}

// What only a later version of a caller or an agent says is skipped, and all else goes on.
func TestLaterVersionsAreUnderstood(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		c, lease := w.held(watched())
		defer w.renewing(lease)()
		for _, line := range []any{map[string]any{"pong": 1}, map[string]any{"release": true, "why": []string{"done"}}} {
			if lease.isUnlocked() {
				t.Fatal("unlocked by a line that says nothing to this version")
			}
			if err := c.hold.send(line); err != nil {
				t.Fatal(err)
			}
			w.sleep(testTTL / 16)
		}
		c.await(KindReleased)
	})
	var state State
	if err := newLineReader(strings.NewReader(`{"state":"held","later":{"a":[1]},"token":7}`), 100).next(&state); err != nil || state.Token != 7 {
		t.Errorf("got %+v, %v, want a state with its token", state, err)
	}
}

// A wrong line is the caller's mistake; its command may run all the same.
func TestWrongLineKeepsTheHold(t *testing.T) {
	lines := map[string]any{
		"two parts":  Update{Ping: 1, Release: true},
		"bad group":  Update{Group: Group{ID: -5}},
		"bad guard":  Update{Group: Group{ID: 200, LeaderStart: 2, Guard: 1}},
		"lone guard": Update{Group: Group{Guard: 150, GuardStart: 3}},
		"group 1":    Update{Group: Group{ID: 1}},
		"wrong type": map[string]any{"ping": "x"},
		"too long":   map[string]any{"ping": string(make([]byte, MaxRequestLine))},
	}
	for name, line := range lines {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 0, func(t *testing.T, w *world) {
				c, lease := w.held(watched())
				defer w.renewing(lease)()
				_ = c.hold.send(line) // the server may stop reading in the middle
				if state := c.await(KindFailed); state.Code != CodeBadRequest {
					t.Errorf("failed is %+v, want code %q", state, CodeBadRequest)
				}
				w.sleep(2 * testTTL)
				if lease.isUnlocked() {
					t.Fatal("unlocked by a wrong line")
				}
				w.processes.kill(100)
				w.sleep(2*watchEvery + time.Millisecond)
				if !lease.isUnlocked() {
					t.Fatal("still locked after the caller died")
				}
			})
		})
	}
}

func TestTryToDoOnceDoesNotWaitForLong(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		hello := watched()
		hello.OnceMS, hello.Try = time.Hour.Milliseconds(), true
		c := w.ask("nightly", hello)
		lease := newFakeLease(w.clock() + time.Hour)
		lease.unknown = true
		(<-w.node.calls).answer <- outcome{lease: lease}
		w.sleep(2*testTTL + time.Millisecond)
		if !lease.isUnlocked() {
			t.Fatal("still looks after 2 x T")
		}
		if state := c.want(KindFailed); state.Code != CodeBusy {
			t.Errorf("failed is %+v, want busy", state)
		}
	})
}

func TestWorkIsDoneOnce(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		hello := watched()
		hello.OnceMS = time.Hour.Milliseconds()
		c := w.ask("nightly", hello)
		before := newFakeLease(w.clock() + testTTL)
		before.was = true
		(<-w.node.calls).answer <- outcome{lease: before}
		c.want(KindDone)
		c.wantEnd()
		if !before.isUnlocked() {
			t.Error("the lock was not given back")
		}

		for _, unmarked := range []error{nil, errors.New("no quorum")} {
			c, lease := w.held(hello)
			lease.unmarked = unmarked
			w.sleep(time.Second) // as for a token
			w.grouped(c)
			w.sleep(time.Second)
			if err := c.hold.send(Update{Release: true, Done: true}); err != nil {
				t.Fatal(err)
			}
			want := ""
			if unmarked != nil {
				want = unmarked.Error()
			}
			if state := c.await(KindReleased); state.Message != want {
				t.Errorf("released says %q, want %q", state.Message, want)
			}
			c.wantEnd()
			if lease.marked != time.Hour-time.Second || !lease.isUnlocked() {
				t.Errorf("marked for %v (unlocked: %v), want an hour from the command's start", lease.marked, lease.isUnlocked())
			}
		}

		c, lease := w.held(hello)
		if err := c.hold.send(Update{Release: true}); err != nil {
			t.Fatal(err)
		}
		c.await(KindReleased)
		if lease.marked != 0 {
			t.Error("work that failed was marked as done")
		}
	})
}
