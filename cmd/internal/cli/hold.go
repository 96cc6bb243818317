package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
)

// holder is one call of dmutex lock.
type holder struct {
	*api.Hold // nil before the agent has accepted the first request

	o        *lockOptions
	files    lockFiles
	words    *outlet // what is said to people
	signals  chan os.Signal
	grace    time.Duration
	began    time.Time // of the wait
	reported string    // what was said last of the wait

	heard   time.Time // when the last request that an agent had accepted ended
	refused bool      // An overloaded agent has refused a request, so an agent exists.
	secret  string    // by which the next agent knows this call
	program string    // the command's path; empty without a command
}

// runLock gets the lock, does what is to be done under it, and releases it.
func runLock(ctx context.Context, o *lockOptions, files lockFiles) error {
	program := ""
	if len(o.command) > 0 {
		path, status, err := runner.Find(o.command[0])
		if err != nil {
			return &exitError{status: status, err: err}
		}
		program = path
	}
	runner.SurviveBrokenPipes()
	signals, stop := runner.Signals()
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	h := &holder{o: o, program: program, files: files, words: newOutlet(files.err), signals: signals, began: time.Now()}
	defer h.words.end()
	if err := h.getLock(ctx); err != nil {
		return o.whenBusy(err)
	}
	defer h.Close()
	if len(o.command) == 0 {
		return h.holdOpen(ctx)
	}
	return h.runCommand()
}

// releaseTime is how long the agent may take to say that a lock is free.
const releaseTime = time.Second

// say prints a message for people. It does not wait for them: signals and the lease do not.
func (h *holder) say(format string, args ...any) {
	_, _ = fmt.Fprintf(h.words, errorPrefix+format+"\n", args...)
}

// waitForLock blocks until the lock is held. The agent ends a wait that is
// limited; an agent that does not is not waited for much longer.
func (h *holder) waitForLock(ctx context.Context) error {
	const tryPatience = 20 * time.Second // a try may take a twelfth of the longest T
	var late <-chan time.Time
	switch {
	case h.o.wait != nil:
		late = time.After(h.left() + api.LateAnswer)
	case h.o.try:
		late = time.After(tryPatience)
	}
	ticker := time.NewTicker(sayAfter)
	defer ticker.Stop()
	var now api.Facts
	for {
		select {
		case <-h.Held():
			if h.canBegin() {
				return nil
			}
		case <-h.Over():
			return h.endedEarly(ctx)
		case now = <-h.Waiting():
		case <-ticker.C:
			if hinders(now) || isTerminal(h.files.err) { // cron mails whatever is printed
				h.sayWaiting(cmp.Or(now.Lock, h.o.name), waitingText(now))
			}
		case <-late:
			return &exitError{status: exitUnavailable, err: fmt.Errorf("the agent at %s does not answer in time", h.o.agent.addr)}
		case sig := <-h.signals:
			return endedBy(sig)
		case <-ctx.Done():
			return &exitError{status: exitFailure, err: ctx.Err()}
		}
	}
}

// canBegin reports whether the lock is held for long enough to begin something under it: for
// more than twice the grace. After a long wait less may be left, when this process was
// suspended as the news came, or is on another machine and counts from its request on. The
// first ping brings more, or the news that the lock is lost.
func (h *holder) canBegin() bool {
	ttl := h.TTL()
	return h.Remaining() > min(cmp.Or(2*h.o.grace, ttl/6), ttl/2)
}

// sayAfter is how long this program waits in silence.
const sayAfter = 2 * time.Second

// sayWaiting says why this program waits, when it has done so for a while and the reason is
// new.
func (h *holder) sayWaiting(lock, why string) {
	if why != h.reported && time.Since(h.began) >= sayAfter {
		h.say("waiting for %s: %s", lock, why)
		h.reported = why
	}
}

// hinders reports whether something is wrong that keeps a lock from those who wait for it: more
// than that somebody has it, or that members have just started and will soon grant.
func hinders(f api.Facts) bool {
	return f.Holder == "" && len(f.Missing) > 0 && len(f.Starting) == 0
}

func waitingText(f api.Facts) string {
	return plainText(dmutex.Waiting{
		Holder: f.Holder, Holds: f.Holds, Label: f.Label, PID: f.PID, Missing: f.Missing, Starting: f.Starting,
	}.String())
}

