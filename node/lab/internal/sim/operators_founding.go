package sim

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// founders are the operators who run "dmutex init". That command repeats calls of Core.Init, and
// each call turns founding on for a limited time (M2).
type founders struct {
	*sim
	rand *rand.Rand
}

// begin runs the command at one member, or at several, until a cluster exists or the faults end.
func (f *founders) begin() {
	if !f.opt.hasMembership() {
		return
	}
	done := func() bool { return f.history.latest != nil || f.quiet }
	for range pick(f.rand, 1, 1, 2, f.opt.Members) {
		p := f.procs[f.rand.IntN(f.opt.Members)]
		f.after(upTo(f.rand, f.opt.TTL), func() { f.repeat(p, done) })
	}
}

// repeat calls Init at a host again and again, until done reports true.
func (f *founders) repeat(p *process, done func() bool) {
	if done() {
		return
	}
	ttl := f.opt.TTL
	d := pick(f.rand, ttl/16, ttl/4, ttl)
	f.after(d, func() { f.followAdvice(p) }) // This runs just before the call ends.
	f.call(p, d)
	f.after(d+pick(f.rand, 0, 0, upTo(f.rand, ttl/8)), func() { f.repeat(p, done) })
}

// followAdvice calls Init at each host on which the status of p says to run it too.
func (f *founders) followAdvice(p *process) {
	if p.core == nil || p.paused {
		return
	}
	var pending []string
	p.hint(p.life, func(now node.Instant) { pending = p.core.Status(now).Membership.Pending })
	for _, q := range f.operators.hosts() {
		advice := q.name + ", which is part of an unfinished first start"
		if slices.ContainsFunc(pending, func(step string) bool { return strings.Contains(step, advice) }) {
			f.call(q, f.opt.TTL/4)
		}
	}
}

// call is one call of Init that gives up after d. It also ends with the process.
func (f *founders) call(p *process, d node.Duration) {
	if !p.hasDirectory {
		return
	}
	life := p.life
	p.hint(life, func(now node.Instant) {
		f.trace("%s is asked to FOUND a cluster for %s", p.name, seconds(d))
		p.inits++
		p.core.SetFounding(now, true)
	})
	f.after(d, func() {
		p.hint(life, func(now node.Instant) {
			p.inits--
			p.core.SetFounding(now, p.inits > 0)
		})
	})
}
