package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// Limits of a plan.
const (
	MinNodes  = 3
	MaxNodes  = 31
	maxFaults = 100_000
)

// Plan is a schedule of faults. Outside of the kinds that take the majority for a
// moment (freeze, all-down, bridge), more than half of the nodes are whole and
// connected at any time of it.
type Plan struct {
	Seed   uint64        `json:"seed"`
	TTL    time.Duration `json:"ttl_ns"`
	For    time.Duration `json:"for_ns"`
	Nodes  []string      `json:"nodes"`
	Faults []Fault       `json:"faults"` // in the order of At
	// Veteran is the node that no fault ends in the second half: leaks are looked for
	// in it.
	Veteran string `json:"veteran"`
}

// PlanOptions decide a plan, all of it.
type PlanOptions struct {
	Nodes []string      // the members, MinNodes to MaxNodes
	For   time.Duration // faults begin and end within it
	TTL   time.Duration // T of the cluster: the plan's unit of time, but for no other effect
	Seed  uint64
	Kinds []Kind // nil: all
}

// NewPlan returns the plan for o. It does not depend on anything else, so the same
// options give the same plan. With all kinds and seven
// nodes about two faults begin each T.
func NewPlan(o PlanOptions) (*Plan, error) {
	switch {
	case len(o.Nodes) < MinNodes || len(o.Nodes) > MaxNodes:
		return nil, fmt.Errorf("chaos: %d nodes: choose %d to %d, best 3, 7 or 15", len(o.Nodes), MinNodes, MaxNodes)
	case o.TTL <= 0 || o.For < 8*o.TTL:
		return nil, fmt.Errorf("chaos: %v is too short for faults on leases of %v: choose at least %v", o.For, o.TTL, 8*o.TTL)
	case int64(o.For/o.TTL) > maxFaults/4:
		return nil, fmt.Errorf("chaos: %v is too long: choose at most %v", o.For, maxFaults/4*o.TTL)
	}
	kinds := o.Kinds
	if kinds == nil {
		kinds = Kinds()
	}
	if len(kinds) == 0 {
		return nil, errors.New("chaos: no kinds of faults: name some, or take all")
	}
	p := &planner{PlanOptions: o, kinds: kinds, rand: rand.New(rand.NewPCG(o.Seed, uint64(len(o.Nodes)))), free: make(map[string]time.Duration)}
	p.Nodes = slices.Sorted(slices.Values(o.Nodes))
	p.veteran = p.Nodes[p.rand.IntN(len(p.Nodes))]
	p.fill()
	return &Plan{Seed: o.Seed, TTL: o.TTL, For: o.For, Nodes: p.Nodes, Faults: p.faults, Veteran: p.veteran}, nil
}

// planner makes a plan from its begin to its end.
type planner struct {
	PlanOptions

	kinds   []Kind
	rand    *rand.Rand
	veteran string
	faults  []Fault
	bag     []Kind                   // kinds that are still to come before any comes again
	free    map[string]time.Duration // when a node is whole again
	whole   time.Duration            // when the last fault that is alone is over
	rolled  time.Duration            // when the last step of the last rolling restart is over
}

