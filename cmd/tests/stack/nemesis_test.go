//go:build linux

package stack

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// fault is one kind of fault.
type fault struct {
	name string
	// inject starts the fault. It returns the function that ends the fault, or nil if the fault is
	// not possible now. Both functions may block.
	inject func(in *incident) (undo func())
	// longest is the longest time for which the fault lasts, unless it is frozen.
	longest time.Duration
	// flaky faults have no stable state, so they are never frozen.
	flaky bool
	// single faults never have two incidents at the same time.
	single bool
}

// incident is one occurrence of a fault. The fault chooses which of the victims it affects.
type incident struct {
	*simulation
	random

	kind         string
	agent, other *agent // Two different agents.
	caller       *caller
	lasts        time.Duration // It is virtualTimeLimit if the fault will be frozen.
}

// nemesis is the state of the faults.
type nemesis struct {
	active sync.WaitGroup // The incidents that have not been undone.
	healed chan struct{}
	single sync.Map // The names of the single faults that have an incident now.

	mu      sync.Mutex
	cuts    map[[2]string]int // The number of incidents that cut each direction.
	disks   map[*agent]bool   // The disks that have a fault now.
	hazards []*hazard
	changed bool // A member has lost its disk, or has been removed.
}

// injectFaults starts incidents until the end. It returns when the remaining ones are frozen.
func (sim *simulation) injectFaults(end time.Time) {
	enabled := slices.DeleteFunc(faults(), func(f fault) bool { return !sim.enables(f.name) })
	d := sim.random("faults")
	pace := d.between(time.Second, 8*time.Second)
	var changing sync.WaitGroup
	for time.Now().Before(end) && len(enabled) > 0 {
		f := pick(d, enabled...)
		in := sim.newIncident(d.fork(), f, end)
		changing.Add(1)
		sim.nemesis.active.Go(func() { in.run(f, sync.OnceFunc(changing.Done)) })
		time.Sleep(min(d.between(pace/20, pace), time.Until(end)))
	}
	changing.Wait()
}

func (sim *simulation) newIncident(d random, f fault, end time.Time) *incident {
	order := d.Perm(len(sim.agents))
	in := &incident{
		simulation: sim, random: d, kind: f.name, agent: sim.agents[order[0]], other: sim.agents[order[1]],
		caller: pick(d, sim.callers...), lasts: d.between(50*time.Millisecond, f.longest),
	}
	isLate := time.Until(end) < max(in.lasts, workTime/4)
	if isLate && !f.flaky {
		in.lasts = virtualTimeLimit
	}
	return in
}

// run injects and undoes the fault. It calls stable when the fault has ended or is frozen.
func (in *incident) run(f fault, stable func()) {
	defer stable()
	if f.single {
		if _, running := in.nemesis.single.LoadOrStore(f.name, true); running {
			return
		}
		defer in.nemesis.single.Delete(f.name)
	}
	undo := f.inject(in)
	if undo == nil {
		return
	}
	if in.lasts == virtualTimeLimit {
		stable()
		<-in.nemesis.healed
	} else {
		time.Sleep(in.lasts)
	}
	in.notef("END %s", in.kind)
	undo()
}

func (sim *simulation) heal() {
	close(sim.nemesis.healed)
	sim.nemesis.active.Wait()
}

// announce notes the start of the incident.
func (in *incident) announce(victims ...any) {
	in.notef("FAULT %s %v for %v", in.kind, victims, in.lasts)
}

// cut partitions a machine from others, in one direction or in both.
func (in *incident) cut(machine string, others []string) (undo func()) {
	var directions [][2]string
	mode := pick(in.random, "to", "from", "both", "both")
	for _, other := range others {
		if mode != "from" {
			directions = append(directions, [2]string{machine, other})
		}
		if mode != "to" {
			directions = append(directions, [2]string{other, machine})
		}
	}
	in.announce(machine, mode, others)
	count := func(delta int) {
		for _, ends := range directions {
			in.changeLink(ends[0], ends[1], func(l *lab.Link) {
				in.nemesis.cuts[ends] += delta
				l.Cut = in.nemesis.cuts[ends] > 0
			})
		}
	}
	count(1)
	return func() { count(-1) }
}

// changeLink calls change with the mutex of the nemesis held.
func (sim *simulation) changeLink(from, to string, change func(*lab.Link)) {
	sim.nemesis.mu.Lock()
	defer sim.nemesis.mu.Unlock()
	link := sim.Net.Link(from, to)
	change(&link)
	sim.Net.Set(from, to, link)
}

