package lock

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// tokenPatience is how long a command waits for a fencing token that it does not require.
	tokenPatience = 750 * time.Millisecond
	// tokenAdvice explains why there can be a lease without a fencing token.
	tokenAdvice = `a majority of the members must record it, ` +
		`and "dmutex status" shows which are down or cannot write to their disks`
	withoutTokenAdvice = "to start without one, pass --require-token=false"
)

// awaitToken waits for the fencing token. With --require-token=false, it waits only briefly.
func (r *invocation) awaitToken(ctx context.Context, lease *commandLease) error {
	if r.opts.shared {
		return nil
	}
	acquired := time.Now()
	reported := false
	for {
		if settled, err := r.pollToken(ctx, lease); settled {
			return err
		}
		if err := r.checkTokenCanArrive(ctx, lease, time.Since(acquired)); err != nil {
			return err
		}
		if !reported && time.Since(acquired) >= silentWait {
			reported = true
			r.printf("holding %s, waiting for its fencing token: %s", lease.acquired.Name(), tokenAdvice)
		}
	}
}

// pollToken waits briefly for the fencing token, and reports whether the wait is over.
func (r *invocation) pollToken(ctx context.Context, lease *commandLease) (settled bool, _ error) {
	limited, cancel := context.WithTimeout(ctx, tokenPatience)
	defer cancel()
	token, err := lease.acquired.Token(limited)
	chosen := r.opts.requireToken
	switch {
	case err == nil:
		lease.token = token
	case ctx.Err() != nil:
		return true, ctx.Err()
	case status.CodeOf(err) == status.CodeNoStorage: // The members have no state directories.
		if chosen != nil && *chosen {
			return true, exit.FromAgent(err)
		}
		r.warnOfEmptyToken(lease, err.Error())
	case errors.Is(err, client.ErrLoadBalancer):
		return true, exit.FromAgent(err)
	case !errors.Is(err, context.DeadlineExceeded) || lease.mustStop():
		return true, lease.notStarted()
	case async.IsClosed(lease.set.Stopping()): // The command will not start.
	case chosen == nil, *chosen, lease.agentWasAwayWithin(tokenPatience):
		return false, nil
	default:
		r.warnOfEmptyToken(lease, tokenAdvice)
	}
	return true, nil
}

// checkTokenCanArrive returns an error if a required token is not worth waiting for any longer. The
// limits of --try and --wait concern the lock, so the token gets at least one lease TTL.
func (r *invocation) checkTokenCanArrive(ctx context.Context, lease *commandLease, waited time.Duration) error {
	if chosen := r.opts.requireToken; chosen != nil && !*chosen {
		return nil
	}
	name := lease.acquired.Name()
	if r.waitIsOver() && waited >= r.ttl {
		return exit.Unavailablef("no fencing token for %s yet: %s; %s", name, tokenAdvice, withoutTokenAdvice)
	}
	limited, cancel := context.WithTimeout(ctx, queryTime)
	defer cancel()
	node, _ := r.opts.agent.Client().Status(limited) // Without an answer, the wait continues.
	if failing := failingMembers(node.Members, waited >= r.ttl); len(failing) > 0 {
		return exit.Unavailablef("no fencing token for %s, because too few members can write to their disks (%s): "+
			"free some space or repair the disks; %s",
			name, console.Escape(strings.Join(failing, "; ")), withoutTokenAdvice)
	}
	return nil
}

// failingMembers describes the members whose disks fail, unless the others are a majority. Unless the
// wait is long, a slow disk may still finish, and a member that is down may still return.
func failingMembers(members []status.Member, isLong bool) (failing []string) {
	able := 0
	for i := range members {
		m := &members[i]
		counts := isLong || m.DiskError != explain.SlowDisk
		switch {
		case m.DiskError != "" && counts:
			failing = append(failing, m.Name+": "+m.DiskError)
		case !isLong, m.State == status.StateUp, m.State == status.StateStarting:
			able++
		}
	}
	if able > len(members)/2 {
		return nil
	}
	return failing
}

// warnOfEmptyToken explains on a terminal why the command starts without a fencing token. Cron
// would mail this warning, and most commands need no token.
func (r *invocation) warnOfEmptyToken(lease *commandLease, reason string) {
	if console.IsTerminal(r.files.err) {
		r.printf("no fencing token for %s, so DMUTEX_TOKEN is empty: %s", lease.acquired.Name(), console.Escape(reason))
	}
}
