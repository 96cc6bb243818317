package simcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/internal/sim"
)

// reportLines is the number of events that are printed for a failure without a diagram.
const reportLines = 200

// replay holds the flags of the replay command.
type replay struct {
	variant
	seed    uint64
	trace   bool
	lines   int
	asDrawn bool

	style
	window
	begin, end time.Duration // The time range to draw.
	everything bool          // No time range was given.
}

const allUsage = "also draw heartbeats and other routine events"

func newReplayCommand() *cobra.Command {
	var r replay
	cmd := &cobra.Command{
		Use:   "replay",
		Short: "Run one seed again, and show what happened",
		Long: `replay runs one seed again. A failing seed is minimized first: faults and nodes are
removed as long as the same guarantee is still violated.

--trace draws a diagram with one lane for each node, and one arrow for each message at
the time of its delivery. It shows the last two lease TTLs before a violation, or the
beginning of a seed that passes. Times count from the start of the run.`,
		Example: `  dmutexlab sim replay --seed 42 --trace
  dmutexlab sim replay --seed 42 --trace --from 3.2s --to 4s --lock lock0
  dmutexlab sim replay --seed 42 --trace --lines 400`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r.everything = !cmd.Flags().Changed("from") && !cmd.Flags().Changed("to")
			return r.run(cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Uint64Var(&r.seed, "seed", 0, "the seed")
	r.addFlags(cmd)
	flags.BoolVar(&r.trace, "trace", false, "draw what happened, even if the seed passes")
	flags.DurationVar(&r.begin, "from", 0, "draw from this time on")
	flags.DurationVar(&r.end, "to", 0, "draw up to this time (default: the end)")
	flags.StringVar(&r.lock, "lock", "", "draw only the events of this lock")
	flags.BoolVar(&r.minor, "all", false, allUsage)
	flags.IntVar(&r.rows, "rows", 0, fmt.Sprintf(
		"maximum number of rows (default: %d for a time range or a violation, otherwise %d)", windowRows, firstRows))
	flags.IntVar(&r.width, "width", 160, "columns of the diagram")
	flags.BoolVar(&r.ascii, "ascii", false, "draw with ASCII only")
	flags.IntVar(&r.lines, "lines", 0,
		"with --trace, print this many of the last events in detail instead of a diagram")
	flags.BoolVar(&r.asDrawn, "as-drawn", false, "with --trace, do not minimize a failing seed")
	if err := cmd.MarkFlagRequired("seed"); err != nil {
		panic(err) // The flag is defined above.
	}
	return cmd
}

// These constants bound the rows of a diagram.
const (
	firstRows  = 200
	windowRows = 2000
	mostRows   = 1_000_000
)

func (r *replay) run(out io.Writer) error {
	o := r.draw(r.seed)
	if err := r.check(o); err != nil {
		return err
	}
	full := sim.Run(o, 0)
	if full.Violation != nil {
		return r.showFailure(out, full)
	}
	fmt.Fprintf(out, "%v\n%v\n", full.Options, full.Stats)
	if r.trace {
		r.show(out, full)
	}
	fmt.Fprintln(out, "PASS: no guarantee was violated")
	return nil
}

func (r *replay) check(o sim.Options) error {
	reversed := r.end != 0 && r.end < r.begin
	switch least := leastWidth(o.Members + o.Clients); {
	case r.width < least:
		return fmt.Errorf("--width %d is too narrow for the %d nodes of this seed: give at least %d",
			r.width, o.Members+o.Clients, least)
	case r.begin < 0 || r.end < 0 || reversed:
		return fmt.Errorf("--from %v --to %v: give times of the run, --to after --from", r.begin, r.end)
	case r.rows < 0 || r.rows > mostRows || r.lines < 0 || r.lines > mostRows:
		return fmt.Errorf("--rows and --lines go from 0 to %d", mostRows)
	}
	return nil
}

// showFailure prints a failing seed. It minimizes the seed first, unless --as-drawn is set.
func (r *replay) showFailure(out io.Writer, full *sim.Result) error {
	fmt.Fprintf(out, "FAIL: seed %d violated a guarantee: %v\nas drawn: %v\n",
		full.Options.Seed, full.Violation, full.Options)
	shown := full
	if !r.asDrawn {
		small, tries := shrinkFailure(full)
		shown = sim.Run(small, 0)
		fmt.Fprintf(out, "minimized in %d runs: %v\nnew violation: %v\n", tries, small, shown.Violation)
	}
	if !r.trace && r.lines == 0 {
		r.lines = reportLines
	}
	r.show(out, shown)
	if !r.trace {
		fmt.Fprintf(out, "draw it: %s\n", full.Options.ReplayCommand())
	}
	return errFailed
}

// show prints the trace of a run.
func (r *replay) show(out io.Writer, run *sim.Result) {
	if r.lines > 0 {
		for _, line := range sim.Run(run.Options, r.lines).Trace {
			fmt.Fprintln(out, line)
		}
		return
	}
	w := r.windowOf(run)
	c := collect(run.Options, w)
	fmt.Fprintf(out, "%s\n\n", r.legend(run.Options.TTL))
	if w.last && c.left > 0 {
		fmt.Fprintf(out, "%d rows before these are left out: --rows shows more\n", c.left)
	}
	for _, line := range draw(run.Options.Names(), c.rows, r.style) {
		fmt.Fprintln(out, line)
	}
	if !w.last && c.left > 0 {
		fmt.Fprintf(out, "%d rows after these are left out: --rows shows more, --from and --to another part\n", c.left)
	}
	if !c.locking {
		fmt.Fprintf(out, "nobody wanted a lock %q: their names are %s\n", w.lock,
			strings.Join(run.Options.LockNames(), ", "))
	}
	fmt.Fprintln(out)
}

// windowOf selects the part of a run to draw.
func (r *replay) windowOf(run *sim.Result) window {
	w := r.window
	w.from = node.Duration(r.begin)
	w.to = node.Duration(r.end)
	if r.end == 0 {
		w.to = run.Stats.Virtual
	}
	rows := windowRows
	switch {
	case !r.everything:
	case run.Violation != nil:
		w.from = max(0, run.Violation.At-2*run.Options.TTL)
		w.last = true
	default:
		rows = firstRows
	}
	if w.rows == 0 {
		w.rows = rows
	}
	return w
}

func (r *replay) legend(ttl node.Duration) string {
	g := r.glyphs()
	return fmt.Sprintf("T is %v. Lanes: "+
		"%c runs, %c holds a lock, %c paused, %c paused and holds until its deadline, empty: down.\n"+
		"Arrows: > < delivered, x dropped. Labels: #1 is a request's number, and n1 is a grant's number.\n"+
		"Signs: A acquired, T token, L lost, F failed, * other.",
		time.Duration(ttl), g.lanes[laneUp], g.lanes[laneHolds], g.lanes[lanePaused], g.lanes[lanePausedHolds])
}

// shrinkFailure returns simpler options that violate the same guarantee.
func shrinkFailure(full *sim.Result) (small sim.Options, tries int) {
	return shrink(full.Options, func(try sim.Options) bool {
		r := sim.Run(try, 0)
		return r.Violation != nil && r.Violation.Kind == full.Violation.Kind
	})
}

// maxTries bounds the number of runs that shrink makes.
const maxTries = 200

// shrink removes faults and nodes as long as the run still fails. It also returns the number of
// runs.
func shrink(o sim.Options, broken func(sim.Options) bool) (small sim.Options, tries int) {
	for changed := true; changed && tries < maxTries; {
		changed = false
		for _, smaller := range smallerThan(o) {
			if tries >= maxTries {
				break
			}
			tries++
			if broken(smaller) {
				o = smaller
				changed = true
				break
			}
		}
	}
	return o, tries
}

// smallerThan returns variants of o that are each simpler in one respect, the largest
// simplifications first.
func smallerThan(o sim.Options) []sim.Options {
	var list []sim.Options
	try := func(useful bool, change func(*sim.Options)) {
		if useful {
			smaller := o
			smaller.Faults.Kinds = slices.Clone(o.Faults.Kinds)
			change(&smaller)
			list = append(list, smaller)
		}
	}
	try(o.Faulty > o.TTL, func(s *sim.Options) { s.Faulty /= 2 })
	try(o.Clients > 0, func(s *sim.Options) { s.Clients-- })
	try(o.Locks > 1, func(s *sim.Options) { s.Locks = 1 })
	try(o.Calls.Slots > 1, func(s *sim.Options) { s.Calls.Slots = 1 })
	for i := range o.Faults.Kinds {
		try(true, func(s *sim.Options) {
			s.Faults.Kinds = slices.Delete(s.Faults.Kinds, i, i+1)
			if len(s.Faults.Kinds) == 0 {
				s.Faults.Every = 0
			}
		})
	}
	try(o.Net.Loss > 0, func(s *sim.Options) { s.Net.Loss = 0 })
	try(o.Net.Duplicate > 0, func(s *sim.Options) { s.Net.Duplicate = 0 })
	try(o.Net.Late > 0, func(s *sim.Options) { s.Net.Late = 0 })
	try(o.Geography.Sites > 0, func(s *sim.Options) { s.Geography = sim.GeographyOptions{} })
	try(o.Announce > 0, func(s *sim.Options) { s.Announce = 0 })
	try(o.Net.Jitter > 1, func(s *sim.Options) { s.Net.Jitter = 1 })
	try(o.Disk.Slow+o.Disk.Fail > 0, func(s *sim.Options) {
		s.Disk.Slow = 0
		s.Disk.Fail = 0
	})
	try(o.Change.Wipe > 0, func(s *sim.Options) { s.Change.Wipe = 0 })
	try(o.Change.Retire > 0, func(s *sim.Options) { s.Change.Retire = 0 })
	try(o.Change.TTL > 0, func(s *sim.Options) { s.Change.TTL = 0 })
	try(o.Change.Restart > 0, func(s *sim.Options) { s.Change.Restart = 0 })
	try(o.Faults.Walls, func(s *sim.Options) { s.Faults.Walls = false })
	try(o.Faults.Lazy > 0, func(s *sim.Options) { s.Faults.Lazy = 0 })
	try(o.Calls.Token > 0, func(s *sim.Options) { s.Calls.Token = 0 })
	try(o.Calls.Try > 0, func(s *sim.Options) { s.Calls.Try = 0 })
	try(o.Calls.Force > 0, func(s *sim.Options) { s.Calls.Force = 0 })
	try(o.Calls.Patience > 0, func(s *sim.Options) { s.Calls.Patience = 0 })
	try(o.Calls.LongHold > 0, func(s *sim.Options) { s.Calls.LongHold = 0 })
	try(o.Half != sim.HealAll, func(s *sim.Options) { s.Half = sim.HealAll })
	return list
}
