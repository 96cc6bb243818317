package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// injector does to the target what the plan says. Each fault has a goroutine of its
// own for as long as it lasts.
type injector struct {
	run  *run
	base dmutextest.Link
	wg   sync.WaitGroup

	mu      sync.Mutex
	weather *weather
	alias   map[string]string            // the node that stands for one of the plan
	hit     map[string]int               // faults on a node, until it has recovered
	absent  map[string]bool              // nodes that are down, or stand still
	links   map[route]map[*happened]bool // faults on a direction
	done    []*happened
	skipped int // kills and stops of a node that was still away
}

type route struct{ from, to string }

// happened is a fault that was done, with the nodes that it hit.
type happened struct {
	Fault

	begin, end time.Duration // since the begin of the plan; end is 0 while it lasts
}

func newInjector(r *run, base dmutextest.Link) *injector {
	i := &injector{
		run: r, base: base, alias: make(map[string]string), hit: make(map[string]int),
		absent: make(map[string]bool), links: make(map[route]map[*happened]bool),
		weather: newWeather(r.plan.Nodes, r.ttl, r.Settle, r.begun),
	}
	for _, n := range r.plan.Nodes {
		i.alias[n] = n
	}
	return i
}

// play does all faults of the plan, and returns once all are over.
func (i *injector) play(ctx context.Context) error {
	defer i.wg.Wait()
	for n := range i.run.plan.Faults {
		f := &i.run.plan.Faults[n]
		if !i.sleepUntil(ctx, f.At) {
			break
		}
		h, ok := i.resolve(f)
		if !ok {
			i.run.note("skipped: %s: %s", h, skipReason)
			continue
		}
		i.run.note("%s", h)
		i.wg.Go(func() {
			if err := i.suffer(ctx, h); err != nil {
				i.run.cancel(fmt.Errorf("chaos: %s: %w", h, err))
			}
		})
	}
	i.sleepUntil(ctx, i.run.For)
	i.wg.Wait()
	return ctx.Err()
}

func (i *injector) sleepUntil(ctx context.Context, at time.Duration) bool {
	return sleep(ctx, i.run.begun+at-i.run.target.Now())
}

// sleep reports whether nothing has ended it early.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// skipReason is why a fault of the plan is not done.
const skipReason = "a node that it was to hit was not back yet from an earlier one"

// resolve says whom a fault of the plan hits, and books it. It reports false when it
// is to be skipped, see skipReason.
func (i *injector) resolve(f *Fault) (*happened, bool) {
	wanted := i.wanted(f)
	i.mu.Lock()
	defer i.mu.Unlock()
	if wanted != "" {
		i.swap(f.Nodes[0], wanted)
	}
	h := &happened{Fault: *f, begin: i.run.target.Now() - i.run.begun}
	h.Nodes = make([]string, 0, len(f.Nodes))
	for _, n := range f.Nodes {
		h.Nodes = append(h.Nodes, i.alias[n])
	}
	if f.Kind.kills() || f.Kind == Stop || f.Kind == Freeze {
		for _, n := range h.Nodes {
			if i.absent[n] {
				i.skipped++
				return h, false
			}
		}
		for _, n := range h.Nodes {
			i.absent[n] = true
			i.weather.down(n, i.run.target.Now())
		}
	}
	for _, n := range h.Nodes {
		i.hit[n]++
	}
	i.done = append(i.done, h)
	return h, true
}

// wanted returns the node that a fault prefers, empty when there is none.
func (i *injector) wanted(f *Fault) string {
	switch f.Prefer {
	case "holder":
		if node, ok := i.run.holder(); ok {
			return node
		}
	case "root":
		if node, err := i.run.target.Root(i.run.locks[0]); err == nil {
			return node
		}
	}
	return ""
}

// swap has a node stand for the planned one, and the other way round from here on,
// when both are whole. So the rest of the plan keeps its promise of a majority.
func (i *injector) swap(planned, wanted string) {
	now := i.alias[planned]
	veteran := i.alias[i.run.plan.Veteran]
	if now == wanted || now == veteran || wanted == veteran || i.hit[now] > 0 || i.hit[wanted] > 0 {
		return
	}
	for p, a := range i.alias {
		if a == wanted {
			i.alias[p] = now
		}
	}
	i.alias[planned] = wanted
}