// endedEarly says why there will be no lock.
func (h *holder) endedEarly(ctx context.Context) error {
	last, err := h.Last()
	switch last.State {
	case api.KindFailed:
		return failedError(last.Failure())
	case api.KindLost:
		return &exitError{status: exitLost, err: fmt.Errorf("lost %s: %s", h.o.name, last.Reason)}
	case api.KindRestarting:
		return failedError(&api.Error{Code: api.CodeClosed, Message: "the agent is shutting down"})
	case api.KindDone:
		return h.doneBefore(ctx)
	case api.KindWaiting, api.KindHeld, api.KindGrouped, api.KindLosing, api.KindReleased:
	}
	return &exitError{status: exitUnavailable, err: &api.UnreachableError{
		Addr: h.o.agent.addr, Err: fmt.Errorf("it ended the connection: %w", err),
	}}
}

// noToken says why there is no fencing token.
const (
	noToken   = "no fencing token for %s yet: " + tokenWait
	tokenWait = "members that were restarted must first ask the others which tokens were given; start those that are down"
)

// waitForToken waits a moment for the fencing token, or with --require-token for
// as long as for the lock.
func (h *holder) waitForToken(ctx context.Context) error {
	ttl := h.TTL()
	patience := min(time.Second, ttl/4)
	late := h.tokenTimeout(patience)
	say := time.NewTimer(sayAfter)
	defer say.Stop()
	tick := time.NewTicker(ttl / 16)
	defer tick.Stop()
	for h.Token() == 0 {
		select {
		case <-h.Held(): // perhaps with a token
		case <-late:
			if !h.Interrupted(patience) {
				return h.withoutToken()
			}
			late = time.After(patience) // the next agent gets its moment, too
		case <-say.C:
			h.say("holding %s, waiting for its fencing token: "+tokenWait, h.o.name)
		case <-h.Lost():
			return h.lostError()
		case <-h.Over():
			return h.endedEarly(ctx)
		case <-h.Closing():
			return failedError(&api.Error{Code: api.CodeClosed, Message: "the agent is shutting down"})
		case <-tick.C:
			if h.mustEnd() {
				return h.lostError()
			}
		case sig := <-h.signals:
			return endedBy(sig)
		}
	}
	return nil
}

// tokenTimeout tells when the wait for the token is over; nil: never.
func (h *holder) tokenTimeout(atLeast time.Duration) <-chan time.Time {
	switch {
	case !h.o.requireToken, h.o.try:
		return time.After(atLeast)
	case h.o.wait != nil:
		return time.After(max(h.left(), atLeast))
	}
	return nil
}

// withoutToken returns nil if the command may begin without a token.
func (h *holder) withoutToken() error {
	if h.o.requireToken {
		return &exitError{status: exitUnavailable, err: fmt.Errorf(noToken, h.o.name)}
	}
	if isTerminal(h.files.err) { // cron would mail it, and most commands need no token
		h.say(noToken+"; DMUTEX_TOKEN is empty (--require-token waits for one)", h.o.name)
	}
	return nil
}

// mustEnd reports whether the lease is so near its end that nothing may go on
// under it, by this process's own clock.
func (h *holder) mustEnd() bool { return runner.Now() >= h.Deadline()-h.grace }

func (h *holder) lostError() error {
	reason := "not renewed: too few members answered"
	switch last, err := h.Last(); {
	case last.State == api.KindLost:
		reason = last.Reason
		if last.By != "" {
			reason += " by " + plainText(last.By)
		}
		if text := unrenewed(&last); text != "" {
			reason += ", not renewed" + text
		}
	case last.Reason == api.ReasonClosing:
		reason = "the agent is shutting down"
	case last.State == api.KindRestarting:
		reason = "the agent was stopped, and no agent took the lock over in time; if one runs, its log says why"
	case err != nil:
		reason = "the agent is gone"
	case h.RenewedLate():
		reason = "not renewed in time: the members answered too late"
	case last.State != api.KindLosing:
		reason = "not renewed: the agent did not answer in time, or this process was stopped"
	}
	return &exitError{status: exitLost, err: fmt.Errorf("lost %s (%s)", h.o.name, reason)}
}

// holdOpen holds the lock without a command.
func (h *holder) holdOpen(ctx context.Context) error {
	h.say("holding %s%s until standard input is closed or a signal comes", h.o.name, h.tokenText())
	closed := h.inputClosed()
	tick := time.NewTicker(h.TTL() / 16)
	defer tick.Stop()
	for {
		if h.mustEnd() { // first: this process may have been stopped
			return h.lostError()
		}
		select {
		case <-closed:
			h.Release(releaseTime)
			return nil
		case <-h.signals:
			h.Release(releaseTime)
			return nil
		case <-ctx.Done():
			h.Release(releaseTime)
			return nil
		case <-h.Lost():
			return h.lostError()
		case <-h.Closing():
			lost := h.lostError()
			h.GiveUp(releaseTime)
			return lost
		case state := <-h.Losing():
			h.warn(state)
		case <-tick.C:
		}
	}
}

