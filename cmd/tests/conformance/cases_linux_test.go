//go:build slow

package conformance

import (
	"bytes"
	"context"
	"net/http"
	"os"
	"regexp"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	closed   = `{"code":"closed","message":"the agent is stopping"}`
	noQuorum = `{"code":"waiting","message":"the agent has no quorum","no_quorum":true}`
	tooFew   = `{"code":"no_quorum","message":"too few members responded in time"}`
	diskFull = `{"code":"no_storage","message":"members cannot write to their state directories"}`
	overload = `{"code":"overloaded","message":"the agent has reached a limit"}`
)

// faultCase checks one rule of docs/programs/CLIENTS.md.
type faultCase struct {
	rule   int
	name   string
	agents int
	run    func(*trial)
}

var cases = []faultCase{
	{1, "a late grant", 1, func(r *trial) {
		r.inject("", r.late(150*time.Millisecond), hang)
		r.send("lock 0")
		if got := r.answer(); got == "ok" {
			r.expectLossAtDeadline()
		} else if len(r.seen("renew")) == 0 { // Rule 2 lets a client renew each grant before the work.
			stall.Timing(r.t).Errorf("the client answers %q, want ok", got)
		}
	}},
	{1, "a late renewal", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.renewLate()
	}},
	{1, "a late renewal before the work", 1, func(r *trial) {
		r.inject("", r.late(600*time.Millisecond), r.late(600*time.Millisecond), hang)
		r.expect("lock 0", "ok")
		r.expectLossAtDeadline()
	}},
	{2, "a grant that arrives after its end", 1, staleGrant},
	{3, "long work", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.expectHeldFor(6 * time.Second)
	}},
	{3, "a silent agent", 1, func(r *trial) { lossByDeadline(r, hang) }},
	{3, "a dripping agent", 1, func(r *trial) { lossByDeadline(r, drip) }},
	{3, "a dead agent", 1, func(r *trial) { lossByDeadline(r, disconnect) }},
	{3, "a partitioned agent", 1, func(r *trial) { lossByDeadline(r, r.reply(200, `{"valid_ms":0}`)) }},
	{3, "a dead agent and a pause before the deadline", 1, func(r *trial) { notifiedOfLoss(r, disconnect, pauseBriefly) }},
	{3, "a silent agent and a pause before the deadline", 1, func(r *trial) { notifiedOfLoss(r, hang, pauseBriefly) }},
	{3, "a dead agent and a pause beyond the deadline", 1, func(r *trial) { notifiedOfLoss(r, disconnect, pauseBeyondDeadline) }},
	{3, "a silent agent and a pause beyond the deadline", 1, func(r *trial) { notifiedOfLoss(r, hang, pauseBeyondDeadline) }},
	{3, "a dead agent and a busy caller", 1, func(r *trial) { notifiedOfLoss(r, disconnect, keepBusy) }},
	{3, "a silent agent and a busy caller", 1, func(r *trial) { notifiedOfLoss(r, hang, keepBusy) }},
	{3, "a forced unlock", 1, forcedUnlock},
	{3, "a forced unlock of one among several leases", 1, func(r *trial) {
		r.expect("others 5", "ok")
		forcedUnlock(r)
		r.expect("check-others", "ok")
	}},
	{3, "a crashed agent", 1, crashedAgent},
	{4, "a paused client", 1, func(r *trial) { pausedClient(r, "check") }},
	{4, "a paused leader", 1, func(r *trial) { pausedClient(r, "leading") }},
	{5, "a loss that only release reveals", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.inject("renew", r.reply(200, `{"valid_ms":2000}`))
		r.force()
		r.expect("release", "lost")
	}},
	{6, "a proxy, an odd name and unknown fields", 1, func(r *trial) { // Every trial has all three.
		r.expect("lock 0", "ok")
		r.expectHeldFor(100 * time.Millisecond)
	}},
	{6, "a proxy that decodes the name", 1, func(r *trial) {
		r.inject("acquire", func(c *call) {
			code, body := r.forward(c)
			r.respond(c, code, regexp.MustCompile(`"lock":"[^"]*"`).ReplaceAll(body, []byte(`"lock":"other"`)))
		})
		r.expectError("lock 0", "proxy")
	}},
	{7, "a delayed write", 1, delayedWrite},
	{7, "a result that gets no response", 1, func(r *trial) { recordsResult(r, status.JobSucceeded, hang) }},
	{7, "a success that is refused", 1, func(r *trial) { recordsResult(r, status.JobSucceeded, r.passingFaults()...) }},
	{7, "a failure that is refused", 1, func(r *trial) { recordsResult(r, status.JobFailed, r.passingFaults()...) }},
	{7, "a result that outlasts its lease", 1, func(r *trial) {
		r.inject("finish", func(c *call) {
			r.inject("", disconnect)
			disconnect(c)
		})
		r.expect("job", "lost")
	}},
	{7, "a job whose grant is lost", 1, func(r *trial) {
		r.inject("acquire", r.loseResponse, r.pass)
		r.expect("job", "ok")
		r.expect("job", "skipped")
		r.expectRuns(1)
	}},
	{7, "a job that is canceled before its start", 1, func(r *trial) {
		canceledWait(r, "job")
		r.expectRuns(0)
	}},
	{7, "a job that waits", 1, waitingJob},
	{7, "a job whose period ends without a quorum", 2, func(r *trial) {
		r.inject("acquire", r.reply(503, `{"code":"no_quorum","reason":"period_ended","message":"the period is over"}`), r.pass)
		r.expectError("job", "the period is over")
	}},
	{8, "the members' TTL, and a shorter one", 1, ownTTL},
	{8, "one call for several leases", 1, sharedRenewal},
	{8, "a set of leases that has ended", 1, func(r *trial) {
		refusedSet(r, func(c *call) { r.respond(c, 200, []byte(`{"leases":[]}`)) })
	}},
	{8, "a set of leases after a rollback of the agent", 1, func(r *trial) {
		refusedSet(r, r.reply(400, `{"code":"bad_request","message":"unknown field"}`))
	}},
	{8, "a late renewal of several leases", 1, func(r *trial) {
		r.holdSeveral()
		r.renewLate()
	}},
	{8, "a request to step down and a paused caller", 1, func(r *trial) { notifiedOfStepDown(r, pauseBriefly) }},
	{8, "a request to step down and a busy caller", 1, func(r *trial) { notifiedOfStepDown(r, keepBusy) }},
	{9, "one renewal of several leases hangs", 1, func(r *trial) {
		r.holdSeveral()
		r.inject("renew", r.pass, hang, r.pass)
		r.expectHeldFor(3 * time.Second)
		r.expect("check-others", "ok")
	}},
	{9, "one renewal hangs under a long TTL", 1, hangUnderLongTTL},
	{9, "failed renewals", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.inject("renew", r.loseResponse, r.reply(503, closed), r.reply(502, "Bad Gateway"), r.reply(200, `{"valid_`), r.pass)
		r.expectHeldFor(3 * time.Second)
	}},
	{9, "one renewal hangs", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.inject("renew", r.pass, hang, r.pass)
		r.expectHeldFor(3 * time.Second)
	}},
	{9, "a clean restart", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.must(r.agents.Shutdown(r.t.Context(), "n1"))
		r.must(r.agents.Start(r.t.Context(), "n1"))
		r.expectHeldFor(3 * time.Second)
	}},
	{9, "a lost response to release", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.inject("release", r.loseResponse, r.pass)
		r.expect("release", "ok")
		r.expectFree()
	}},
	{9, "a slow release", 1, func(r *trial) {
		r.expect("lock 0", "ok")
		r.inject("release", func(c *call) {
			time.Sleep(1200 * time.Millisecond) // A new connection can take this long.
			r.pass(c)
		})
		r.expect("release", "ok")
		r.expectFree()
		if calls := len(r.seen("release")); calls != 1 {
			r.t.Errorf("the client made %d release calls, want it to wait for the first", calls)
		}
	}},
	{10, "a lost grant", 2, func(r *trial) {
		r.inject("acquire", r.loseResponse, r.pass)
		r.expect("lock 0", "ok")
		r.expectOneAgent("acquire")
	}},
	{10, "a wait that outlasts a poll", 1, func(r *trial) {
		rival := r.takeOver()
		r.expect("lock 0", "busy")
		r.expect("lock 2.5", "busy")
		r.must(rival.Unlock(r.t.Context()))
		r.expect("lock 60", "ok")
	}},
	{10, "a canceled wait", 1, func(r *trial) { canceledWait(r, "lock 60") }},
	{11, "a slow link that can keep a lease", 1, func(r *trial) {
		r.inject("", r.slowLink(400*time.Millisecond))
		r.expect("lock 0", "ok")
		r.expectHeldFor(3 * time.Second)
	}},
	{11, "a link that is too slow for a try", 1, func(r *trial) { tooSlow(r, "lock 0", 1300*time.Millisecond) }},
	{11, "a link that is too slow for a short wait", 1, func(r *trial) { tooSlow(r, "lock 12", 1300*time.Millisecond) }},
	{11, "a slow link that recovers during a long wait", 1, slowLinkRecovers},
	{11, "a link that is slower than the validity", 1, func(r *trial) { tooSlow(r, "lock 0", 2600*time.Millisecond) }},
	{12, "a silent agent", 2, func(r *trial) { failover(r, hang) }},
	{12, "a dead agent", 2, func(r *trial) { failover(r, disconnect) }},
	{12, "a stopping agent", 2, func(r *trial) { failover(r, r.reply(503, closed)) }},
	{12, "an agent without a quorum", 2, func(r *trial) { failover(r, r.reply(202, noQuorum)) }},
}

