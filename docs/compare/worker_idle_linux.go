package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

// This file has the idle cells of a worker. Each one ends with the proof that it has measured what it names.

const (
	// startPause spreads the waiters and the watches, as they are in a program that has run for a while.
	startPause = 3 * time.Millisecond
	// rivalPatience is for how long another caller must wait in vain for an idle lease.
	rivalPatience = 500 * time.Millisecond
	// changePatience is how long a waiter or a watch may need to notice a change.
	changePatience = 10 * time.Second
)

// idle keeps leases, waiters or watches until the end of its input.
func (d driver) idle(ctx context.Context, feature string, size int) error {
	lacksFeature := feature == "watch" && d.watch == nil
	isTooLarge := d.isCommand && size > maxCommands
	if lacksFeature || isTooLarge {
		return say("-")
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	begin := map[string]func(context.Context, int) (func() error, error){
		"hold":  d.holdLocks,
		"wait":  d.awaitLock,
		"watch": d.watchLocks,
	}[feature]
	check, err := begin(ctx, size)
	if err != nil {
		return err
	}
	err = say("ready")
	_, _ = io.Copy(io.Discard, os.Stdin) // The end of the input is the only message.
	return errors.Join(err, check())
}

// hold acquires a lock, and keeps it until it is unlocked.
func (d driver) hold(ctx context.Context, name string) (held, error) {
	h, err := d.lock(ctx, name)
	if err == nil && h.renew != nil {
		go h.keep(ctx, defaultTTL)
	}
	return h, err
}

// compete requests a lock as a new caller, and sends the result when that caller has the lock or has failed.
func (d driver) compete(ctx context.Context, name string, result chan<- error) {
	lock, err := d.lock, error(nil)
	if d.newCaller != nil {
		lock, err = d.newCaller(ctx)
	}
	var h held
	if err == nil {
		h, err = lock(ctx, name)
	}
	if err == nil {
		err = h.unlock()
	}
	result <- err
}

func (d driver) holdLocks(ctx context.Context, size int) (check func() error, err error) {
	names, leases := make([]string, size), make([]held, size)
	for i := range size {
		names[i] = newName()
		if leases[i], err = d.hold(ctx, names[i]); err != nil {
			return nil, err
		}
	}
	return func() (err error) {
		rivals := make(chan error, 2)
		go d.compete(ctx, names[0], rivals)
		go d.compete(ctx, names[size-1], rivals)
		if err = sleep(ctx, rivalPatience); len(rivals) > 0 {
			return errors.Join(errors.New("an idle lease does not keep another caller waiting"), <-rivals)
		}
		for _, h := range leases {
			err = errors.Join(err, h.unlock())
		}
		return errors.Join(err, receive(rivals, 2, "a caller has not acquired a lock after its release"))
	}, nil
}

func (d driver) awaitLock(ctx context.Context, size int) (check func() error, err error) {
	name := newName()
	h, err := d.hold(ctx, name)
	waiters := make(chan error, size)
	for i := 0; i < size && err == nil; i++ {
		go d.compete(ctx, name, waiters)
		err = sleep(ctx, startPause)
	}
	return func() error {
		if len(waiters) > 0 {
			return errors.Join(fmt.Errorf("%d waiters have stopped waiting", len(waiters)), <-waiters)
		}
		return errors.Join(h.unlock(), receive(waiters, size, "a waiter has not acquired the lock"))
	}, err
}

func (d driver) watchLocks(ctx context.Context, size int) (check func() error, err error) {
	var names []string
	changes := make(chan error, size)
	for i := 0; i < size && err == nil; i++ {
		names = append(names, newName())
		go d.watch(ctx, names[i], sync.OnceFunc(func() { changes <- nil }))
		err = sleep(ctx, startPause)
	}
	return func() error {
		for _, name := range names {
			h, err := d.lock(ctx, name)
			if err != nil {
				return err
			}
			if err := errors.Join(receive(changes, 1, "a watch has not seen a new holder"), h.unlock()); err != nil {
				return err
			}
		}
		return nil
	}, err
}

// receive returns the first error among n results, or an error with the given text if one is overdue.
func receive(results <-chan error, n int, overdue string) error {
	for range n {
		select {
		case err := <-results:
			if err != nil {
				return err
			}
		case <-time.After(changePatience):
			return errors.New(overdue)
		}
	}
	return nil
}
