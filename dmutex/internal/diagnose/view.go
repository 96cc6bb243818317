package diagnose

import (
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/dmutex/x/wallclock"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// View is the state of a node at one instant. It stays valid after the step that has created it,
// and does not change.
type View struct {
	// Core is the status of the core.
	Core node.Status
	// InitAdvice is set if the node finds no cluster and is not founding one.
	InitAdvice string
	// Congested is set if load, and not a failure, explains late replies of the members.
	Congested bool
	// IsDrained is set while the node starts no job.
	IsDrained bool
	// Outage is how long ago a view has last shown a quorum, or the first view was taken.
	Outage time.Duration

	// joining is true until a new voter has the values and has settled. Other nodes may need all
	// voters of the previous configuration until then, so the next one must not be replaced.
	joining bool

	monitor         *Monitor
	closing         bool
	wall            time.Time
	clocks          wallclock.Members
	clockFailure    value.Failure
	unreachableFrom []string // the members that answer this node, but cannot reach it
	unreachableAt   string   // the addresses that those members dial
}

// View reads the core. Only the loop may call it.
func (m *Monitor) View(core *node.Core, now node.Instant, closing, founding bool) *View {
	v := &View{Core: core.Status(now), monitor: m, closing: closing, wall: m.subject.Wall()}
	v.clocks, v.clockFailure = wallclock.Read(core, now)
	v.unreachableFrom, v.unreachableAt = core.UnreachableFrom(now)
	if v.Core.HasQuorum || m.quorumAt == 0 {
		m.quorumAt = now
	}
	v.Outage = time.Duration(now.Sub(m.quorumAt))
	settles := m.joining && !v.Core.Settled
	m.joining = !v.Core.Voter || v.Core.LacksValues || settles
	v.joining = v.Core.Voter && m.joining
	ms := &v.Core.Membership
	for _, name := range ms.Unanswered {
		ms.Pending = append(ms.Pending, v.unansweredStep(name))
	}
	if ms.Version == 0 && len(ms.Conflicts) == 0 && !founding {
		v.InitAdvice = v.initAdvice()
	}
	if v.InitAdvice != "" {
		ms.Pending = []string{v.InitAdvice}
	}
	return v
}

// names returns the names of the members that satisfy a condition.
func (v *View) names(matches func(*node.PeerStatus) bool) (names []string) {
	for i := range v.Core.Peers {
		if p := &v.Core.Peers[i]; matches(p) {
			names = append(names, p.Name)
		}
	}
	return names
}

// Silent returns the other members that do not answer.
func (v *View) Silent() []string { return v.names(isSilent) }

func isSilent(p *node.PeerStatus) bool {
	return !p.Up && !p.Starting && !p.Self && !p.Client && !p.Mismatch && !p.Failing
}

func isBusy(p *node.PeerStatus) bool { return p.Busy }

// unansweredStep describes a step of the membership that waits for a node that the core has not
// heard. Only the network knows why.
func (v *View) unansweredStep(name string) string {
	state := "does not answer" + v.monitor.onPort(name)
	if v.monitor.isRefused(name) {
		state = "has no connection with this node"
	} else if slices.Contains(v.names(func(p *node.PeerStatus) bool { return p.Up || p.Dialing }), name) {
		state = "is being contacted"
	}
	if v.Core.Membership.Version == 0 {
		return "the first start waits for " + name + ", which " + state
	}
	return name + " is to be added, but " + state
}

// initAdvice returns the advice for a node that knows no cluster. It asks for Init only if all
// members answer without a cluster, because a silent member may know the cluster.
func (v *View) initAdvice() string {
	// A member without a cluster answers that it is starting.
	silent := v.names(func(p *node.PeerStatus) bool { return !p.Self && !p.Starting })
	heardByClient := v.monitor.subject.Client && len(silent) < len(v.Core.Peers)
	switch {
	case v.names(func(p *node.PeerStatus) bool { return p.Mismatch || v.monitor.isRefused(p.Name) }) != nil:
		return "" // Such a member may well belong to a cluster.
	case len(silent) == 0:
		return `the cluster waits for "dmutex init" (Node.Init in Go): ` +
			`run it on one member if this is the first start; ` +
			`if the cluster has existed before, restore a backup or use "dmutex recover" instead`
	case v.Core.Membership.NeedsFounding || heardByClient:
		return "this node needs " + commas(silent) + " to find its cluster, " +
			"but gets no answer" + v.monitor.onPort(silent...) + "; " +
			`only if the cluster is new, it waits for "dmutex init" (Node.Init in Go) once all members run`
	}
	return ""
}

// MemberState returns the state of a member, without what gossip knows about it.
func (v *View) MemberState(p *node.PeerStatus) status.MemberState {
	switch {
	case p.Failing:
		return status.StateFailing
	case p.Client:
		return status.StateLeft
	case p.Mismatch:
		return status.StateMismatch
	case p.Starting && v.Core.Membership.Version == 0:
		return status.StateJoining
	case p.Starting:
		return status.StateStarting
	case p.Up:
		return status.StateUp
	case slices.Contains(v.Core.Membership.Replaced, p.Name):
		return status.StateJoining
	case p.Heard && v.isReplacement(): // The member grants nothing to this node until it is a voter.
		return status.StateUp
	case v.monitor.isRefused(p.Name):
		return status.StateRefused
	}
	return status.StateDown
}

// inState returns the names of the members that are in a state.
func (v *View) inState(state status.MemberState) []string {
	return v.names(func(p *node.PeerStatus) bool { return v.MemberState(p) == state })
}

// isReplacement reports whether this node waits to replace a voter that had the same name.
func (v *View) isReplacement() bool {
	return v.Core.Membership.Role == status.RoleLearner && slices.Contains(v.Core.Membership.Replaced, v.Core.Name)
}

// isStuck reports whether this node lacks a quorum because members have moved on to a configuration
// that it has not written.
func (v *View) isStuck() bool {
	return !v.Core.HasQuorum && len(v.Core.Ahead) > 0 && v.Core.Membership.Version > 0
}

// lostMajority reports whether too few voters still have their state directories. Silence may be a
// partition, during which a recovery is unsafe, so only a new directory counts as evidence.
func (v *View) lostMajority() (problem.Finding, bool) {
	lost := v.Core.Membership.Replaced
	remaining := len(v.Core.Membership.Voters) - len(lost)
	return problem.New(problem.MajorityLost, "", lost...), len(lost) > 0 && remaining < v.Core.Majority
}

// RecoveryAdvice explains that a majority has lost its state directories. It is empty otherwise.
func (v *View) RecoveryAdvice() string {
	if lost, isLost := v.lostMajority(); isLost {
		return lost.String()
	}
	return ""
}

func commas(names []string) string { return strings.Join(names, ", ") }