// late returns a fault that delays a response. A deadline that counts from its arrival is too late.
func (r *trial) late(delay time.Duration) fault {
	return func(c *call) {
		code, body := r.forward(c)
		time.Sleep(delay)
		r.respond(c, code, body)
	}
}

// renewLate delays the last response that the lease gets.
func (r *trial) renewLate() {
	answered := make(chan struct{})
	r.inject("renew", func(c *call) {
		defer close(answered)
		r.late(600 * time.Millisecond)(c)
	}, hang)
	<-answered
	r.expectLossAtDeadline()
}

func (r *trial) expectLossAtDeadline() {
	r.awaitDeadline()
	r.expect("check", "lost")
}

// staleGrant delays a grant until it is no longer valid, and lets a rival hold the lock by then.
func staleGrant(r *trial) {
	granted := make(chan struct{})
	taken, markTaken := context.WithCancel(r.t.Context())
	defer markTaken() // After a failure, the proxy cannot close until the call has ended.
	r.inject("acquire", func(c *call) {
		code, body := r.forward(c)
		close(granted)
		<-taken.Done()
		time.Sleep(time.Until(c.arrived.Add(2400 * time.Millisecond)))
		r.respond(c, code, body)
	}, r.pass)
	r.send("lock 3")
	<-granted
	r.force()
	r.takeOver()
	markTaken()
	if r.answer() == "ok" {
		r.t.Error("the client holds the lock together with its rival")
	}
}

