package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/runner"
)

// getLock asks for the lock until something can begin under it, or an error ends that.
func (h *holder) getLock(ctx context.Context) error {
	h.secret = rand.Text()
	for {
		err := h.ask(ctx)
		if err == nil {
			if err = h.waitForLock(ctx); err == nil {
				err = h.settle(ctx)
			}
			if err == nil {
				return nil
			}
			patience := time.Second
			if h.o.wait != nil { // the agent may hang
				patience = min(patience, h.left()+100*time.Millisecond)
			}
			h.Release(patience)
			h.Close()
			<-h.Over()
			h.heard = time.Now()
			if h.TTL() > 0 { // that hold is over; a wait goes on under its secret
				h.secret = rand.Text()
			}
		}
		if err = h.another(ctx, err); err != nil {
			return err
		}
	}
}

// settle does what is left to do before something begins under the lock.
func (h *holder) settle(ctx context.Context) error {
	ttl := h.TTL()
	h.grace = cmp.Or(h.o.grace, ttl/12)
	if h.grace > ttl/4 {
		return usageErrorf("--grace %v is too long for leases of %v: choose at most %v", h.grace, ttl, ttl/4)
	}
	return h.waitForToken(ctx)
}

// ask sends the request to the agent.
func (h *holder) ask(ctx context.Context) error {
	type answer struct {
		hold *api.Hold
		err  error
	}
	answers := make(chan answer, 1)
	go func() {
		hold, err := h.request(ctx)
		answers <- answer{hold, err}
	}()
	select {
	case a := <-answers:
		if a.err == nil {
			h.Hold = a.hold
		}
		return a.err
	case sig := <-h.signals: // ctx ends with this function's caller, and the request with it
		return endedBy(sig)
	}
}

func (h *holder) request(ctx context.Context) (*api.Hold, error) {
	client := h.o.agent.client()
	if err := h.checkOuter(ctx, client); err != nil {
		return nil, err
	}
	hello := api.Hello{
		Try: h.o.try, Label: h.o.label, Token: true, Secret: h.secret,
		PID: os.Getpid(), PIDStart: runner.Processes{}.StartTime(os.Getpid()), BootID: runner.BootID(),
	}
	if h.o.once > 0 {
		hello.OnceMS = max(1, h.o.once.Milliseconds())
	}
	if h.o.wait != nil {
		ms := (h.left() + time.Millisecond - 1).Milliseconds()
		hello.WaitMS = &ms
	}
	hold, err := client.Lock(ctx, h.o.name, hello)
	if err != nil {
		return nil, agentError(err)
	}
	return hold, nil
}

// checkOuter refuses to wait for a lock that this program runs under. The environment names
// those that it was started under; the agent knows whether that very hold is still there.
func (h *holder) checkOuter(ctx context.Context, client *api.Client) error {
	var marks []string
	for line := range strings.Lines(os.Getenv(outerLocks)) {
		if mark, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name == h.o.name {
			marks = append(marks, mark)
		}
	}
	if len(marks) == 0 {
		return nil
	}
	if h.o.wait != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, h.left())
		defer cancel()
	}
	answer, err := client.OneLock(ctx, h.o.name)
	if err != nil || answer.Lock.Holder == nil || !slices.Contains(marks, answer.Lock.Holder.Hold) {
		return nil // whatever is wrong with the agent shows when it is asked for the lock
	}
	return usageErrorf("this runs under the lock %s already, and would wait for itself; run the command as it is", h.o.name)
}

// left is how much is left of a limited wait.
func (h *holder) left() time.Duration { return max(0, *h.o.wait-time.Since(h.began)) }

// quietTime is how long an agent may be away before that is worth a word.
const quietTime = 10 * time.Second

// another returns nil when another request is worth a try after one that brought no lock,
// else how this call ends.
func (h *holder) another(ctx context.Context, err error) error {
	pause := 100 * time.Millisecond
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.Code == api.CodeOverloaded {
		h.refused, pause = true, 500*time.Millisecond // Frequent tries would add to the agent's load.
	}
	switch {
	case h.missed(err):
		h.say("%v before anything began under it, as when this process is suspended; asking again", err)
		return nil
	case !h.waitsForAgent(err):
		return err
	}
	if time.Since(h.heard) >= quietTime || isTerminal(h.files.err) { // cron mails whatever is printed
		h.sayWaiting(h.o.name, err.Error())
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case sig := <-h.signals:
		return endedBy(sig)
	case <-ctx.Done():
		return err
	}
}

// missed reports whether the agent had the lock and lost it before anything began under it.
// One that somebody has ended by force is not asked for again.
func (h *holder) missed(err error) bool {
	exit, ok := errors.AsType[*exitError](err)
	if !ok || exit.status != exitLost {
		return false
	}
	last, _ := h.Last()
	return last.By == ""
}

// waitsForAgent reports whether err says that the agent is away, and this call may wait for
// it: as for the lock, but one that has never answered is perhaps not there at all.
func (h *holder) waitsForAgent(err error) bool {
	const patience = 2 * time.Second
	_, unreachable := errors.AsType[*api.UnreachableError](err)
	refusal, refused := errors.AsType[*api.Error](err)
	switch {
	case !unreachable && !(refused && (refusal.Code == api.CodeClosed || refusal.Code == api.CodeOverloaded)):
		return false
	case h.o.try: // it does not wait for the lock, but a restart must not cost a run
		return time.Since(h.began) < time.Second && (unreachable || refusal.Code == api.CodeClosed)
	case h.o.wait != nil:
		return h.left() > 0
	case unreachable && h.Hold == nil && !h.refused:
		return time.Since(h.began) < patience
	}
	return true
}

// agentError says why the agent did not take the request.
func agentError(err error) error {
	if failure, ok := errors.AsType[*api.Error](err); ok {
		return failedError(failure)
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		err = fmt.Errorf("%w; %s, or say where it is with --api or DMUTEX_API", err, howToStart(os.DirFS("/")))
	}
	return &exitError{status: exitUnavailable, err: err}
}

// howToStart says how to start the agent of a machine with these files. It never advises --dev:
// cron's job would run here, and on another machine too.
func howToStart(machine fs.FS) string {
	for _, units := range []string{"etc/systemd/system", "usr/lib/systemd/system"} {
		if _, err := fs.Stat(machine, units+"/dmutex-agent.service"); err == nil {
			return `start it with "systemctl start dmutex-agent"`
		}
	}
	return `start one with "dmutex agent" (see "dmutex agent --help")`
}

// failedError gives the agent's refusal an exit status.
func failedError(failure *api.Error) error {
	status := exitUnavailable
	switch failure.Code {
	case api.CodeBusy, api.CodeOverloaded:
		status = exitBusy
	case api.CodeInvalidName, api.CodeUnauthorized:
		status = exitUsage
	case api.CodeNotHeld:
		status = exitFailure
	case api.CodeNoQuorum, api.CodePeersDiffer, api.CodeClosed, api.CodeBadRequest, api.CodeForbidden,
		api.CodeInternal, api.CodeHolderSilent:
	}
	return &exitError{status: status, err: failure}
}
