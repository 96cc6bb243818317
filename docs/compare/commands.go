package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// timeCommand runs "true" under a lock with the system's own program, which talks to the given
// server. It returns the time from the start of that program until its exit.
func (c *cluster) timeCommand(ctx context.Context, server int, name string) (time.Duration, error) {
	line := slices.Concat(c.commands[server], []string{name, "--", "true"})
	start := time.Now()
	if _, err := output(command(ctx, line[0], line[1:]...)); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// measureCommands measures the commands of the systems on localhost, in random order. The commands
// use the servers in turn.
func measureCommands(ctx context.Context, set []*cluster, d time.Duration, t *table) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(set))*d+patience)
	defer cancel()
	for _, i := range rand.Perm(len(set)) {
		c := set[i]
		var times []float64
		_, _, err := repeat(ctx, 1, d, func(ctx context.Context, _ int) error {
			took, err := c.timeCommand(ctx, len(times)%len(c.commands), newName())
			times = append(times, took.Seconds())
			return err
		})
		if err != nil {
			return err
		}
		t.add(localhost, c.title, figure{labelCommand, median(times), showTime})
	}
	return nil
}
