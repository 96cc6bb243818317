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
	renewal = localTTL / 3 // The client of etcd uses the same interval.
	kills   = 3            // The number of kills per system and round.
)

// killHolders measures how long a lock stays blocked after its holder is killed. It measures all
// systems concurrently, because they mostly wait. The failover time depends on the age of the last
// renewal, so the kills are spread over the renewal interval.
func killHolders(ctx context.Context, set []*cluster, t *table) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	waits := make([]time.Duration, len(set)*kills)
	first := renewal + rand.N(renewal/kills)
	err := together(ctx, len(waits), func(ctx context.Context, i int) (err error) {
		c := set[i/kills]
		if waits[i], err = killHolder(ctx, c, first+time.Duration(i%kills)*renewal/kills); err != nil {
			return fmt.Errorf("%s, kill -9: %w", c.title, err)
		}
		return nil
	})
	for i, wait := range waits {
		t.add(localhost, set[i/kills].title, figure{labelKill, wait.Seconds(), showTime})
	}
	return err
}

func killHolder(ctx context.Context, c *cluster, after time.Duration) (time.Duration, error) {
	name := newName()
	cmd := command(ctx, "", append([]string{"holder", c.title, name}, c.listen...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return 0, err
	}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		return 0, fmt.Errorf("the holder got no lock: %w", cmd.Wait())
	}
	return timeWaiter(ctx, c.clients[0], name, after, func() error {
		err := cmd.Process.Kill()
		_ = cmd.Wait() // The expected error is "killed".
		if cmd.ProcessState.Exited() {
			return fmt.Errorf("the holder ended too early: %v", cmd.ProcessState)
		}
		return err
	})
}

// runHolder acquires a lock, prints a line, and holds the lock until it is killed.
func runHolder(ctx context.Context, title, name string, addrs []string) error {
	i := slices.IndexFunc(allSystems(), func(s system) bool { return s.title == title })
	if i < 0 {
		return fmt.Errorf("no system %q", title)
	}
	lock, err := allSystems()[i].dial(ctx, view{addrs: addrs, ttl: localTTL})
	if err != nil {
		return err
	}
	h, err := lock(ctx, name)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stdout, "held")
	for err == nil && sleep(ctx, renewal) == nil {
		if h.renew != nil {
			err = h.renew()
		}
	}
	return err
}
