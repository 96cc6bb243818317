package period

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	robfig "github.com/robfig/cron/v3"

	"github.com/treequorum/dmutex/node/lab/testseed"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// field is a field of a cron expression, with the values that it selects.
type field struct {
	text   string
	values uint64
}

func (f field) has(value int) bool { return f.values&(1<<value) != 0 }
func (f field) isStar() bool       { return f.text[0] == '*' }

func randomField(r *rand.Rand, low, high int) (f field) {
	for more := true; more; more = r.IntN(4) == 0 {
		from, to, step, text := low, high, 1, "*"
		if r.IntN(2) == 0 {
			from += r.IntN(1 + r.IntN(high-low+1)) // Clocks change in the early hours.
			to = from + r.IntN(2)*r.IntN(high-from+1)
			text = strings.TrimSuffix(fmt.Sprint(from, "-", to), fmt.Sprint("-", from))
		}
		if from < to && r.IntN(2) == 0 {
			step += r.IntN(high)
			text += fmt.Sprint("/", step)
		}
		for v := from; v <= to; v += step {
			f.values |= 1 << v
		}
		f.text = strings.TrimPrefix(f.text+","+text, ",")
	}
	return f
}

// debianTicks is a model of Debian's cron, after its manual pages crontab(5) and cron(8).
func debianTicks(f [5]field, from, to time.Time) (ticks []time.Time) {
	matches := func(t time.Time) bool {
		if !f[0].has(t.Minute()) || !f[1].has(t.Hour()) || !f[3].has(int(t.Month())) {
			return false
		}
		if f[2].isStar() || f[4].isStar() {
			return f[2].has(t.Day()) && f[4].has(int(t.Weekday()))
		}
		return f[2].has(t.Day()) || f[4].has(int(t.Weekday()))
	}
	handled := readingOf(from)
	for t := from.Add(time.Minute); t.Before(to); t = t.Add(time.Minute) {
		reading, fires := readingOf(t), false
		for handled.Before(reading) { // A fixed time is caught up, and never repeated.
			handled = handled.Add(time.Minute)
			fires = fires || matches(handled)
		}
		if f[0].isStar() || f[1].isStar() {
			fires = matches(reading)
		}
		if fires {
			ticks = append(ticks, t)
		}
	}
	return ticks
}

// kubernetesTicks uses the parser of CronJobs, but omits the repetition of a fixed time.
func kubernetesTicks(t *testing.T, text string, isFixed bool, from, to time.Time) (ticks []time.Time) {
	t.Helper()
	schedule, err := robfig.ParseStandard(text)
	if err != nil {
		t.Fatal(err)
	}
	for at := schedule.Next(from); !at.IsZero() && at.Before(to); at = schedule.Next(at) {
		if !isFixed || at.Add(-time.Hour).Hour() != at.Hour() {
			ticks = append(ticks, at)
		}
	}
	return ticks
}

// Each tick of either scheduler begins a period, and a job that runs at each tick is never overdue.
func TestPeriodsFollowRealSchedulers(t *testing.T) {
	seed := testseed.New(t)
	t.Logf("replay: TEST_SEED=%d go test -tags slow ./dmutex/x/period -run %s", seed, t.Name())
	r := rand.New(rand.NewPCG(seed, 0))
	for range testsize.Of(5, 100) {
		f := [5]field{randomField(r, 0, 59), randomField(r, 0, 23), randomField(r, 1, 31), randomField(r, 1, 12), randomField(r, 0, 6)}
		zone := loadZone([]string{"Europe/Berlin", "America/New_York", "Australia/Sydney"}[r.IntN(3)])
		text := fmt.Sprintf("CRON_TZ=%v %s %s %s %s %s", zone, f[0].text, f[1].text, f[2].text, f[3].text, f[4].text)
		from := time.Date(2027+r.IntN(14), 1, 1, 0, 0, 0, 0, zone)
		to := from.AddDate(0, testsize.Of(4, 12), 1) // Each zone changes its clocks by April.
		isFixed := !f[0].isStar() && !f[1].isStar()
		debian, kubernetes := debianTicks(f, from, to), kubernetesTicks(t, text, isFixed, from, to)
		p, err := Parse(text)
		if err != nil && len(debian)+len(kubernetes) > 0 {
			t.Fatal(err)
		}
		for name, ticks := range map[string][]time.Time{"Debian": debian, "Kubernetes": kubernetes} {
			for i := 0; i+1 < len(ticks); i += testsize.Of(1+len(ticks)/500, 1) {
				tick := ticks[i]
				start, end := p.Bounds(tick)
				next, overdue := ticks[i+1], p.Overdue(tick)
				if tick.Sub(start) != maxEarly || end.After(next) {
					t.Fatalf("%s: %s fires at %v and %v, but the period is [%v, %v)", text, name, tick, next, start, end)
				}
				missesARun := name == "Kubernetes" && isFixed && offsetOf(tick) < offsetOf(overdue) // It does not catch up.
				if !overdue.After(next) && !missesARun {
					t.Fatalf("%s: %s fires at %v and %v, but the job is overdue at %v", text, name, tick, next, overdue)
				}
				if _, both := slices.BinarySearchFunc(kubernetes, next, time.Time.Compare); both && name == "Debian" {
					if _, want := p.Bounds(next); overdue.After(want) {
						t.Fatalf("%s: a missed run at %v is overdue only at %v", text, next, overdue)
					}
				}
			}
		}
	}
}
