package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"
)

const (
	renewalsPerTTL = 3
	renewal        = localTTL / renewalsPerTTL // The longest renewal interval of any holder.
	kills          = 3                         // The number of kills per system and round.
)

// A killer starts a holder and a waiter, and kills the holder after a delay. It returns how long
// the waiter waits from then on.
type killer func(ctx context.Context, c *cluster, after time.Duration) (time.Duration, error)

// measureKills measures how long a lock stays blocked after its holder is killed. It measures all
// systems concurrently, because they mostly wait. The failover time depends on the age of the last
// renewal, so the kills are spread over the renewal interval.
func measureKills(ctx context.Context, set []*cluster, label string, kill killer, t *table) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	waits := make([]time.Duration, len(set)*kills)
	var delays [kills]time.Duration
	for i := range delays {
		delays[i] = renewal + (time.Duration(i)*renewal+rand.N(renewal))/kills
	}
	err := together(ctx, len(waits), func(ctx context.Context, i int) (err error) {
		c := set[i/kills]
		if waits[i], err = kill(ctx, c, delays[i%kills]); err != nil {
			return fmt.Errorf("%s, %s: %w", c.title, label, err)
		}
		return nil
	})
	for i, wait := range waits {
		t.add(localhost, set[i/kills].title, figure{label, wait.Seconds(), showTime})
	}
	return err
}

// measureShortTTL kills holders whose TTL is shorter than that of the servers and the waiters.
func measureShortTTL(ctx context.Context, set []*cluster, o options, t *table) error {
	for range o.rounds {
		if err := measureKills(ctx, withLibrary(set), labelShortTTL, killHolder(shortTTL), t); err != nil {
			return err
		}
	}
	return nil
}

// killHolder returns a killer whose holder uses the system's library with the given TTL.
func killHolder(ttl time.Duration) killer {
	return func(ctx context.Context, c *cluster, after time.Duration) (time.Duration, error) {
		holder, err := c.startClients(ctx, roleHolder, ttl)
		if err != nil {
			return 0, err
		}
		return timeWaiter(ctx, c.clients[0], holder.line, after, holder.kill)
	}
}

// runHolder acquires a lock, prints its name, and holds the lock until the process is killed.
func runHolder(ctx context.Context, s system, v view) error {
	lock, err := s.dial(ctx, v)
	if err != nil {
		return err
	}
	name := newName()
	h, err := lock(ctx, name)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stdout, name)
	h.keep(ctx, v.ttl)
	return nil
}

// killCommand is a killer whose holder and waiter are the system's own program, at different
// servers. The holder runs "yes", which blocks on its full pipe and ends when that pipe is closed.
func killCommand(ctx context.Context, c *cluster, after time.Duration) (time.Duration, error) {
	name := newName()
	holder, err := startProcess(ctx, slices.Concat(c.commands[0], []string{name, "--", "yes"})...)
	if err != nil {
		return 0, err
	}
	waiter := func(ctx context.Context, name string) (held, error) {
		p, err := startProcess(ctx, slices.Concat(c.commands[1], []string{name, "--", "echo"})...)
		return held{unlock: p.wait}, err
	}
	return timeWaiter(ctx, waiter, name, after, holder.kill)
}
