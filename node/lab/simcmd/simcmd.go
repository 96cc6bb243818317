// Package simcmd implements the command "dmutexlab sim". It runs many seeds of the protocol
// simulator in parallel, summarizes what they covered, and explains a seed that fails.
//
// The package lives below node only because the simulator is internal to node. It is not part of
// the compatibility promise.
package simcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node/lab/internal/sim"
)

// Main runs the command with the arguments that follow "sim". It blocks until the command finishes
// or the process is interrupted. Main returns the exit status: 0 if all seeds passed, 1 if a seed
// failed or the run was interrupted, and 64 for a usage error.
func Main(args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	root := newRoot()
	root.SetArgs(append([]string{}, args...)) // Cobra would replace nil by os.Args.
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	status := 64
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errFailed) || ctx.Err() != nil:
		return 1
	case errors.Is(err, errNotInstrumented):
		status, err = runInstrumented(ctx, args, stdout, stderr)
	}
	if err != nil {
		fmt.Fprintln(stderr, "dmutexlab sim:", err)
	}
	return status
}

// errFailed reports that a guarantee was violated. The details have already been printed.
var errFailed = errors.New("a seed failed")

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:         "sim",
		Annotations: map[string]string{cobra.CommandDisplayNameAnnotation: "dmutexlab sim"},
		Short:       "Simulate clusters in virtual time and check the protocol's guarantees",
		Long: "A seed determines a whole cluster: its size, clocks, network, workload and faults.\n" +
			"The simulator runs the real protocol core, first with faults and then without,\n" +
			"and checks every guarantee. The same seed always gives the same run.",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.CompletionOptions.DisableDefaultCmd = true
	root.AddCommand(newRunCommand(), newReplayCommand(), newScenarioCommand())
	return root
}

// profile is the flag that names one of [sim.Profiles].
type profile string

func profileUsage() string {
	return "make one kind of situation frequent:" + strings.Join(slices.Sorted(maps.Keys(sim.Profiles())), " ")
}

func (a *profile) String() string { return string(*a) }

func (a *profile) Type() string { return "name" }

func (a *profile) Set(name string) error {
	if sim.Profiles()[name] == nil {
		return errors.New("unknown profile; --help lists the profiles")
	}
	*a = profile(name)
	return nil
}

// excuse is the flag that names one of [sim.Excuses].
type excuse struct{ sim.Excuse }

func (e *excuse) Type() string { return "name" }

func (e *excuse) Set(name string) error {
	named, ok := sim.ExcuseNamed(name)
	if !ok {
		return errors.New("unknown excuse; docs/internals/TESTING.md lists the excuses")
	}
	e.Excuse = named
	return nil
}

const noSpecUsage = "do not check the steps against the specification"

// variant holds the flags that modify the run of a seed.
type variant struct {
	profile profile
	small   bool
	without excuse
	mutant  string
	noSpec  bool
}

func (v *variant) addFlags(cmd *cobra.Command) {
	cmd.Flags().Var(&v.profile, "profile", profileUsage())
	cmd.Flags().BoolVar(&v.small, "small", false, "limit the cluster to five members before the profile applies")
	cmd.Flags().Var(&v.without, "without",
		"fail in a situation that the checkers normally excuse, such as duplicate-holders")
	cmd.Flags().StringVar(&v.mutant, "mutant", "",
		"enable the deliberate bug with this `name`; node/lab/mutant/mutants.txt lists them")
	cmd.PreRunE = func(*cobra.Command, []string) error { return checkMutant(v.mutant) }
	cmd.Flags().BoolVar(&v.noSpec, "no-spec", false, noSpecUsage)
}

// draw returns the options of a seed.
func (v *variant) draw(seed uint64) sim.Options {
	o := sim.FromSeed(seed)
	if v.small {
		o.Shrink()
	}
	sim.Profiles()[string(v.profile)](&o)
	o.Without = v.without.Excuse
	o.Mutant = v.mutant
	o.NoSpec = v.noSpec
	return o
}

// settings holds the flags of the run command.
type settings struct {
	variant
	seeds   uint64
	first   uint64
	limit   time.Duration // No seed starts after this time. Zero means that there is no limit.
	workers int
	every   time.Duration
}

