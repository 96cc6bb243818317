package fleet

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/dmutex/dmutextest/chaos"
)

// releaseTime is how long an agent may take to say that a lock is free.
const releaseTime = 250 * time.Millisecond

// lease is one hold over the HTTP API. It counts on nothing but the deadline that it
// was told: when the connection breaks, the hold goes on until then.
type lease struct {
	*api.Hold
	lost chan struct{} // closed when the agent says that the lock is lost, or asks to end
}

// Acquire waits for a lock at an agent until ctx ends.
func (f *Fleet) Acquire(ctx context.Context, node, lock string) (chaos.Lease, error) {
	// The hold outlives the wait, but a wait that ends early ends the request.
	request, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	hello := f.cfg.Hello
	if f.cfg.Resume {
		hello.Secret = rand.Text()
	}
	hold, err := f.Client(node).Lock(request, lock, hello)
	if !stop() && err == nil { // ctx has ended
		hold.Close()
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, inShort(err)
	}
	l := &lease{Hold: hold, lost: make(chan struct{})}
	select {
	case <-hold.Held():
		go l.awaitLoss()
		return l, nil
	case <-hold.Over():
		hold.Close()
		last, err := hold.Last()
		if err != nil {
			return nil, errEnded
		}
		return nil, fmt.Errorf("%s %s", last.State, cmp.Or(string(last.Code), last.Reason))
	case <-ctx.Done():
		l.Release()
		return nil, ctx.Err()
	}
}

// What workers are told instead of a lock, without the addresses: the report counts
// them.
var (
	errDown   = errors.New("the agent does not run")
	errSilent = errors.New("the agent does not answer")
	errEnded  = errors.New("the connection to the agent ended")
)

func inShort(err error) error {
	unreachable, ok := errors.AsType[*api.UnreachableError](err)
	switch {
	case !ok:
		return err
	case unreachable.Silent > 0:
		return errSilent
	case errors.Is(err, syscall.ECONNREFUSED):
		return errDown
	}
	return errEnded
}

func (l *lease) awaitLoss() {
	select {
	case <-l.Closing():
	case <-l.Over():
		if last, _ := l.Last(); last.State != api.KindLost && last.Reason != api.ReasonClosing {
			return
		}
	}
	close(l.lost)
}

// Request implements chaos.RequestLease: the name of a hold is that of its request, a dot, and a number.
func (l *lease) Request() string { return strings.TrimSuffix(l.Mark(), path.Ext(l.Mark())) }

// Lost implements chaos.Lease.
func (l *lease) Lost() <-chan struct{} { return l.lost }

// Release implements chaos.Lease. An agent that does not answer frees the lock when it
// has heard no ping for T.
func (l *lease) Release() {
	l.Hold.Release(releaseTime)
	l.Close()
}