func (h *holder) tokenText() string {
	if token := h.Token(); token != 0 {
		return fmt.Sprintf(", token %d,", token)
	}
	return ""
}

// inputClosed returns a channel that is closed at the end of standard input. An
// input that cannot be read is not one that was closed: in the background of a
// terminal the lock is held until a signal comes.
func (h *holder) inputClosed() <-chan struct{} {
	runner.IgnoreTerminalInput()
	closed := make(chan struct{})
	go func() {
		if _, err := io.Copy(io.Discard, h.files.in); err == nil {
			close(closed)
		}
	}()
	return closed
}

func (h *holder) warn(state api.State) {
	h.say("%s has not been renewed%s; unless that changes it is lost in %v", h.o.name, unrenewed(&state),
		time.Duration(state.RemainingNS).Round(time.Millisecond))
}

// unrenewed says since when a lease is not renewed, and who does not answer.
func unrenewed(s *api.State) string {
	text := ""
	if s.SinceMS > 0 {
		text += fmt.Sprintf(" for %v", time.Duration(s.SinceMS)*time.Millisecond)
	}
	if len(s.Missing) > 0 {
		text += ", no answer from " + strings.Join(s.Missing, ", ")
	}
	return text
}

// runCommand runs the command, and releases the lock when it is over.
func (h *holder) runCommand() error {
	done := make(chan struct{})
	defer close(done)
	go h.passWarnings(done)
	result, err := runner.Run(&runner.Config{
		Path: h.program, Args: h.o.command, Env: h.environment(), Stdin: h.files.in, Stdout: h.files.out, Stderr: h.files.err,
		Lease: h.Hold, Grace: h.grace, Limit: h.limit(), Tick: h.TTL() / 16, Signals: h.signals, Connection: h.Socket,
		Announce: func(g runner.Group) error { return h.Group(api.Group(g)) },
	})
	switch {
	case result.Overdue:
		h.release()
		return &exitError{status: exitOverdue, err: fmt.Errorf("%s was ended after %v (--max-hold)", h.o.name, h.o.maxHold)}
	case result.Lost:
		lost := h.lostError() // what comes after the release is no reason
		// Nothing of the command runs any more: others need not wait for the lease's
		// end. As a rule the agent does not answer here.
		h.GiveUp(100 * time.Millisecond)
		return lost
	case errors.Is(err, runner.ErrNotAnnounced):
		h.Release(releaseTime)
		return &exitError{status: exitUnavailable, err: err}
	case err != nil && result.Status == 0:
		h.Release(releaseTime)
		return &exitError{status: exitFailure, err: err}
	case result.Status == 0 && result.Interrupt != nil && h.o.once > 0:
		h.release()
		exit := endedBy(result.Interrupt)
		exit.err = fmt.Errorf("%s was interrupted by a signal (%v), so it does not count as done", h.o.name, result.Interrupt)
		return exit
	}
	if result.Status == 0 {
		h.finish()
		return nil
	}
	h.release()
	return &exitError{status: result.Status, err: err, death: result.Death}
}

// release gives the lock back after a command. It waits for an agent that restarts, until the
// deadline at most.
func (h *holder) release() {
	h.Release(releaseTime)
	if h.Interrupted(releaseTime) {
		h.Release(h.Remaining())
	}
}

func (h *holder) passWarnings(done <-chan struct{}) {
	for {
		select {
		case state := <-h.Losing():
			h.warn(state)
		case <-done:
			return
		}
	}
}

// environment is that of this process, with what belongs to the lock.
func (h *holder) environment() []string {
	const name, token, all = envPrefix + "LOCK=", envPrefix + "TOKEN=", outerLocks + "="
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, name) || strings.HasPrefix(v, token) || strings.HasPrefix(v, all)
	})
	text := ""
	if number := h.Token(); number != 0 {
		text = strconv.FormatUint(number, 10)
	}
	locks := strings.TrimPrefix(os.Getenv(outerLocks)+"\n"+h.Mark()+" "+h.o.name, "\n")
	return append(env, name+h.o.name, all+locks, token+text)
}
