//go:build linux

package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file has the operations that fill the tables of tables_test.go.

// load is the place at which those operations run.
type load struct {
	*agent

	node   *dmutex.Node // The node of the agent.
	caller *caller      // A caller on the machine of the agent.

	looping sync.Mutex // It is held while a process of crashUnderOneName runs.
}

// errEvicted means that the agent has dropped a message or a connection to make room.
var errEvicted = errors.New("evicted")

func loadName(i int) string { return fmt.Sprint("order-", i) }

func fetchToken(ctx context.Context, lease *dmutex.Lease) error {
	_, err := lease.Token(ctx)
	return err
}

func sleepFor(d time.Duration) func(context.Context, *dmutex.Lease) error {
	return func(context.Context, *dmutex.Lease) error {
		time.Sleep(d)
		return nil
	}
}

func setTo(data string) func(dmutex.Value) dmutex.Value {
	return func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(data)} }
}

// try is like Mutex.Do, but does not wait for the lock or for room at an agent.
func try(ctx context.Context, m *dmutex.Mutex, f func(context.Context, *dmutex.Lease) error) error {
	lease, err := m.TryLock(ctx)
	if err != nil {
		return err
	}
	return cmp.Or(f(ctx, lease), lease.Unlock())
}

// inBursts runs many operations at once.
func inBursts(size int, f loadFunc) loadFunc {
	return func(l *load, ctx context.Context, name string) error {
		errs := make([]error, size)
		var calls sync.WaitGroup
		for i := range errs {
			calls.Go(func() { errs[i] = f(l, ctx, fmt.Sprint(name, "/", i)) })
		}
		calls.Wait()
		return cmp.Or(errs...)
	}
}

func fence(opts ...dmutex.Option) loadFunc {
	return func(l *load, ctx context.Context, name string) error {
		return l.node.Mutex(name, opts...).Do(ctx, fetchToken)
	}
}

func holdFor(d time.Duration) loadFunc {
	return func(l *load, ctx context.Context, name string) error { return l.node.Mutex(name).Do(ctx, sleepFor(d)) }
}

func holdRemotely(d time.Duration) loadFunc {
	return func(l *load, ctx context.Context, name string) error {
		return try(ctx, l.caller.locks.Mutex(name), sleepFor(d))
	}
}

// holdAsNewCaller needs connections of its own, which the leases of one caller would share.
func (l *load) holdAsNewCaller(ctx context.Context, name string) error {
	caller := l.newLocalCaller(name)
	defer caller.client.Close()
	return try(ctx, caller.locks.Mutex(name), sleepFor(time.Second))
}

func (l *load) writeAndDelete(ctx context.Context, name string) error {
	return l.node.Mutex(name, dmutex.WithToken()).Do(ctx, func(ctx context.Context, lease *dmutex.Lease) error {
		return cmp.Or(lease.Update(ctx, setTo(name)), lease.Update(ctx, setTo("")))
	})
}

// writeToHangingDisk writes a value while the disk of the third member hangs.
func (l *load) writeToHangingDisk(ctx context.Context, name string) error {
	l.agents[2].setDisk(lab.Disk{Hangs: true})
	return l.writeAndDelete(ctx, name)
}

// overflowQueues acquires locks one after another, and then releases more of them at once than a
// send queue holds. A burst of Requests could not do that, because calls wait for admission. All
// calls must succeed.
func (l *load) overflowQueues(ctx context.Context, name string) error {
	const locks, early = 2000, 20
	began := time.Now()
	var started atomic.Int64
	err := inBursts(locks, func(l *load, ctx context.Context, name string) error {
		i := started.Add(1)
		releaseAt := began.Add(1500 * time.Millisecond)
		if i <= early { // These Releases block the writers, which could otherwise keep up.
			releaseAt = releaseAt.Add(-time.Microsecond)
		}
		time.Sleep(time.Duration(i) * time.Second / locks)
		return l.node.Mutex(name).Do(ctx, func(context.Context, *dmutex.Lease) error {
			time.Sleep(time.Until(releaseAt))
			return nil
		})
	})(l, ctx, name)
	if err == nil && name == loadName(0) && l.scrape()["dmutex_transport_dropped_total"] > 0 {
		return errEvicted
	}
	return err
}

