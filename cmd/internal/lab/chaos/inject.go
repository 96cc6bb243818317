package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/transport/x/async"
)

// injector applies the faults of a plan to the target. Each fault runs in its own goroutine.
type injector struct {
	run  *run
	base lab.Link

	mu           sync.Mutex
	connectivity *connectivity
	// Maps each node that the plan names to the node that receives its faults; see swap.
	alias    map[string]string
	active   map[string]int                // The number of faults from which each node has not recovered.
	down     map[string]bool               // The nodes that are stopped or paused.
	links    map[route]map[*injection]bool // The active faults for each sender and receiver.
	injected []*injection
	skipped  int // The number of faults that were skipped.
}

type route struct{ from, to string }

// injection is a fault that was injected, with the nodes that it actually hit.
type injection struct {
	Fault

	begin, end time.Duration // Relative to the start of the plan. end is zero while the fault lasts.
}

func newInjector(r *run, base lab.Link) *injector {
	i := &injector{
		run:          r,
		base:         base,
		alias:        make(map[string]string),
		active:       make(map[string]int),
		down:         make(map[string]bool),
		links:        make(map[route]map[*injection]bool),
		connectivity: newConnectivity(r.plan.Nodes, r.TTL, r.TTL/2, r.start),
	}
	for _, n := range r.plan.Nodes {
		i.alias[n] = n
	}
	return i
}

// play injects all faults of the plan, and returns when all have ended or ctx is done.
func (i *injector) play(ctx context.Context) {
	var faults sync.WaitGroup
	defer faults.Wait()
	for n := range i.run.plan.Faults {
		planned := &i.run.plan.Faults[n]
		if !i.sleepUntil(ctx, planned.At) {
			return
		}
		f, ok := i.resolve(planned)
		if !ok {
			i.run.logf("skipped %s: %s", f, skipReason)
			continue
		}
		i.run.logf("%s", f)
		faults.Go(func() {
			if err := i.inject(ctx, f); err != nil {
				i.run.abort(fmt.Errorf("%s: %w", f, err))
			}
		})
	}
	i.sleepUntil(ctx, i.run.For)
}

func (i *injector) sleepUntil(ctx context.Context, at time.Duration) bool {
	return async.Sleep(ctx, at-i.run.elapsed())
}

// skipReason explains why a planned fault was skipped.
const skipReason = "the node was still down from an earlier fault"

// resolve decides which nodes a planned fault hits, and records the fault. It returns false if the
// fault must be skipped.
func (i *injector) resolve(planned *Fault) (*injection, bool) {
	preferred := i.preferred(planned)
	i.mu.Lock()
	defer i.mu.Unlock()
	if preferred != "" {
		i.swap(planned.Nodes[0], preferred)
	}
	f := &injection{Fault: *planned, begin: i.run.elapsed()}
	f.Nodes = make([]string, 0, len(planned.Nodes))
	for _, n := range planned.Nodes {
		f.Nodes = append(f.Nodes, i.alias[n])
	}
	if f.Kind.kills() || f.Kind == Stop || f.Kind == Freeze {
		for _, n := range f.Nodes {
			if i.down[n] {
				i.skipped++
				return f, false
			}
		}
		for _, n := range f.Nodes {
			i.down[n] = true
			i.connectivity.down(n, i.run.target.Now())
		}
	}
	for _, n := range f.Nodes {
		i.active[n]++
	}
	i.injected = append(i.injected, f)
	return f, true
}

// preferred returns the lock holder or tree root that Fault.Prefer selects, or an empty string if
// there is none.
func (i *injector) preferred(f *Fault) (node string) {
	switch f.Prefer {
	case preferHolder:
		i.run.locked(func() { node = i.run.holder() })
	case preferRoot:
		node = i.run.root
	}
	return node
}

// swap makes each of two nodes receive the other's faults for the rest of the plan, provided that
// both are healthy. Exchanging all their faults preserves the plan's guarantee of a connected
// majority.
func (i *injector) swap(planned, preferred string) {
	now := i.alias[planned]
	veteran := i.alias[i.run.plan.Veteran]
	if now == preferred || now == veteran || preferred == veteran || i.active[now] > 0 || i.active[preferred] > 0 {
		return
	}
	for p, a := range i.alias {
		if a == preferred {
			i.alias[p] = now
		}
	}
	i.alias[planned] = preferred
}