// suffer does one fault from its begin to its end, and waits until the nodes that it
// hit have recovered. When ctx ends it leaves things as they are.
func (i *injector) suffer(ctx context.Context, h *happened) error {
	err := i.act(ctx, h)
	i.mu.Lock()
	h.end = i.run.target.Now() - i.run.begun
	i.mu.Unlock()
	recovery := i.run.ttl / 10
	if h.Kind.kills() {
		recovery = i.run.ttl * 12 / 10
	}
	if err == nil && !i.run.calm() {
		sleep(ctx, min(recovery, max(0, i.run.For-h.end)))
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, n := range h.Nodes {
		i.hit[n]--
	}
	return err
}

// act does one fault, and ends it.
func (i *injector) act(ctx context.Context, h *happened) error {
	t := i.run.target
	switch h.Kind {
	case Kill, AllDown:
		return i.outage(ctx, h, t.Kill)
	case Move:
		return i.outage(ctx, h, func(node string) error {
			if err := t.Kill(node); err != nil {
				return err
			}
			return t.Move(node)
		})
	case Restart, Rolling:
		return i.outage(ctx, h, func(node string) error { return t.Shutdown(ctx, node) })
	case Stop, Freeze:
		return i.pause(ctx, h)
	case Break:
		for _, n := range i.run.plan.Nodes {
			if n != h.Nodes[0] {
				t.Faults().Break(h.Nodes[0], n)
			}
		}
		return nil
	default:
		i.relink(h, 1)
		sleep(ctx, h.For)
		i.relink(h, -1)
		return nil
	}
}

// outage ends nodes, and starts them again.
func (i *injector) outage(ctx context.Context, h *happened, end func(string) error) error {
	for _, n := range h.Nodes {
		if err := end(n); err != nil {
			return err
		}
	}
	if !sleep(ctx, h.For) {
		return nil
	}
	for _, n := range h.Nodes {
		if err := i.run.target.Start(ctx, n); err != nil {
			return err
		}
		i.back(n, true)
	}
	return nil
}

// pause stops nodes, and has them go on.
func (i *injector) pause(ctx context.Context, h *happened) error {
	for _, n := range h.Nodes {
		if err := i.run.target.Stop(n); err != nil {
			return err
		}
	}
	sleep(ctx, h.For)
	for _, n := range h.Nodes {
		if err := i.run.target.Continue(n); err != nil {
			return err
		}
		i.back(n, false)
	}
	return nil
}

// back books that a node runs again.
func (i *injector) back(node string, fresh bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.absent[node] = false
	i.weather.up(node, fresh, i.run.target.Now())
}

// relink begins (1) or ends (-1) what a fault does to the links.
func (i *injector) relink(h *happened, change int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.run.target.Now()
	h.linksOf(i.run.plan.Nodes, func(from, to string) {
		way := route{from, to}
		if i.links[way] == nil {
			i.links[way] = make(map[*happened]bool)
		}
		if change > 0 {
			i.links[way][h] = true
		} else {
			delete(i.links[way], h)
		}
		merged := i.merged(way)
		i.weather.link(from, to, merged, now)
		i.run.target.Faults().Set(from, to, merged)
	})
}

// merged is what the packets of one direction suffer from all faults together.
func (i *injector) merged(way route) dmutextest.Link {
	l := i.base
	for h := range i.links[way] {
		m := h.Link
		l.Delay += m.Delay
		l.Jitter += m.Jitter
		l.Loss = max(l.Loss, m.Loss)
		l.Flip = max(l.Flip, m.Flip)
		l.Cut = l.Cut || m.Cut
		if m.BytesPerSecond > 0 && (l.BytesPerSecond == 0 || m.BytesPerSecond < l.BytesPerSecond) {
			l.BytesPerSecond = m.BytesPerSecond
		}
	}
	return l
}

// count returns how many faults of each kind were done.
func (i *injector) count() map[Kind]int {
	counts := make(map[Kind]int)
	for _, h := range i.done {
		counts[h.Kind]++
	}
	return counts
}

// spans lists the faults that were done, by their begin.
func (i *injector) spans() []*happened {
	spans := slices.Clone(i.done)
	slices.SortStableFunc(spans, func(a, b *happened) int { return int(a.begin - b.begin) })
	return spans
}