func (l *load) runAndForget(ctx context.Context, name string) error {
	_, err := l.node.Mutex(name).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, sleepFor(0))
	return cmp.Or(err, l.node.Mutex(name).ForgetJob(ctx))
}

func (l *load) read(ctx context.Context, _ string) error {
	return l.node.Mutex("popular", dmutex.WithShared()).Do(ctx, sleepFor(4*time.Second))
}

// readOrWrite lets readers queue behind an occasional writer.
func (l *load) readOrWrite(ctx context.Context, name string) error {
	if strings.HasSuffix(name, "00") {
		return l.node.Mutex("popular").Do(ctx, sleepFor(time.Second))
	}
	return l.node.Mutex("popular", dmutex.WithShared()).Do(ctx, sleepFor(0))
}

// lockRepeatedly acquires a lock often enough for the node to cache it.
func (l *load) lockRepeatedly(ctx context.Context, name string) (err error) {
	for range 10 {
		err = cmp.Or(err, holdFor(time.Millisecond)(l, ctx, name))
	}
	return err
}

func (l *load) watch(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for _, err := range l.node.Mutex(name).Watch(ctx) {
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func (l *load) inspect(ctx context.Context, name string) error {
	if _, err := l.node.Mutex(name).Peek(ctx); err != nil {
		return err
	}
	_, err := l.node.Mutex(name).Inspect(ctx)
	return err
}

func (l *load) showPage(ctx context.Context, name string) error {
	p := plainClient{process: l.machine.Start(), addr: l.addr()}
	defer p.process.Kill()
	_, text, err := p.do(ctx, http.MethodGet, "/v1/cluster?cached&lock="+name, nil, nil)
	if strings.Contains(string(text), string(status.CodeOverloaded)) {
		return dmutex.ErrOverloaded
	}
	return err
}

// staySilent opens a connection, and sends nothing. It closes the connection before any timeout.
func staySilent(port uint16) loadFunc {
	return func(l *load, ctx context.Context, _ string) error {
		p := l.Net.Machine("c2").Start()
		defer p.Kill()
		conn, err := p.Dial(ctx, "tcp", l.machine.Addr(port))
		if err != nil {
			return err
		}
		_ = conn.SetReadDeadline(time.Now().Add(4 * time.Second))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		return errEvicted
	}
}

// withClient calls f with a new client node, whose process is killed afterward.
func (l *load) withClient(name string, f func(*load) error) error {
	p := l.Net.Machine("c2").Start()
	node, err := dmutex.Start(l.clientConfig(name, p))
	if err != nil {
		return err
	}
	defer func() {
		p.Kill()
		<-node.Done()
	}()
	return f(&load{node: node})
}

// asClient starts a client node that holds some locks, and then closes.
func asClient(locks int) loadFunc {
	return func(l *load, ctx context.Context, name string) error {
		return l.withClient(name, func(client *load) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			return cmp.Or(inBursts(locks, holdFor(2*time.Second))(client, ctx, name), client.node.Close(l.ctx))
		})
	}
}

func (l *load) acquire(ctx context.Context, name string) error {
	_, err := l.node.Mutex(name, dmutex.WithMaxWait(2*time.Second)).Lock(ctx)
	return err
}

func (l *load) crashWithLongLeases(ctx context.Context, name string) error {
	return l.withClient(name, func(client *load) error {
		defer time.Sleep(3 * time.Second)
		return inBursts(8, (*load).acquire)(client, ctx, name)
	})
}

// crashUnderOneName crashes a holder in a loop. The sessions of its processes outlast them.
func (l *load) crashUnderOneName(ctx context.Context, name string) error {
	if !l.looping.TryLock() {
		return nil
	}
	defer l.looping.Unlock()
	return l.withClient("looping", func(client *load) error { return client.acquire(ctx, name) })
}
