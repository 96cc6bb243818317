package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// Limits of a plan.
const (
	MinNodes  = 3
	MaxNodes  = 31
	maxFaults = 100_000
)

// Plan is a schedule of faults. At all times more than half of the nodes are healthy and connected,
// except during the faults that are meant to remove the majority: freeze, all-down and bridge.
type Plan struct {
	Seed   uint64        `json:"seed"`
	TTL    time.Duration `json:"ttl_ns"`
	For    time.Duration `json:"for_ns"`
	Nodes  []string      `json:"nodes"`
	Faults []Fault       `json:"faults"` // Sorted by At.
	// Veteran is a node that is not killed or restarted in the second half of the plan. It is
	// checked for leaks at the end.
	Veteran string `json:"veteran"`
}

// NewPlan returns the plan for MinNodes to MaxNodes members. The same arguments always produce the
// same plan. With seven nodes and all kinds of faults, about two faults begin per lease TTL.
func NewPlan(nodes []string, o Options) (*Plan, error) {
	if err := validateSize(len(nodes)); err != nil {
		return nil, err
	}
	switch {
	case o.TTL <= 0 || o.For < 8*o.TTL:
		return nil, fmt.Errorf("%v is too short for a lease TTL of %v: choose at least %v", o.For, o.TTL, 8*o.TTL)
	case int64(o.For/o.TTL) > maxFaults/4:
		return nil, fmt.Errorf("%v is too long: choose at most %v", o.For, maxFaults/4*o.TTL)
	}
	kinds := o.Kinds
	if kinds == nil {
		kinds = Kinds()
	}
	if len(kinds) == 0 {
		return nil, errors.New("there are no kinds of faults to inject: select at least one")
	}
	p := &planner{
		Plan:      Plan{Seed: o.Seed, TTL: o.TTL, For: o.For, Nodes: slices.Sorted(slices.Values(nodes))},
		kinds:     kinds,
		rand:      rand.New(rand.NewPCG(o.Seed, uint64(len(nodes)))),
		healthyAt: make(map[string]time.Duration),
	}
	p.Veteran = p.Nodes[p.rand.IntN(len(p.Nodes))]
	p.fill()
	return &p.Plan, nil
}

func validateSize(nodes int) error {
	if nodes < MinNodes || nodes > MaxNodes {
		return fmt.Errorf("%d nodes are not supported: choose %d to %d (3, 7 and 15 form complete trees)",
			nodes, MinNodes, MaxNodes)
	}
	return nil
}

// planner builds a plan in chronological order.
type planner struct {
	Plan

	kinds          []Kind
	rand           *rand.Rand
	pending        []Kind                   // The kinds of faults to try next, in random order.
	healthyAt      map[string]time.Duration // When each node has recovered from its last fault.
	exclusiveUntil time.Duration            // When the last fault that must not overlap any other ends.
	rollingUntil   time.Duration            // When the last rolling restart ends.
}

// fill adds faults until the end of the plan.
func (p *planner) fill() {
	for at := p.ttls(0.25, 0.75); ; at += p.ttls(0.15, 0.45) {
		switch {
		case at >= p.For-p.TTL || len(p.Faults) >= maxFaults:
			slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
			return
		case at < p.exclusiveUntil:
			p.placeHarmless(at)
		default:
			p.next(at)
		}
	}
}

// next adds the first pending kind of fault that fits at the given time. If none fits, it may add a
// fault that impairs no node instead.
func (p *planner) next(at time.Duration) {
	if len(p.pending) <= len(p.kinds)/3 {
		more := slices.Clone(p.kinds)
		p.rand.Shuffle(len(more), func(i, j int) { more[i], more[j] = more[j], more[i] })
		p.pending = append(p.pending, more...)
	}
	for i, k := range p.pending {
		if p.place(k, at) {
			p.pending = slices.Delete(p.pending, i, i+1)
			return
		}
	}
	p.placeHarmless(at)
}

// placeHarmless adds a fault that impairs no node, with a probability of one third.
func (p *planner) placeHarmless(at time.Duration) {
	k := []Kind{Break, Ripple}[p.rand.IntN(2)]
	if p.rand.IntN(3) == 0 && slices.Contains(p.kinds, k) {
		p.place(k, at)
	}
}

// place adds a fault of the given kind, and reports whether it fit.
func (p *planner) place(k Kind, at time.Duration) bool {
	switch {
	case k == Rolling:
		return p.placeRolling(at)
	case k.exclusive():
		return p.placeExclusive(k, at)
	case k.harmless():
		p.add(Fault{Kind: k, At: at, For: min(p.duration(k), p.For-at), Nodes: p.shuffled()[:1], Link: p.link(k)})
		return true
	}
	nodes := p.healthy(at)
	if k.kills() && at > p.For/2 {
		nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == p.Veteran })
	}
	if len(nodes) == 0 || p.impaired(at) >= p.tolerated() {
		return false
	}
	f := Fault{Kind: k, At: at, For: p.duration(k), Nodes: nodes[:1:1], Link: p.link(k)}
	if at+f.For >= p.For {
		return false
	}
	switch k {
	case Cut, OneWay: // Only the first of the two nodes counts as impaired.
		other := p.shuffled()
		other = slices.DeleteFunc(other, func(n string) bool { return n == f.Nodes[0] })
		f.Nodes = append(f.Nodes, other[0])
	case Kill, Stop, Isolate, Deaf, Mute, Slow:
		f.Prefer = []string{"", preferHolder, preferRoot}[p.rand.IntN(3)]
	default:
	}
	p.healthyAt[f.Nodes[0]] = p.recovered(k, at+f.For)
	p.add(f)
	return true
}

