//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// step is something that an operator or the network does.
type step struct {
	what string
	do   func()
}

// inOrders runs a test once for each seed.
func inOrders(t *testing.T, f func(t testing.TB, r *rand.Rand)) {
	t.Helper()
	needsHosts(t)
	t.Parallel()
	test, first := t.Name(), cmp.Or(*firstSeed, uint64(rand.Uint32()))
	for seed := first; seed < first+*orders; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			check(t, func(t testing.TB) {
				t.Logf("     replay: .ci/acceptance -run '^%s$' -orders 1 -seed %d", test, seed)
				f(t, rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

// outwait lets a quarantine pass, and leaves time for harm after it.
func (s *site) outwait() { time.Sleep(s.ttl * 3 / 2) }

// play does steps in a random order. In the end, without cuts, these agents must get locks.
func (s *site) play(r *rand.Rand, steps []step, agents ...string) {
	s.t.Helper()
	r.Shuffle(len(steps), func(a, b int) { steps[a], steps[b] = steps[b], steps[a] })
	var done []string
	for _, step := range steps {
		step.do()
		done = append(done, step.what)
	}
	s.t.Logf("     %s", strings.Join(done, ", "))
	s.outwait()
	s.Faults().Heal()
	for _, agent := range agents {
		s.jobs.awaitMore(s.jobs.holds(agent), agent)
	}
}

// Three grow to five, without state directories, and the operator stops halfway: h1 and h2 are a majority
// of the old list, and the others one of the new list.
func TestHalfway(t *testing.T) {
	inOrders(t, func(t testing.TB, r *rand.Rand) {
		s, list := startSite(t, setup{ttl: shortTTL}, hosts(3)), hosts(5)
		defer s.jobs.expectSafe()
		s.play(r, []step{
			{"start h4", func() { s.start(list, "h4") }},
			{"start h5", func() { s.start(list, "h5") }},
			{"restart h3", func() { s.restart(list, "h3") }},
			{"wait", s.outwait},
			{"lock at h1", func() { s.jobs.contend(s.ttl/4, "h1") }},
			{"lock at h4", func() { s.jobs.contend(s.ttl/4, "h4") }},
		}, "h1", "h4")
		// While all reach all, the first to ask gets every grant, which hides wrong rules. By now the
		// two sides know of each other, so a cut between them must do no harm.
		s.Faults().Isolate("h1", "h2")
		s.outwait()
		s.outwait()
	})
}

// drawCut cuts one or two hosts off until the next cut, but not from so many bridges. Only with a
// bridge can both sides reach a majority of lists that differ by one name.
func (s *site) drawCut(r *rand.Rand, all []string, bridges int) step {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	n := 1 + r.IntN(2)
	side, other := all[:n], all[n+bridges:]
	across := func(a, b string) bool { return slices.Contains(side, a) && slices.Contains(other, b) }
	return step{fmt.Sprint("cut ", side, " from ", other), func() {
		s.Faults().SetAll(func(from, to string) dmutextest.Link {
			return dmutextest.Link{Cut: across(from, to) || across(to, from)}
		})
		s.outwait()
	}}
}

// One name more or less needs no state directories, wherever the network is cut and whoever is forgotten.
func TestHalfwayCutOff(t *testing.T) {
	inOrders(t, func(t testing.TB, r *rand.Rand) {
		all := hosts(4 + r.IntN(2))
		from, to := all[:len(all)-1], all
		if r.IntN(2) == 0 {
			from, to = to, from
		}
		t.Logf("     %v to %v", from, to)
		s := startSite(t, setup{ttl: shortTTL}, from)
		defer s.jobs.expectSafe()
		s.jobs.contend(s.ttl/10, all...)
		var steps []step
		for _, name := range to[1:] {
			switch {
			case !slices.Contains(from, name):
				steps = append(steps, step{"start " + name, func() { s.start(to, name) }})
			case r.IntN(2) == 0:
				steps = append(steps, step{"restart " + name, func() { s.restart(to, name) }})
			default:
				steps = append(steps, step{"SIGHUP " + name, func() { s.reload(to, name) }})
			}
		}
		s.play(r, append(steps, s.drawCut(r, all, 0), s.drawCut(r, all, 1)), to...)
	})
}