// inject applies a fault, and then waits until its nodes have recovered. If ctx is done first, the
// fault may remain in effect.
func (i *injector) inject(ctx context.Context, f *injection) error {
	err := i.apply(ctx, f)
	i.mu.Lock()
	f.end = i.run.elapsed()
	i.mu.Unlock()
	recovery := i.run.TTL / 10
	if f.Kind.kills() {
		recovery = i.run.TTL * 12 / 10
	}
	if err == nil && !i.run.healed() {
		async.Sleep(ctx, min(recovery, max(0, i.run.For-f.end)))
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, n := range f.Nodes {
		i.active[n]--
	}
	return err
}

// apply starts a fault, waits for its duration, and ends it.
func (i *injector) apply(ctx context.Context, f *injection) error {
	t := i.run.target
	switch f.Kind {
	case Kill, AllDown:
		return i.outage(ctx, f, t.Kill)
	case Move:
		return i.outage(ctx, f, func(node string) error {
			if err := t.Kill(node); err != nil {
				return err
			}
			return t.Move(node)
		})
	case Restart, Rolling:
		return i.outage(ctx, f, func(node string) error { return t.Shutdown(ctx, node) })
	case Stop, Freeze:
		return i.pause(ctx, f)
	case Break:
		for _, n := range i.run.plan.Nodes {
			if n != f.Nodes[0] {
				t.Faults().Break(f.Nodes[0], n)
			}
		}
		return nil
	default:
		i.relink(f, faultOn)
		async.Sleep(ctx, f.For)
		i.relink(f, faultOff)
		return nil
	}
}

// outage stops nodes by calling end for all of them at once, and later restarts them.
func (i *injector) outage(ctx context.Context, f *injection, end func(string) error) error {
	var ending sync.WaitGroup
	errs := make([]error, len(f.Nodes))
	for k, n := range f.Nodes {
		i.run.notify(Event{Kind: Killed, Node: n})
		ending.Go(func() { errs[k] = end(n) })
	}
	ending.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if !async.Sleep(ctx, f.For) {
		return nil
	}
	for _, n := range f.Nodes {
		if err := i.run.target.Start(ctx, n); err != nil {
			return err
		}
		i.recordUp(n, afterStart)
		i.run.notify(Event{Kind: Restarted, Node: n})
	}
	return nil
}

// pause pauses nodes and later resumes them.
func (i *injector) pause(ctx context.Context, f *injection) error {
	for _, n := range f.Nodes {
		if err := i.run.target.Stop(n); err != nil {
			return err
		}
	}
	async.Sleep(ctx, f.For)
	for _, n := range f.Nodes {
		if err := i.run.target.Continue(n); err != nil {
			return err
		}
		i.recordUp(n, afterPause)
	}
	return nil
}

// recordUp records that a node is running again.
func (i *injector) recordUp(node string, how upCause) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down[node] = false
	i.connectivity.up(node, how, i.run.target.Now())
}

// faultState says whether a fault affects the links.
type faultState bool

const (
	faultOn  faultState = true
	faultOff faultState = false
)

// relink activates or deactivates the effect of a fault on the links.
func (i *injector) relink(f *injection, state faultState) {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.run.target.Now()
	f.linksOf(i.run.plan.Nodes, func(from, to string) {
		way := route{from, to}
		if i.links[way] == nil {
			i.links[way] = make(map[*injection]bool)
		}
		if state == faultOn {
			i.links[way][f] = true
		} else {
			delete(i.links[way], f)
		}
		merged := i.merged(way)
		i.connectivity.link(from, to, merged, now)
		i.run.target.Faults().Set(from, to, merged)
	})
}

// merged returns the combined effect of all active faults on the traffic from one node to another.
func (i *injector) merged(way route) lab.Link {
	l := i.base
	for f := range i.links[way] {
		m := f.Link
		l.Delay += m.Delay
		l.Jitter += m.Jitter
		l.Loss = max(l.Loss, m.Loss)
		l.Flip = max(l.Flip, m.Flip)
		l.Cut = l.Cut || m.Cut
		slower := l.BytesPerSecond == 0 || m.BytesPerSecond < l.BytesPerSecond
		if m.BytesPerSecond > 0 && slower {
			l.BytesPerSecond = m.BytesPerSecond
		}
	}
	return l
}
