package grid

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

var (
	all  = flag.Bool("all", false, "run the whole grid, and not only a sample of its rows")
	seed = flag.Uint64("seed", 1, "the first seed of the links and of the times of the calls")
)

func TestMain(m *testing.M) {
	testsize.UseOneProcessor()
	testsize.CollectRarely()
	m.Run()
}

const (
	ms      = time.Millisecond
	patient = time.Minute
)

// row is one case of the grid.
type row struct {
	load                float64 // A multiple of the capacity.
	roundTrip, deadline time.Duration
	link                link
	kind                kind
	way                 way
}

func (r row) String() string {
	return fmt.Sprintf("x%v %v %v %s %s %s", r.load, r.roundTrip, r.deadline, r.link, r.kind.name, r.way)
}

// pattern returns the value of -run that selects the subtest of the row.
func (r row) pattern() string {
	return "^" + regexp.QuoteMeta(strings.ReplaceAll(r.String(), " ", "_")) + "$"
}

// hasTime reports whether the deadline is at least twice the round trips of a call.
func (r row) hasTime() bool {
	return r.deadline >= 2*(time.Duration(r.kind.trips)*r.roundTrip+r.kind.transfer)
}

// way is how the callers reach the members.
type way string

const (
	embedded way = "embedded"
	connect  way = "Connect"
	crowd    way = "many-nodes" // The calls are spread over embedded nodes behind one bottleneck.
	fleet    way = "50-nodes"   // Like crowd, with more nodes.
)

// nodes returns the number of client nodes that share the bottleneck.
func (w way) nodes() int { return max(1, map[way]int{crowd: 20, fleet: 50}[w]) }

// kind is one kind of call that makes the members work.
type kind struct {
	name     string
	trips    int           // The round trips of a call.
	transfer time.Duration // The time that a link needs for the data of a large call.
	call     func(ctx context.Context, locks *dmutex.Locker, serial int) error
	prepare  func(context.Context, *dmutex.Locker) error // It may be nil.
}

func nothing(context.Context, *dmutex.Lease) error { return nil }

func setData(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("a")} }

// nameOf returns names of one length, so that all calls of a kind have the same cost.
func nameOf(serial int) string { return fmt.Sprintf("n%06d", serial) }

// locks is the kind of most rows. Like an agent, it asks all members.
func locks() kind {
	return kind{name: "locks", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
		return l.Mutex(nameOf(i), dmutex.WithLongHold()).Do(ctx, nothing)
	}}
}

// otherKinds returns all further kinds of calls.
func otherKinds() []kind {
	return []kind{
		{name: "brief-locks", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			return l.Mutex(nameOf(i)).Do(ctx, nothing)
		}},
		{name: "tries", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			return l.Mutex(nameOf(i), dmutex.WithLongHold()).TryDo(ctx, nothing)
		}},
		{name: "readers", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, _ int) error {
			return l.Mutex("popular", dmutex.WithLongHold(), dmutex.WithShared()).Do(ctx, nothing)
		}},
		{name: "slots", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			return l.Mutex(nameOf(i), dmutex.WithLongHold(), dmutex.WithLimit(4)).Do(ctx, nothing)
		}},
		{name: "updates", trips: 2, transfer: 30 * ms, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			return l.Mutex(nameOf(i)).Update(ctx, setData)
		}},
		{name: "jobs", trips: 3, transfer: 30 * ms, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			_, err := l.Mutex(nameOf(i)).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, nothing)
			return err
		}},
		{name: "peeks", trips: 1, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			_, err := l.Mutex(nameOf(i % storedValues)).Peek(ctx)
			return err
		}, prepare: storeValues},
		{name: "watches", trips: 1, call: watch},
		{name: "inspections", trips: 1, transfer: 30 * ms, call: func(ctx context.Context, l *dmutex.Locker, i int) error {
			_, err := l.Mutex(nameOf(i)).Inspect(ctx)
			return err
		}},
		{name: "lists", trips: 1, transfer: 30 * ms, call: list, prepare: storeValues},
	}
}

// watch returns when the holders of a lock are known. The names repeat, because a node can watch
// only 256 locks.
func watch(ctx context.Context, l *dmutex.Locker, i int) error {
	for _, err := range l.Mutex(nameOf(i % 200)).Watch(ctx) {
		return err
	}
	return ctx.Err()
}

func list(ctx context.Context, l *dmutex.Locker, _ int) error {
	for _, err := range l.Values(ctx, "") {
		if err != nil {
			return err
		}
	}
	return nil
}

const storedValues = 50

func storeValues(ctx context.Context, l *dmutex.Locker) error {
	for i := range storedValues {
		if err := l.Mutex(nameOf(i)).Update(ctx, setData); err != nil {
			return err
		}
	}
	return nil
}

// product returns a row for each combination of the arguments.
func product(loads []float64, roundTrips, deadlines []time.Duration, links []link, kinds []kind, ways []way) (rows []row) {
	for _, load := range loads {
		for _, roundTrip := range roundTrips {
			for _, deadline := range deadlines {
				for _, link := range links {
					for _, kind := range kinds {
						for _, way := range ways {
							rows = append(rows, row{load, roundTrip, deadline, link, kind, way})
						}
					}
				}
			}
		}
	}
	return rows
}

// times returns durations of the given numbers of milliseconds.
func times(milliseconds ...time.Duration) (durations []time.Duration) {
	for _, n := range milliseconds {
		durations = append(durations, n*ms)
	}
	return durations
}

// sample returns all rows with the flag -all, and otherwise about n rows that are spread over them.
func sample(rows []row, n int) (some []row) {
	if *all {
		return rows
	}
	for i := range n {
		some = append(some, rows[(i*len(rows)/n+i)%len(rows)])
	}
	return some
}
