// Compare measures dmutex, redsync, redislock and etcd side by side, on localhost and between
// simulated sites. With -faults, it measures which faults a job survives under dmutex, etcd and
// Consul. With -overload, it measures the goodput beyond each system's capacity. README.md says
// what the rows mean.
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
	"slices"
	"syscall"
	"time"
)

// patience is how long a step may take beyond its plan before the run fails.
const patience = time.Minute

type options struct {
	rounds                   int
	duration                 time.Duration
	sites, update            bool
	traffic, stress, callers bool
	faults, overload         string
}

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 5,
		"how often to repeat the measurements on localhost; the table shows the medians")
	flag.DurationVar(&o.duration, "duration", time.Second, "how long one measurement on localhost runs")
	flag.BoolVar(&o.sites, "sites", true, "also measure between three and five sites")
	flag.BoolVar(&o.traffic, "traffic", false, "measure only the traffic")
	flag.BoolVar(&o.stress, "stress", false, "measure only lost packets, frozen servers and contention between sites")
	flag.BoolVar(&o.callers, "callers", false, "measure only the CPU time of each feature through each interface")
	flag.BoolVar(&o.update, "update", false, "write the results into the documents and chart.svg")
	flag.StringVar(&o.faults, "faults", "",
		"instead of the benchmark, run jobs under faults, as root; `SYSTEM` is dmutex, etcd, consul or all")
	flag.StringVar(&o.overload, "overload", "",
		"instead of the benchmark, offer up to ten times the capacity, as root; `SYSTEM` is dmutex, http or all")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	var err error
	switch args := flag.Args(); { // The program also runs itself as a member, clients and a job.
	case len(args) > 3 && args[0] == "member":
		err = runMember(ctx, args[1], args[2], args[3:])
	case len(args) > 5 && args[0] == "embedded":
		err = runEmbedded(ctx, args[1], args[2], args[3], activity(args[4]), args[5:])
	case len(args) > 4 && args[0] == "clients":
		err = runClients(ctx, args[1], args[2], args[3], args[4:])
	case len(args) > 7 && args[0] == "worker":
		err = runWorker(ctx, args[1:])
	case len(args) > 1 && args[0] == "job":
		err = runJob(ctx, args[1:])
	case len(args) > 0 || o.rounds < 1 || o.duration <= 0:
		err = errors.New("give -rounds and -duration above 0, and no arguments")
	case o.faults != "":
		err = compareFaults(ctx, o, os.Stdout, os.Stderr)
	case o.overload != "":
		err = compareOverload(ctx, o, os.Stdout, os.Stderr)
	case o.callers:
		err = compareCallers(ctx, o, os.Stdout, os.Stderr)
	case o.traffic:
		err = compareTraffic(ctx, o, os.Stdout, os.Stderr)
	case o.stress:
		err = compareStress(ctx, o, os.Stdout, os.Stderr)
	default:
		err = compareAll(ctx, o, os.Stdout, os.Stderr)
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

func compareAll(ctx context.Context, o options, out, progress io.Writer) error {
	err := compare(ctx, o, out, progress)
	if err == nil && o.sites {
		err = compareStress(ctx, o, out, progress)
	}
	if err != nil {
		return err
	}
	return compareTraffic(ctx, o, out, progress)
}

func compare(ctx context.Context, o options, out, progress io.Writer) error {
	settings := []setting{
		{name: localhost, ttl: localTTL, measure: measureLocalhost},
		{name: localhost, ttl: sitesTTL, measure: measureShortTTL},
	}
	if o.sites {
		sites, err := siteSettings()
		if err != nil {
			return err
		}
		settings = append(settings, sites...)
	}
	systems := installed(progress)
	complete := o.sites && len(systems) >= len(allSystems())
	if o.update && !complete {
		return errors.New("-update needs all results: install the missing programs, and remove -sites=false")
	}
	dir, err := os.MkdirTemp("", "dmutex-compare-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	program, err := buildProgram(ctx, dir)
	if err != nil {
		return err
	}
	var t table
	for _, s := range settings {
		fmt.Fprintf(progress, "measuring: %s with a TTL of %v\n", s.name, s.ttl)
		if err := measure(ctx, program, s, systems, o, &t); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	full := t.markdown() + footer(o)
	if _, err := io.WriteString(out, full); err != nil || !o.update {
		return err
	}
	return updateDocuments(&t, full)
}

// measure starts the servers of one setting, measures them, and stops them again.
func measure(ctx context.Context, program string, s setting, systems []system, o options, t *table) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l, err := newLab(program, cancel)
	if err != nil {
		return err
	}
	defer l.close()
	set, err := l.startAll(ctx, systems, s)
	if err == nil {
		err = s.measure(ctx, set, o, t)
	}
	return cmp.Or(context.Cause(ctx), err)
}

// measureLocalhost measures the rows with many clients last, because the servers are still busy
// with those clients for a while after they have gone.
func measureLocalhost(ctx context.Context, set []*cluster, o options, t *table) error {
	for range o.rounds {
		if err := round(ctx, set, o.duration, t); err != nil {
			return err
		}
	}
	for range o.rounds {
		if err := measureOutages(ctx, withLibrary(set), t); err != nil {
			return err
		}
	}
	return measureIdle(ctx, withLibrary(set), o.duration, t)
}

func withLibrary(set []*cluster) []*cluster {
	return slices.DeleteFunc(slices.Clone(set), func(c *cluster) bool { return c.dial == nil })
}

func withProgram(set []*cluster) []*cluster {
	return slices.DeleteFunc(slices.Clone(set), func(c *cluster) bool { return c.commands == nil })
}

// round measures each workload once on each cluster on localhost. The clusters run in random order,
// so that noise on the machine favors none of them.
func round(ctx context.Context, set []*cluster, d time.Duration, t *table) error {
	libraries := withLibrary(set)
	for _, measure := range []workload{freeLock, sameLock, manyLocks, contend, handoff} {
		for _, i := range rand.Perm(len(libraries)) {
			c := libraries[i]
			ctx, cancel := context.WithTimeout(ctx, d+patience)
			figures, err := measure(ctx, c.clients, d)
			cancel()
			if err != nil {
				return fmt.Errorf("%s: %w", c.title, err)
			}
			t.add(localhost, c.title, figures...)
		}
	}
	if err := measureCommands(ctx, withProgram(set), d, t); err != nil {
		return err
	}
	if err := measureUpdates(ctx, set, d, t); err != nil {
		return err
	}
	if err := measureKills(ctx, libraries, labelKill, killHolder(localTTL), t); err != nil {
		return err
	}
	return measureKills(ctx, withProgram(set), labelKillCommand, killCommand, t)
}
