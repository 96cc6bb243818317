package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex/client"
)

// giveUpTime limits the release call after a lease was lost. It is short because the agent is
// usually unavailable then.
const giveUpTime = 100 * time.Millisecond

// runCommand runs the command under the lease, and then releases the lease.
func (r *lockRun) runCommand(ctx context.Context, lease *commandLease, signals chan os.Signal) error {
	began, limit := time.Now(), time.Duration(0)
	if r.opts.maxHold > 0 {
		limit = runner.Now() + r.opts.maxHold
	}
	result, err := runner.Run(&runner.Config{
		Path: r.program, Args: r.opts.command, Env: r.environment(lease), Stdin: r.files.in, Stdout: r.files.out, Stderr: r.files.err,
		Lease: lease, Grace: lease.grace, Limit: limit, Tick: lease.TTL() / 16, Signals: signals,
		Register: func(g runner.Group) error {
			return lease.Register(ctx, client.Command{
				Group: client.Process{PID: g.ID, Start: g.LeaderStart}, Guard: client.Process{PID: g.Guard, Start: g.GuardStart},
			})
		},
		Monitor: func() (net.Conn, error) {
			limited, cancel := context.WithTimeout(ctx, lease.grace)
			defer cancel()
			return lease.Monitor(limited)
		},
	})
	switch {
	case result.NotStarted && (result.Lost || errors.Is(err, client.ErrLost)):
		if result.Interrupt != nil {
			return giveUp(ctx, lease, endedBy(result.Interrupt))
		}
		return giveUp(ctx, lease, lease.notStarted())
	case result.Lost:
		return giveUp(ctx, lease, lease.lostError())
	}
	exit := r.exitOf(result, err)
	if exit == nil && r.opts.once > 0 {
		r.recordJob(ctx, lease, began)
	}
	_ = lease.Unlock(ctx) // If this fails, the agent sees this process exit, or the lease expires.
	return exit
}

// exitOf returns how "dmutex lock" exits after a command that did not lose its lease.
func (r *lockRun) exitOf(result runner.Result, err error) error {
	switch {
	case result.Overdue:
		return &exitError{status: exitOverdue, err: fmt.Errorf("%s was terminated after %v (--max-hold)", r.opts.name, r.opts.maxHold)}
	case errors.Is(err, runner.ErrNotRegistered):
		return &exitError{status: exitUnavailable, err: err}
	case result.Status != 0:
		return &exitError{status: result.Status, err: err, death: result.Death}
	case err != nil:
		return &exitError{status: exitFailure, err: err}
	case result.Interrupt != nil && r.opts.once > 0:
		exit := endedBy(result.Interrupt)
		exit.err = fmt.Errorf("%s was interrupted by a signal (%v), so no success is recorded", r.opts.name, result.Interrupt)
		return exit
	}
	return nil
}

// giveUp releases a lease whose work was aborted, so that waiters need not wait for it to expire.
// It returns its argument exit unchanged.
func giveUp(ctx context.Context, lease *commandLease, exit error) error {
	ctx, cancel := context.WithTimeout(ctx, giveUpTime)
	defer cancel()
	_ = lease.GiveUp(ctx)
	return exit
}

// environment returns the environment of this process with the variables that describe the lease.
func (r *lockRun) environment(lease *commandLease) []string {
	const name, token, all = agent.EnvPrefix + "LOCK=", agent.EnvPrefix + "TOKEN=", outerLocks + "="
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, name) || strings.HasPrefix(v, token) || strings.HasPrefix(v, all)
	})
	tokenText := ""
	if lease.token != 0 {
		tokenText = strconv.FormatUint(lease.token, 10)
	}
	locks := strings.TrimPrefix(os.Getenv(outerLocks)+"\n"+lease.ID()+" "+r.opts.name, "\n")
	return append(env, name+r.opts.name, all+locks, token+tokenText)
}

// holdUntilEOF holds the lock without a command, until standard input is closed or a signal arrives.
func (r *lockRun) holdUntilEOF(ctx context.Context, lease *commandLease, signals <-chan os.Signal) error {
	tokenText := ""
	if lease.token != 0 {
		tokenText = fmt.Sprintf(", token %d,", lease.token)
	}
	r.printf("holding %s%s until standard input is closed or a signal arrives", r.opts.name, tokenText)
	eof := notifyEOF(r.files.in)
	ticker := time.NewTicker(lease.TTL() / 16)
	defer ticker.Stop()
	for !lease.mustStop() && !lease.isDraining() {
		select {
		case <-ticker.C:
			continue
		case <-lease.Lost():
			continue
		case <-lease.Draining():
			continue
		case <-eof:
		case <-signals:
		case <-ctx.Done():
		}
		_ = lease.Unlock(context.WithoutCancel(ctx)) // If this fails, the lease expires.
		return nil
	}
	return giveUp(ctx, lease, lease.lostError())
}

// notifyEOF returns a channel that is closed at the end of the input. A read error does not count,
// so a background job whose input is a terminal holds the lock until it receives a signal.
func notifyEOF(input io.Reader) <-chan struct{} {
	runner.IgnoreTerminalInput()
	eof := make(chan struct{})
	go func() {
		if _, err := io.Copy(io.Discard, input); err == nil {
			close(eof)
		}
	}()
	return eof
}