// tooSlow checks that a client releases a lock that it cannot keep, and names the reason.
func tooSlow(r *trial, command string, roundTrip time.Duration) {
	r.inject("", r.slowLink(roundTrip))
	r.expectError(command, "slow")
	poll.Until(r.t, patience, "the client releases the lock", func() bool { return len(r.seen("release")) > 0 })
	r.takeOver()
}

// slowLinkRecovers checks that a client that may wait releases a lock that it cannot keep, and
// acquires it later.
func slowLinkRecovers(r *trial) {
	r.inject("", r.slowLink(1300*time.Millisecond))
	r.send("lock 600")
	poll.Until(r.t, patience, "the client releases the lock", func() bool { return len(r.seen("release")) > 0 })
	r.inject("", r.pass)
	if got := r.answer(); got != "ok" {
		r.t.Fatalf("the client answers %q, want ok", got)
	}
}

// ownTTL checks that a client names a TTL only if its caller does, and keeps such a lease.
func ownTTL(r *trial) {
	r.expect("lock 0", "ok")
	r.expect("release", "ok")
	r.expect("ttl 1", "ok")
	r.expect("job", "ok")
	r.expect("lock 0", "ok")
	r.expectHeldFor(2 * time.Second)
	for i, c := range r.seen("acquire") {
		if i == 0 && bytes.Contains(c.body, []byte("ttl_ms")) || i > 0 && !regexp.MustCompile(`"ttl_ms": ?1000\b`).Match(c.body) {
			r.t.Errorf("the acquire call %d is %s", i, c.body)
		}
	}
}