// breakDisk gives the agent's disk a fault, unless it has one.
func (in *incident) breakDisk(d lab.Disk) (undo func()) {
	n := &in.nemesis
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.disks[in.agent] {
		return nil
	}
	in.announce(in.agent.name)
	n.disks[in.agent] = true
	in.agent.setDisk(d)
	return func() {
		in.agent.setDisk(lab.Disk{})
		time.Sleep(ttl / 4) // An operation that the fault has affected may still be in progress.
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.disks, in.agent)
	}
}

func (n *nemesis) hasBrokenDisk(a *agent) bool { return slices.Contains(n.brokenDisks(), a) }

func (n *nemesis) brokenDisks() []*agent {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.disks))
}

// takeControl reserves the agent's process for this incident, unless another one has done so.
func (in *incident) takeControl() (release func()) {
	select {
	case in.agent.control <- struct{}{}:
		return func() { <-in.agent.control }
	default:
		return nil
	}
}

// mayLoseMember reports whether a majority remains if a member is wiped or removed. That happens
// once in a run.
func (in *incident) mayLoseMember() bool {
	in.nemesis.mu.Lock()
	defer in.nemesis.mu.Unlock()
	if in.nemesis.changed || in.agent.isClient() {
		return false
	}
	in.nemesis.changed = true
	return true
}

// hazard is a period in which a fault may cost leases. A holder survives one mild hazard.
type hazard struct {
	machine   string // The machine whose leases are at risk, or empty for all machines.
	mild      bool
	prolonged bool      // The backoff of TCP can prolong the outage to 1.4 s.
	oneMember string    // The only member that the fault affects. Short leases of other nodes survive that.
	absent    *agent    // A member that must become a voter again before the period ends, or nil.
	end       time.Time // It is zero while the period lasts.

	unauthorized bool // The agents do not list the API token of the caller on the machine.
}

const (
	// shortOutage is the longest outage that is mild. A holder survives 1.5 s, including the
	// backoff of TCP.
	shortOutage = 1300 * time.Millisecond
	// briefOutage replaces shortOutage for a caller whose round trips through the proxy exceed
	// farRoundTrip. They use up the margin between the backoff of TCP and the caller's deadline.
	briefOutage  = 500 * time.Millisecond
	farRoundTrip = 100 * time.Millisecond
	// aftermath is how long after a hazard a lease can still be lost through it.
	aftermath = 2 * ttl
)

// endanger starts a hazard, and returns a function that calls undo and then ends the hazard.
func (in *incident) endanger(h hazard, undo func()) func() {
	n := &in.nemesis
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hazards = append(n.hazards, &h)
	return func() {
		undo()
		n.mu.Lock()
		defer n.mu.Unlock()
		h.end = time.Now()
	}
}

// noteVoter records that an agent has adopted a configuration in which it is a voter.
func (n *nemesis) noteVoter(a *agent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hazards {
		if h.absent == a {
			h.absent = nil
			if !h.end.IsZero() { // The change of the members has lasted until now.
				h.end = time.Now()
			}
		}
	}
}

// outage starts the hazard of an interruption that lasts as long as the incident.
func (in *incident) outage(machine string, undo func()) func() {
	return in.endanger(hazard{machine: machine, mild: in.lasts < shortOutage, prolonged: in.lasts >= briefOutage}, undo)
}

// memberOutage is like outage, for an agent that the other nodes cannot use. That is a mild hazard
// for them, however long it lasts.
func (in *incident) memberOutage(undo func()) func() {
	if in.lasts >= shortOutage {
		undo = in.endanger(hazard{machine: in.agent.name}, undo)
	}
	return in.endanger(hazard{mild: true, oneMember: in.agent.name}, undo)
}

// danger rates the recent hazards for the given machines: 0 for none, 1 for a mild one, and more if
// the documentation admits a loss.
func (n *nemesis) danger(machines ...string) int { return n.dangerSince(time.Now(), machines...) }

// dangerSince is like danger, for the whole time since an earlier instant.
func (n *nemesis) dangerSince(since time.Time, machines ...string) int {
	return n.dangerFor(false, since, machines)
}

// wasProlonged reports whether one of the machines has recently had an outage that was not brief.
func (n *nemesis) wasProlonged(machines []string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.hazards, func(h *hazard) bool {
		recent := h.end.IsZero() || time.Since(h.end) < aftermath
		return recent && h.prolonged && slices.Contains(machines, h.machine)
	})
}

// dangerFor is like dangerSince. short is true for a lease with a shorter TTL than the members'.
func (n *nemesis) dangerFor(short bool, since time.Time, machines []string) (level int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hazards {
		recent := h.end.IsZero() || since.Sub(h.end) < aftermath || h.absent != nil
		switch {
		case !recent || h.machine != "" && !slices.Contains(machines, h.machine):
		case h.mild && !short, h.oneMember != "" && !slices.Contains(machines, h.oneMember):
			level++
		default:
			level += 2
		}
	}
	return level
}