// placeRolling adds a rolling restart. Two rolling restarts are at least a third of the plan apart.
func (p *planner) placeRolling(at time.Duration) bool {
	const step, down = 1.8, 0.15
	order := p.shuffled()
	if at+p.unit(step)*time.Duration(len(order)) > p.For/2 {
		order = slices.DeleteFunc(order, func(n string) bool { return n == p.Veteran })
	}
	end := at + p.unit(step)*time.Duration(len(order))
	again := p.rollingUntil > 0 && at < p.rollingUntil+p.For/3
	if again || end >= p.For || len(p.healthy(at)) < len(p.Nodes) || p.tolerated() < 1 {
		return false
	}
	// One node at a time is down from now until the end of the rolling restart.
	for i, n := range order {
		begin := at + time.Duration(i)*p.unit(step)
		p.add(Fault{Kind: Rolling, At: begin, For: p.unit(down), Nodes: []string{n}})
	}
	p.rollingUntil = end
	p.exclusiveUntil = end
	return true
}

// placeExclusive adds a fault that must not overlap any other. It starts after all nodes have
// recovered.
func (p *planner) placeExclusive(k Kind, at time.Duration) bool {
	f := Fault{Kind: k, At: at, For: p.duration(k), Link: p.link(k)}
	for _, n := range p.Nodes {
		f.At = max(f.At, p.healthyAt[n])
	}
	end := p.recovered(k, f.At+f.For)
	lateOutage := k == AllDown && f.At > p.For/2
	if end >= p.For || lateOutage || f.At > at+p.TTL {
		return false
	}
	order := p.shuffled()
	minority := (len(order) - 1) / 2
	switch k {
	case AllDown:
		f.Nodes = order
	case Freeze:
		f.Nodes = order[:len(order)-minority]
	case Split:
		f.Nodes = order[:1+p.rand.IntN(minority)]
	case Bridge:
		f.Nodes = order[:minority+1] // The last node is the bridge.
	default:
	}
	if k == Split {
		for _, n := range f.Nodes {
			p.healthyAt[n] = end
		}
		end = f.At + f.For
	}
	p.exclusiveUntil = end
	p.add(f)
	return true
}

func (p *planner) add(f Fault) { p.Faults = append(p.Faults, f) }

// tolerated returns how many nodes may be impaired at the same time.
func (p *planner) tolerated() int { return (len(p.Nodes) - 1) / 2 }

// impaired returns the number of nodes that are impaired at the given time.
func (p *planner) impaired(at time.Duration) int {
	return len(p.Nodes) - len(p.healthy(at))
}

// healthy returns the nodes that are healthy at the given time, in random order.
func (p *planner) healthy(at time.Duration) []string {
	return slices.DeleteFunc(p.shuffled(), func(n string) bool { return p.healthyAt[n] > at })
}

func (p *planner) shuffled() []string {
	order := slices.Clone(p.Nodes)
	p.rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	return order
}

// recovered returns when a node has recovered from a fault that ends at end. After a restart this
// includes the startup wait, which lasts at most 1.2 lease TTLs.
func (p *planner) recovered(k Kind, end time.Duration) time.Duration {
	if k.kills() {
		return end + p.unit(1.2) + startTime
	}
	return end + p.unit(0.1)
}

// startTime is the time that a process is expected to need to start.
const startTime = 250 * time.Millisecond

func (p *planner) unit(ttls float64) time.Duration { return time.Duration(ttls * float64(p.TTL)) }

// ttls returns a random duration between two multiples of the lease TTL.
func (p *planner) ttls(low, high float64) time.Duration {
	return p.unit(low + p.rand.Float64()*(high-low))
}

// duration chooses how long a fault lasts.
func (p *planner) duration(k Kind) time.Duration {
	switch k {
	case Break:
		return 0
	case Restart, AllDown:
		return p.ttls(0.1, 0.5)
	case Kill, Move, Freeze:
		return p.ttls(0.1, 0.9)
	case Stop:
		if p.rand.IntN(3) == 0 {
			return p.ttls(1.2, 3)
		}
		return p.ttls(0.1, 1)
	default:
		if p.rand.IntN(4) == 0 {
			return p.ttls(1.2, 2.2)
		}
		return p.ttls(0.3, 1)
	}
}

// link chooses the effect of a fault on the network.
func (p *planner) link(k Kind) lab.Link {
	switch k {
	case Isolate, Deaf, Mute, Cut, OneWay, Split, Bridge:
		return lab.Link{Cut: true}
	case Slow:
		return lab.Link{Delay: p.ttls(0.05, 0.4), Jitter: p.ttls(0, 0.2)}
	case Throttle:
		return lab.Link{BytesPerSecond: 2000 + p.rand.IntN(8000)}
	case Loss:
		return lab.Link{Loss: 0.05 + p.rand.Float64()*0.45}
	case Flip:
		return lab.Link{Flip: 0.02 + p.rand.Float64()*0.2}
	case Ripple:
		return lab.Link{Delay: p.ttls(0, 0.01), Jitter: p.ttls(0, 0.01)}
	default:
		return lab.Link{}
	}
}