// hangUnderLongTTL checks that a long TTL slows down neither the renewals nor their retries.
func hangUnderLongTTL(r *trial) {
	long := r.reply(200, `{"secret":"s","id":"i","ttl_ms":60000,"valid_ms":44000,"extension_ms":0}`)
	r.inject("", long, long, long, long, hang, long)
	r.expect("lock 0", "ok")
	poll.Until(r.t, patience, "the client renews", func() bool { return len(r.seen("renew")) >= 5 })
	if took := r.seen("renew")[4].arrived.Sub(r.seen("acquire")[0].arrived); took > 5*time.Second {
		stall.Timing(r.t).Errorf("the client repeated its fourth renewal after %v", took)
	}
}

func lossByDeadline(r *trial, f fault) {
	r.expect("lock 0", "ok")
	r.inject("", f)
	r.expect("await", "lost")
	if late := time.Since(r.deadline()); late > 100*time.Millisecond {
		stall.Timing(r.t).Errorf("the client reported the loss %v after the deadline", late)
	}
	r.expect("check", "lost")
	r.expect("release", "lost")
}

// longValidity is a response to a renewal. Its validity is so long that a client whose clock omits
// pauses is late by much more than a loaded machine explains.
const longValidity = `{"valid_ms":6000}`

// hindrance sends a command that waits, and keeps the client from running normally. It returns by
// how much a notification may be late.
type hindrance func(r *trial, command string) time.Duration

func pauseBriefly(r *trial, command string) time.Duration {
	r.send(command)
	r.pauseUntil(r.deadline().Add(-3 * time.Second))
	return time.Second
}

func pauseBeyondDeadline(r *trial, command string) time.Duration {
	r.send(command)
	r.pauseUntil(r.deadline().Add(100 * time.Millisecond))
	return time.Since(r.deadline()) + time.Second
}

func keepBusy(r *trial, command string) time.Duration {
	r.send("busy " + command)
	return 2500 * time.Millisecond // Each switch between two threads takes 0.4 s.
}

// pauseUntil gives the driver a moment to read its command, and then suspends it.
func (r *trial) pauseUntil(end time.Time) {
	stall.Sleep(100 * time.Millisecond)
	r.must(r.driver.Signal(syscall.SIGSTOP))
	time.Sleep(time.Until(end))
	r.must(r.driver.Signal(syscall.SIGCONT))
}

// holdLong acquires the lock, extends it by longValidity, and applies f to all further renewals.
func (r *trial) holdLong(f fault) {
	r.expect("lock 0", "ok")
	var extended atomic.Bool
	r.inject("renew", r.reply(200, longValidity), func(c *call) {
		extended.Store(true)
		f(c)
	})
	poll.Until(r.t, patience, "the client renews twice", extended.Load)
}

// notifiedOfLoss checks when a holder that only waits for notifications learns of its loss.
func notifiedOfLoss(r *trial, f fault, hinder hindrance) {
	r.holdLong(f)
	allowed := hinder(r, "await")
	if got := r.answer(); got != "lost" {
		r.t.Fatalf("the client answers %q, want lost", got)
	}
	if late := time.Since(r.deadline()); late > allowed {
		stall.Timing(r.t).Errorf("the client reported the loss %v after the deadline", late)
	}
	r.expect("check", "lost")
}