func newRunCommand() *cobra.Command {
	s := settings{variant: variant{profile: sim.AllProfiles}}
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run many seeds",
		Long: "run runs consecutive seeds until one fails. By default, each seed draws one of the profiles,\n" +
			"and most seeds imply --small. With --profile '', no profile applies.",
		Example: "  dmutexlab sim run --seeds 20000\n  dmutexlab sim run --seeds 1000 --first 1\n  dmutexlab sim run " +
			"--profile membership",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runSeeds(cmd.Context(), cmd.OutOrStdout(), s) },
	}
	cmd.Flags().Uint64Var(&s.seeds, "seeds", 1000, "how many seeds to run")
	cmd.Flags().Uint64Var(&s.first, "first", 0, "the first seed (default: derived from the current time)")
	cmd.Flags().DurationVar(&s.limit, "for", 0, "start no further seed after this time (default: no limit)")
	s.addFlags(cmd)
	cmd.Flags().IntVar(&s.workers, "workers", runtime.GOMAXPROCS(0), "how many seeds to run in parallel")
	cmd.Flags().DurationVar(&s.every, "progress", 10*time.Second, "how often to report progress")
	return cmd
}

// tally is the state that the workers share.
type tally struct {
	next atomic.Uint64 // The index of the next seed.

	mu     sync.Mutex
	done   uint64
	stats  sim.Stats
	failed *sim.Result // The failure with the lowest seed.
}

func (t *tally) add(r *sim.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.done++
	t.stats.Add(r.Stats)
	if r.Violation == nil {
		return
	}
	if t.failed == nil || r.Options.Seed < t.failed.Options.Seed {
		t.failed = r
	}
}

func (t *tally) snapshot() (done uint64, stats sim.Stats, failed *sim.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.done, t.stats, t.failed
}

func runSeeds(ctx context.Context, out io.Writer, s settings) error {
	if s.workers < 1 || s.seeds < 1 || s.every <= 0 {
		return errors.New("--seeds, --workers and --progress must be above zero")
	}
	if s.limit < 0 {
		return errors.New("--for must not be negative")
	}
	if s.first == 0 {
		s.first = uint64(time.Now().UnixMicro())
	}
	fmt.Fprintf(out, "seeds %d to %d on %d workers\n", s.first, s.first+s.seeds-1, s.workers)
	t := &tally{}
	begin := time.Now()
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		var wg sync.WaitGroup
		for range s.workers {
			wg.Go(func() { work(ctx, t, s, begin) })
		}
		wg.Wait()
	}()
	ticker := time.NewTicker(s.every)
	defer ticker.Stop()
	for {
		select {
		case <-finished:
			return summary(ctx, out, t, time.Since(begin))
		case <-ticker.C:
			done, stats, _ := t.snapshot()
			fmt.Fprintf(out, "%8.0fs  %d of %d seeds, %s\n",
				time.Since(begin).Seconds(), done, s.seeds, rate(done, stats, time.Since(begin)))
		}
	}
}

// work runs seeds until none is left, one has failed, or the time is up.
func work(ctx context.Context, t *tally, s settings, begin time.Time) {
	for ctx.Err() == nil {
		i := t.next.Add(1) - 1
		if _, _, failed := t.snapshot(); i >= s.seeds || failed != nil {
			return
		}
		t.add(sim.Run(s.draw(s.first+i), 0))
		if s.limit > 0 && time.Since(begin) >= s.limit {
			return
		}
	}
}

func rate(done uint64, stats sim.Stats, took time.Duration) string {
	per := took.Seconds()
	return fmt.Sprintf("%.0f seeds an hour, %.0f cluster seconds a second",
		float64(done)/per*3600, float64(stats.Virtual)/1e9/per)
}

func summary(ctx context.Context, out io.Writer, t *tally, took time.Duration) error {
	done, stats, failed := t.snapshot()
	fmt.Fprintf(out, "%d seeds in %.1f s: %s\n%v\n%s",
		done, took.Seconds(), rate(done, stats, took), stats, stats.EndingCounts())
	if failed != nil {
		return new(replay).showFailure(out, failed)
	}
	if err := ctx.Err(); err != nil {
		fmt.Fprintln(out, "interrupted")
		return err
	}
	fmt.Fprintln(out, "PASS: no guarantee was violated")
	return nil
}
