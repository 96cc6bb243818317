// Compare measures dmutex, redsync, redislock and etcd side by side, and prints a table.
// README.md says what the rows mean.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// patience is how long a step may take beyond its plan before the run fails.
const patience = time.Minute

type options struct {
	rounds          int
	duration, delay time.Duration
}

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 3, "how often to measure everything; the table shows the medians")
	flag.DurationVar(&o.duration, "duration", time.Second, "how long one measurement runs")
	flag.DurationVar(&o.delay, "delay", 20*time.Millisecond, "the round trip to add on all links; 0 leaves those rows out")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	var err error
	switch args := flag.Args(); { // The program also runs itself as a member and as a holder.
	case len(args) > 3 && args[0] == "member":
		err = runMember(ctx, args[1], args[2], args[3:])
	case len(args) > 3 && args[0] == "holder":
		err = runHolder(ctx, args[1], args[2], args[3:])
	case len(args) > 0 || o.rounds < 1 || o.duration <= 0 || o.delay < 0 || o.delay > ttl/30:
		// redsync abandons an attempt after ttl/20.
		err = fmt.Errorf("give -rounds and -duration above 0, a -delay of 0 to %v, and no arguments", ttl/30)
	default:
		err = compare(ctx, o, os.Stdout, os.Stderr)
	}
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}

func compare(ctx context.Context, o options, out, progress io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l, err := newLab(cancel)
	if err != nil {
		return err
	}
	defer l.close()
	delays := []time.Duration{0}
	if o.delay > 0 {
		delays = append(delays, o.delay)
	}
	systems := installed(progress)
	var sets [][]*cluster
	for _, delay := range delays {
		fmt.Fprintf(progress, "starting servers, delay %v\n", delay)
		set, err := l.startAll(ctx, systems, delay)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		sets = append(sets, set)
	}
	var t table
	for i := range o.rounds {
		fmt.Fprintf(progress, "round %d of %d\n", i+1, o.rounds)
		if err := round(ctx, sets, o.duration, &t); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	_, err = fmt.Fprintf(out, "%s\n%s\n", t.markdown(systems), footer(o))
	return err
}

// round measures each workload once on each system. A set contains the clusters that have the same
// delay. They run in random order, so that noise on the machine favors none of them.
func round(ctx context.Context, sets [][]*cluster, d time.Duration, t *table) error {
	for _, set := range sets {
		for _, measure := range []workload{freeLock, sameLock, manyLocks, contend, handOver} {
			for _, i := range rand.Perm(len(set)) {
				ctx, cancel := context.WithTimeout(ctx, d+patience)
				figures, err := measure(ctx, set[i].clients, d)
				cancel()
				if err != nil {
					return fmt.Errorf("measure %s with a network delay of %v: %w", set[i].title, set[i].delay, err)
				}
				t.add(set[i].title, set[i].delay, figures...)
			}
		}
		if err := measureUpdates(ctx, set, d, t); err != nil {
			return err
		}
		// Measure failover only without a network delay, which is negligible compared with the TTL.
		if set[0].delay == 0 {
			if err := killHolders(ctx, set, t); err != nil {
				return err
			}
		}
	}
	return nil
}
