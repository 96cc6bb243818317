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

	"github.com/treequorum/dmutex/node/lab/testseed"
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
	test, first := t.Name(), cmp.Or(*firstSeed, testseed.New(t))
	for seed := first; seed < first+*orders; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			check(t, func(t testing.TB) {
				t.Logf("     replay: .ci/acceptance -run '^%s$' -orders 1 -seed %d", test, seed)
				f(t, rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

// outwait lets a startup wait pass, and leaves time for a violation after it.
func (c *cluster) outwait() { time.Sleep(c.options.ttl * 3 / 2) }

// play performs the steps in a random order, and heals the network. The agents must then acquire
// locks.
func (c *cluster) play(r *rand.Rand, steps []step, agents ...string) {
	c.t.Helper()
	r.Shuffle(len(steps), func(a, b int) { steps[a], steps[b] = steps[b], steps[a] })
	var done []string
	for _, step := range steps {
		step.do()
		done = append(done, step.what)
	}
	c.t.Logf("     %s", strings.Join(done, ", "))
	c.outwait()
	c.Faults().Heal()
	for _, agent := range agents {
		c.jobs.awaitMore(c.jobs.holds(agent), agent)
	}
}

// Three members are to become five, and the operator stops halfway. h1 and h2 are a majority of
// their own peers, and so are h3, h4 and h5.
func TestHalfway(t *testing.T) {
	inOrders(t, func(t testing.TB, r *rand.Rand) {
		c, list := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: shortTTL}), hosts(5)
		defer c.jobs.expectSafe()
		c.play(r, []step{
			{"start h4", func() { c.start(list, "h4") }},
			{"start h5", func() { c.start(list, "h5") }},
			{"restart h3", func() { c.restart(list, "h3") }},
			{"wait", c.outwait},
			{"lock at h1", func() { c.jobs.contend(c.options.ttl/4, "h1") }},
			{"lock at h4", func() { c.jobs.contend(c.options.ttl/4, "h4") }},
		}, "h1", "h4")
		// Without a partition the first request gets every grant, which would hide a wrong quorum.
		c.Faults().Isolate("h1", "h2")
		c.outwait()
		c.outwait()
	})
}

// randomPartition separates one or two hosts from the others until the next partition. The given
// number of bridges still reach both sides. Only with a bridge can both sides reach a majority of
// two consecutive configurations.
func (c *cluster) randomPartition(r *rand.Rand, all []string, bridges int) step {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	n := 1 + r.IntN(2)
	side, other := all[:n], all[n+bridges:]
	return step{fmt.Sprint("partition ", side, " from ", other), func() {
		c.partition(side, other)
		c.outwait()
	}}
}

// Any change of the members is safe in any order, wherever the network is partitioned.
func TestChangeDuringPartitions(t *testing.T) {
	inOrders(t, func(t testing.TB, r *rand.Rand) {
		all := hosts(5)
		from, to := all[:3+r.IntN(2)], all[r.IntN(3):]
		t.Logf("     %v to %v", from, to)
		c := startConfiguredHosts(t, hostOptions{members: from, ttl: shortTTL})
		defer c.jobs.expectSafe()
		c.jobs.contend(c.options.ttl/10, all...)
		var steps []step
		for _, name := range all {
			switch {
			case !slices.Contains(from, name):
				steps = append(steps, step{"start " + name, func() { c.start(to, name) }})
			case r.IntN(2) == 0:
				steps = append(steps, step{"restart " + name, func() { c.restart(to, name) }})
			default:
				steps = append(steps, step{"reload " + name, func() { c.reload(to, name) }})
			}
		}
		c.play(r, append(steps, c.randomPartition(r, all, 0), c.randomPartition(r, all, 1)), to...)
		c.awaitVoters(to, to...)
	})
}