// fill plans one fault after the other until the time is full.
func (p *planner) fill() {
	for at := p.ttls(0.25, 0.75); ; at += p.ttls(0.15, 0.45) {
		switch {
		case at >= p.For-p.TTL || len(p.faults) >= maxFaults:
			slices.SortStableFunc(p.faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
			return
		case at < p.whole:
			p.filler(at)
		default:
			p.next(at)
		}
	}
}

// next plans one fault at the given time: the first of the bag that fits, or one
// that is harmless.
func (p *planner) next(at time.Duration) {
	if len(p.bag) <= len(p.kinds)/3 {
		more := slices.Clone(p.kinds)
		p.rand.Shuffle(len(more), func(i, j int) { more[i], more[j] = more[j], more[i] })
		p.bag = append(p.bag, more...)
	}
	for i, k := range p.bag {
		if p.place(k, at) {
			p.bag = slices.Delete(p.bag, i, i+1)
			return
		}
	}
	p.filler(at)
}

// filler plans, now and then, a fault that is harmless.
func (p *planner) filler(at time.Duration) {
	k := []Kind{Break, Ripple}[p.rand.IntN(2)]
	if p.rand.IntN(3) == 0 && slices.Contains(p.kinds, k) {
		p.place(k, at)
	}
}

// place plans a fault of one kind, unless it does not fit now.
func (p *planner) place(k Kind, at time.Duration) bool {
	switch {
	case k == Rolling:
		return p.placeRolling(at)
	case k.alone():
		return p.placeAlone(k, at)
	case k.harmless():
		p.add(Fault{Kind: k, At: at, For: min(p.lasts(k), p.For-at), Nodes: p.shuffled()[:1], Link: p.link(k)})
		return true
	}
	nodes := p.idle(at, k.kills() && at > p.For/2)
	if len(nodes) == 0 || p.out(at) >= p.spare() {
		return false
	}
	f := Fault{Kind: k, At: at, For: p.lasts(k), Nodes: nodes[:1:1], Link: p.link(k)}
	if at+f.For >= p.For {
		return false
	}
	switch k {
	case Cut, OneWay: // the other end stays whole: the first one pays
		other := p.shuffled()
		other = slices.DeleteFunc(other, func(n string) bool { return n == f.Nodes[0] })
		f.Nodes = append(f.Nodes, other[0])
	case Kill, Stop, Isolate, Deaf, Mute, Slow:
		f.Prefer = []string{"", "holder", "root"}[p.rand.IntN(3)]
	default:
	}
	p.free[f.Nodes[0]] = p.recovered(k, at+f.For)
	p.add(f)
	return true
}

// placeRolling plans a rolling restart: at most one in a third of the time.
func (p *planner) placeRolling(at time.Duration) bool {
	const step, down = 1.8, 0.15
	order := p.shuffled()
	if at+p.unit(step)*time.Duration(len(order)) > p.For/2 {
		order = slices.DeleteFunc(order, func(n string) bool { return n == p.veteran })
	}
	end := at + p.unit(step)*time.Duration(len(order))
	again := p.rolled > 0 && at < p.rolled+p.For/3
	if again || end >= p.For || len(p.idle(at, false)) < len(p.Nodes) || p.spare() < 1 {
		return false
	}
	// One node is out from here to the end; another one may be if two can be spared.
	for i, n := range order {
		begin := at + time.Duration(i)*p.unit(step)
		p.add(Fault{Kind: Rolling, At: begin, For: p.unit(down), Nodes: []string{n}})
	}
	p.rolled, p.whole = end, end
	return true
}

// placeAlone plans a fault that hits a majority, once all that came before is over.
func (p *planner) placeAlone(k Kind, at time.Duration) bool {
	f := Fault{Kind: k, At: at, For: p.lasts(k), Link: p.link(k)}
	for _, n := range p.Nodes {
		f.At = max(f.At, p.free[n])
	}
	end := p.recovered(k, f.At+f.For)
	if end >= p.For || k == AllDown && f.At > p.For/2 || f.At > at+p.TTL {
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
		f.Nodes = order[:minority+1] // the last one is the bridge
	default:
	}
	if k == Split {
		for _, n := range f.Nodes {
			p.free[n] = end
		}
		end = f.At + f.For
	}
	p.whole = end
	p.add(f)
	return true
}

func (p *planner) add(f Fault) { p.faults = append(p.faults, f) }

// spare is how many nodes may be out at a time.
func (p *planner) spare() int { return (len(p.Nodes) - 1) / 2 }

// out counts the nodes that are out at a time.
func (p *planner) out(at time.Duration) int {
	return len(p.Nodes) - len(p.idle(at, false))
}

// idle returns the nodes that are whole at a time, in random order.
func (p *planner) idle(at time.Duration, butVeteran bool) []string {
	return slices.DeleteFunc(p.shuffled(), func(n string) bool {
		return p.free[n] > at || butVeteran && n == p.veteran
	})
}

func (p *planner) shuffled() []string {
	order := slices.Clone(p.Nodes)
	p.rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	return order
}

// recovered is when a node that a fault has hit until end is whole again: a process
// that has started grants nothing for T(1+d) with a d of 20 % at most.
func (p *planner) recovered(k Kind, end time.Duration) time.Duration {
	if k.kills() {
		return end + p.unit(1.2) + startTime
	}
	return end + p.unit(0.1)
}

// startTime is what a process may take to start.
const startTime = 250 * time.Millisecond

func (p *planner) unit(ttls float64) time.Duration { return time.Duration(ttls * float64(p.TTL)) }

// ttls draws a time between two multiples of T.
func (p *planner) ttls(low, high float64) time.Duration {
	return p.unit(low + p.rand.Float64()*(high-low))
}

// lasts draws how long a fault lasts.
func (p *planner) lasts(k Kind) time.Duration {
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

// link draws what the packets suffer.
func (p *planner) link(k Kind) dmutextest.Link {
	switch k {
	case Isolate, Deaf, Mute, Cut, OneWay, Split, Bridge:
		return dmutextest.Link{Cut: true}
	case Slow:
		return dmutextest.Link{Delay: p.ttls(0.05, 0.4), Jitter: p.ttls(0, 0.2)}
	case Throttle:
		return dmutextest.Link{BytesPerSecond: 2000 + p.rand.IntN(8000)}
	case Loss:
		return dmutextest.Link{Loss: 0.05 + p.rand.Float64()*0.45}
	case Flip:
		return dmutextest.Link{Flip: 0.02 + p.rand.Float64()*0.2}
	case Ripple:
		return dmutextest.Link{Delay: p.ttls(0, 0.01), Jitter: p.ttls(0, 0.01)}
	default:
		return dmutextest.Link{}
	}
}

// Kind is a kind of fault.
type Kind string

// The kinds of faults. A node that is "out" does not count as part of a connected
// majority.
const (
	Kill     Kind = "kill"     // killed without a word, and started again later
	Restart  Kind = "restart"  // asked to end, and started again
	Move     Kind = "move"     // killed, and started again at another address
	Stop     Kind = "stop"     // stands still (SIGSTOP), and continues
	Isolate  Kind = "isolate"  // cut off from all others, without any reset
	Deaf     Kind = "deaf"     // hears nothing from the others, and is heard
	Mute     Kind = "mute"     // is not heard by the others, and hears
	Slow     Kind = "slow"     // all to and from it comes late
	Throttle Kind = "throttle" // few bytes a second to and from it
	Loss     Kind = "loss"     // part of the packets to and from it are lost
	Flip     Kind = "flip"     // bits turned over on the way from and to it; needs TLS
	Cut      Kind = "cut"      // two nodes do not reach each other
	OneWay   Kind = "one-way"  // one node does not reach one other
	Break    Kind = "break"    // a node's connections are reset; it is not out
	Ripple   Kind = "ripple"   // small delays everywhere; nobody is out
	Rolling  Kind = "rolling"  // one step of a rolling restart of all nodes
	Split    Kind = "split"    // a minority and the rest do not reach each other
	Bridge   Kind = "bridge"   // two groups that meet in one node only
	Freeze   Kind = "freeze"   // a majority stands still for a moment
	AllDown  Kind = "all-down" // all nodes killed at once, and started again
)

// Kinds returns all kinds.
func Kinds() []Kind {
	return []Kind{
		Kill, Restart, Move, Stop, Isolate, Deaf, Mute, Slow, Throttle, Loss, Flip, Cut, OneWay,
		Break, Ripple, Rolling, Split, Bridge, Freeze, AllDown,
	}
}

// ParseKinds reads kinds separated by commas; "all" or nothing are all of them.
func ParseKinds(text string) ([]Kind, error) {
	if text == "" || text == "all" {
		return Kinds(), nil
	}
	var kinds []Kind
	for word := range strings.SplitSeq(text, ",") {
		k := Kind(strings.TrimSpace(word))
		if !slices.Contains(Kinds(), k) {
			return nil, fmt.Errorf("chaos: unknown kind of fault %q: choose of %s", k, joinKinds(Kinds()))
		}
		if !slices.Contains(kinds, k) {
			kinds = append(kinds, k)
		}
	}
	return kinds, nil
}

func joinKinds(kinds []Kind) string {
	words := make([]string, 0, len(kinds))
	for _, k := range kinds {
		words = append(words, string(k))
	}
	return strings.Join(words, ",")
}

// Fault is one fault of a plan.
type Fault struct {
	Kind Kind          `json:"kind"`
	At   time.Duration `json:"at_ns"`  // when it begins, from the begin of the plan
	For  time.Duration `json:"for_ns"` // how long it lasts; 0: it is over at once
	// Nodes are those that it hits: of a cut the two ends, of a one-way cut sender and
	// receiver, of a split the minority, of a bridge one group and the bridge behind it.
	Nodes []string `json:"nodes"`
	// Prefer hits, instead of the first of Nodes, the "holder" of a lock or the "root"
	// of its tree, when that one is in good health then.
	Prefer string `json:"prefer,omitempty"`
	// Link is what the packets suffer, of the kinds to which that belongs.
	Link dmutextest.Link `json:"link,omitzero"`
}

// String says what the fault does, for people.
func (f *Fault) String() string {
	text := fmt.Sprintf("%s %s", f.Kind, strings.Join(f.Nodes, " "))
	if f.For > 0 {
		text += fmt.Sprintf(" for %.2f s", f.For.Seconds())
	}
	return text
}

// kills reports whether the fault ends processes, which then remember nothing.
func (k Kind) kills() bool {
	return k == Kill || k == Restart || k == Move || k == Rolling || k == AllDown
}

// takesMajority reports whether no connected majority is left while it lasts.
func (k Kind) takesMajority() bool { return k == Freeze || k == AllDown || k == Bridge }

// alone reports whether no other fault may meet this one.
func (k Kind) alone() bool { return k.takesMajority() || k == Split }

// harmless reports whether it puts no node out.
func (k Kind) harmless() bool { return k == Break || k == Ripple }

// linksOf names each direction between nodes that a fault touches.
func (f *Fault) linksOf(all []string, each func(from, to string)) {
	in := func(name string) bool { return slices.Contains(f.Nodes, name) }
	for _, from := range all {
		for _, to := range all {
			var hit bool
			switch f.Kind {
			case Isolate, Split:
				hit = in(from) != in(to)
			case Deaf:
				hit = in(to)
			case Mute:
				hit = in(from)
			case Slow, Throttle, Loss, Flip:
				hit = in(from) || in(to)
			case Cut:
				hit = in(from) && in(to)
			case OneWay:
				hit = from == f.Nodes[0] && to == f.Nodes[1]
			case Ripple:
				hit = true
			case Bridge:
				bridge := f.Nodes[len(f.Nodes)-1]
				hit = from != bridge && to != bridge && in(from) != in(to)
			case Kill, Restart, Move, Stop, Break, Rolling, Freeze, AllDown:
			}
			if hit && from != to {
				each(from, to)
			}
		}
	}
}
