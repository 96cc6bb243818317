package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	etcd "go.etcd.io/etcd/client/v3"

	"github.com/treequorum/dmutex/dmutex"
)

// A driver has the features of one interface at one server. Those that it lacks are nil.
type driver struct {
	lock        client
	free        func(ctx context.Context, name string) error // It replaces lock and unlock, if it is set.
	update, job func(ctx context.Context, name string) error
	// watch blocks, and calls sawHolder at least once after somebody has acquired the lock.
	watch func(ctx context.Context, name string, sawHolder func())
	// newCaller returns a client that the leases of all others exclude. If it is nil, lock does that.
	newCaller func(ctx context.Context) (client, error)
	isCommand bool
}

func newDriver(ctx context.Context, title, program string, v view) (d driver, err error) {
	addr := v.addrs[v.first]
	switch title {
	case "embedded":
		cfg := dmutexConfig(rand.Text(), v)
		cfg.Role = dmutex.RoleClient
		node, err := dmutex.Start(cfg)
		if err != nil {
			return d, err
		}
		return lockerDriver(node.Locker), nil
	case "Connect":
		locks, err := dmutex.Connect(dmutex.Remote{Addr: addr})
		return lockerDriver(locks), err
	case "plain HTTP":
		d.lock, err = dialPlainHTTP(ctx, v)
	case "command":
		d = commandDriver(program, "lock", "--api", addr)
		d.job = runner([]string{program, "lock", "--api", addr, "--once", "daily UTC"}, "--", "true")
		d.update = runner([]string{program, "value", "--api", addr, "--set", "1"})
	case "etcdctl":
		d = commandDriver("etcdctl", "--endpoints", addr, "lock")
	case "etcd":
		v.local = addr
		return etcdDriver(ctx, v)
	}
	return d, err
}

func etcdDriver(ctx context.Context, v view) (d driver, _ error) {
	conn, err := connectEtcd(v)
	if err != nil {
		return d, err
	}
	update, err := dialEtcdUpdater(v)
	if err != nil {
		return d, err
	}
	d.update = func(ctx context.Context, name string) error { _, err := update(ctx, name); return err }
	d.watch = func(ctx context.Context, name string, sawHolder func()) {
		for response := range conn.Watch(ctx, name+"/", etcd.WithPrefix()) {
			if len(response.Events) > 0 {
				sawHolder()
			}
		}
	}
	// The callers of one session share a key, so they do not wait for each other.
	d.newCaller = func(ctx context.Context) (client, error) { return newEtcdSession(ctx, conn, v.ttl) }
	d.lock, err = d.newCaller(ctx)
	return d, err
}

func lockerDriver(locks *dmutex.Locker) driver {
	return driver{
		lock: func(ctx context.Context, name string) (held, error) {
			lease, err := locks.Mutex(name, dmutex.WithToken()).Lock(ctx)
			return held{unlock: func() error { return lease.Unlock() }}, err //nolint:gocritic // lease may be nil.
		},
		update: func(ctx context.Context, name string) error {
			return locks.Mutex(name).Update(ctx, func(v dmutex.Value) dmutex.Value {
				v.Data, _ = incremented(v.Data)
				return v
			})
		},
		job: func(ctx context.Context, name string) error {
			_, err := locks.Mutex(name).DoOnce(ctx, dmutex.Schedule{Period: "daily UTC"},
				func(context.Context, *dmutex.Lease) error { return nil })
			return err
		},
		watch: func(ctx context.Context, name string, sawHolder func()) {
			for holders, err := range locks.Mutex(name).Watch(ctx) {
				if err == nil && len(holders) > 0 {
					sawHolder()
				}
			}
		},
	}
}

func commandDriver(line ...string) driver {
	return driver{
		isCommand: true,
		free:      runner(line, "--", "true"),
		lock: func(ctx context.Context, name string) (held, error) {
			// The command blocks until its output is closed. It cannot wait for input, because etcdctl gives it none.
			p, err := startProcess(ctx, slices.Concat(line, []string{name, "--", "sh", "-c", "yes || true"})...)
			return held{unlock: func() error { return waitIfStarted(p) }}, err
		},
	}
}

// runner returns a function that runs a command line with a name between two lists of arguments.
func runner(before []string, after ...string) func(context.Context, string) error {
	return func(ctx context.Context, name string) error {
		_, err := output(command(ctx, before[0], slices.Concat(before[1:], []string{name}, after)...))
		return err
	}
}

// runWorker is the main function of a worker. Its arguments are the title, the dmutex program, the addresses,
// the feature, the size and the seconds. See [column.measure].
func runWorker(ctx context.Context, args []string) error {
	n := len(args)
	size, errSize := strconv.Atoi(args[n-2])
	d, errTime := time.ParseDuration(args[n-1] + "s")
	var drivers []driver
	err := errors.Join(errSize, errTime)
	feature := args[n-3]
	count := 1
	switch {
	case feature == "handoff" && args[0] == "etcd": // The callers of one session do not exclude each other.
		count = size
	case feature == "handoff":
		count = 2
	}
	for i := 0; i < count && err == nil; i++ {
		var next driver
		v := view{addrs: args[2 : n-3], first: i % 2, ttl: defaultTTL, callers: size}
		next, err = newDriver(ctx, args[0], args[1], v)
		drivers = append(drivers, next)
	}
	switch {
	case err != nil:
		return err
	case slices.Contains([]string{"hold", "wait", "watch"}, feature):
		return drivers[0].idle(ctx, feature, size)
	}
	return work(ctx, drivers, feature, size, d)
}

// operation returns what one caller repeats, or nil.
func (d driver) operation(feature, shared string) func(context.Context) error {
	free := d.free
	if free == nil {
		free = func(ctx context.Context, name string) error { return pair(ctx, d.lock, name, nil) }
	}
	call := map[string]func(context.Context, string) error{
		"free":    free,
		"handoff": free,
		"update":  d.update,
		"job":     d.job,
	}[feature]
	own := newName()
	if call == nil {
		return nil
	}
	return func(ctx context.Context) error {
		switch feature {
		case "handoff":
			return call(ctx, shared)
		case "update":
			return call(ctx, own)
		}
		return call(ctx, newName())
	}
}

// work repeats an operation. The callers of a handoff use two servers in turn.
func work(ctx context.Context, drivers []driver, feature string, size int, d time.Duration) error {
	shared := newName()
	var operations []func(context.Context) error
	for i := range size {
		operations = append(operations, drivers[i%len(drivers)].operation(feature, shared))
	}
	if operations[0] == nil {
		return say("-")
	}
	once := func(ctx context.Context, i int) error { return operations[i](ctx) }
	if err := errors.Join(together(ctx, size, once), say("ready")); err != nil {
		return err
	}
	input := bufio.NewReader(os.Stdin)
	if _, err := input.ReadString('\n'); err != nil {
		return err
	}
	before := childrenCPU()
	count, _, err := repeat(ctx, size, d, once)
	if err != nil {
		return err
	}
	err = say(fmt.Sprint(count, (childrenCPU() - before).Seconds()))
	_, _ = io.Copy(io.Discard, input) // The parent reads the CPU time first.
	return err
}

func say(line string) error {
	_, err := fmt.Fprintln(os.Stdout, line)
	return err
}

// childrenCPU returns the CPU time of the commands that have exited.
func childrenCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage) // The arguments are valid.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