// notifiedOfStepDown checks that a request to step down reaches a holder, which keeps its lease.
func notifiedOfStepDown(r *trial, hinder hindrance) {
	r.holdLong(r.reply(200, longValidity))
	allowed := hinder(r, "step-down")
	r.inject("renew", r.reply(200, `{"valid_ms":6000,"step_down":{"by":"an operator"}}`))
	asked := time.Now()
	got := r.answer()
	if took := time.Since(asked); got != "ok" || took > 2*allowed { // The request needs a renewal first.
		stall.Timing(r.t).Errorf("the client answers %q after %v", got, took)
	}
}

// recordsResult checks that the results of a job outlast the faults. The agent does not report its
// leases as resumable, like one without a state directory.
func recordsResult(r *trial, want status.JobState, faults ...fault) {
	r.hideResumable.Store(true)
	r.inject("finish", append(faults, r.pass)...)
	r.expect("job "+string(want), "ok")
	job, err := r.agents.Client("n1").Job(r.t.Context(), name)
	if got := job.Latest().State; got != want {
		stall.Timing(r.t).Errorf("the state of the run is %q, want %q: %v", got, want, err)
	}
}

// passingFaults returns each way in which a call can fail at once while its lease stays valid.
func (r *trial) passingFaults() []fault {
	return []fault{
		disconnect, disconnect, disconnect, r.reply(503, tooFew), r.reply(503, diskFull), r.reply(503, overload),
		r.reply(503, closed), r.reply(502, "Bad Gateway"), r.loseResponse,
	}
}

func forcedUnlock(r *trial) {
	r.expect("lock 0", "ok")
	r.force()
	forced := time.Now()
	r.expect("await", "lost")
	if took := time.Since(forced); took > time.Second {
		stall.Timing(r.t).Errorf("the client reported the loss after %v", took)
	}
	r.expect("release", "lost")
}

func pausedClient(r *trial, command string) {
	r.expect("lock 0", "ok")
	r.must(r.driver.Signal(syscall.SIGSTOP))
	r.takeOver()
	r.inject("renew", hang) // Only the clock can reveal the loss.
	r.send(command)
	r.must(r.driver.Signal(syscall.SIGCONT))
	if got := r.answer(); got != "lost" {
		r.t.Errorf("after its pause, the client answers %q", got)
	}
}

// canceledWait cancels a wait whose response, the grant, is still on its way.
func canceledWait(r *trial, command string) {
	granted := make(chan struct{})
	r.inject("acquire", func(c *call) {
		r.forward(c)
		close(granted)
		hang(c)
	}, hang)
	r.send(command)
	<-granted
	r.must(r.driver.Signal(os.Interrupt))
	if got := r.answer(); got != "canceled" {
		r.t.Fatalf("after SIGINT, the client answers %q", got)
	}
	r.expectFree()
}

func delayedWrite(r *trial) {
	r.expect("lock 0", "ok")
	r.inject("write", disconnect, r.pass)
	r.send("set old")
	r.answer() // The client may retry, or report the failure.
	r.expect("set new", "ok")
	if code, body := r.forward(r.seen("write")[0]); code != http.StatusConflict {
		r.t.Errorf("the delayed write got status %d: %s", code, body)
	}
}

// failover applies a fault to the agent that the client chooses first.
func failover(r *trial, f fault) {
	r.inject("", func(c *call) {
		if acquires := r.seen("acquire"); len(acquires) > 0 && acquires[0].proxy == c.proxy {
			f(c)
			return
		}
		r.pass(c)
	})
	r.expect("lock 20", "ok")
	if took := time.Since(r.seen("acquire")[0].arrived); took > 5*time.Second {
		stall.Timing(r.t).Errorf("the client turned to the next agent after %v", took)
	}
	r.inject("", r.pass)
	poll.Until(r.t, patience, "the client renews", func() bool { return len(r.seen("renew")) >= 3 })
	r.expect("check", "ok")
	r.expectOneAgent("renew")
}

// expectOneAgent checks that all calls of one kind went to the same agent.
func (r *trial) expectOneAgent(kind string) {
	r.t.Helper()
	calls := r.seen(kind)
	if slices.ContainsFunc(calls, func(c *call) bool { return c.proxy != calls[0].proxy }) {
		stall.Timing(r.t).Errorf("the client sent %s to several agents", kind)
	}
}
