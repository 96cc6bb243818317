package inspect

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/wallclock"
	"github.com/treequorum/dmutex/node"
)

// WhyNotStop explains why locks and values might not stay available if the inspecting node stops.
// It returns an empty string if they stay available at every other voter that is in contact, and if
// the clients keep the locks that they hold.
//
// The inspecting node's own view is not enough, because it may be the only link between the others.
// Each of the other voters must therefore report that it can use a majority of healthy voters.
func (all *Reports) WhyNotStop(clocks wallclock.Members) string {
	s := &all.Status
	switch {
	case s.Membership.Version == 0:
		return "it has not joined a cluster yet"
	case slices.Equal(s.Membership.Voters, []string{all.Self}):
		return "it is the only member"
	case len(s.Duplicates) > 0:
		return s.Duplicates[0] + " runs twice"
	}
	if change := all.change(); change != "" {
		return "a change of the members is in progress: " + change
	}
	healthy, problems := all.healthyOthers(clocks)
	switch {
	case len(healthy) < s.Majority:
		return fmt.Sprintf("%d of %d voters would remain, and %d are needed: %s",
			len(healthy), len(all.Members), s.Majority, summarize(problems))
	case all.clockSpread(healthy) > clocks.Tolerance():
		return "the clocks of the members disagree"
	}
	for i := range s.Peers {
		if why := all.whyNeeds(&s.Peers[i], healthy); why != "" {
			return why
		}
	}
	return all.whyClientNeeds(healthy)
}

// clockSpread returns the largest difference between the wall clocks of one or more voters.
func (all *Reports) clockSpread(voters []string) time.Duration {
	var walls []int64
	for i := range all.Status.Peers {
		if p := &all.Status.Peers[i]; slices.Contains(voters, p.Name) {
			walls = append(walls, p.Wall)
		}
	}
	return time.Duration(slices.Max(walls) - slices.Min(walls))
}

// summarize joins the first problems of the other voters. Without a problem, the cluster is too
// small to lose a member.
func summarize(problems []string) string {
	const shown = 4
	switch more := len(problems) - shown; {
	case len(problems) == 0:
		return "add a third member"
	case more > 0:
		return fmt.Sprintf("%s; and %d more", strings.Join(problems[:shown], "; "), more)
	}
	return strings.Join(problems, "; ")
}

// change describes a sign that the voters are changing or may change soon, or returns an empty
// string. Without such a sign, all reports number the members in the same way.
func (all *Reports) change() string {
	m := &all.Status.Membership
	if len(m.Replaced) > 0 {
		return m.Replaced[0] + " has a new state directory"
	}
	for _, name := range append([]string{all.Self}, all.Members...) {
		switch r := all.Of(name); {
		case !all.Answered(name):
		case r.Configuration != m.Version:
			return fmt.Sprintf("%s has configuration %d instead of %d", name, r.Configuration, m.Version)
		case r.Changing:
			return fmt.Sprintf("leases may still rely on the voters from before configuration %d", m.Version)
		case r.WantsChange:
			return "the peers of " + name + " differ from the voters"
		}
	}
	return ""
}

// healthyOthers returns the other voters that can serve locks and values, and one phrase for each
// of the rest.
func (all *Reports) healthyOthers(clocks wallclock.Members) (healthy, problems []string) {
	for i := range all.Status.Peers {
		p := &all.Status.Peers[i]
		switch problem := all.problemOf(p, clocks); {
		case p.Name == all.Self:
		case problem == "":
			healthy = append(healthy, p.Name)
		default:
			problems = append(problems, p.Name+" "+problem)
		}
	}
	return healthy, problems
}

// problemOf returns why a voter might not serve locks or values, or an empty string.
func (all *Reports) problemOf(p *node.PeerStatus, clocks wallclock.Members) string {
	r := all.Of(p.Name)
	switch {
	case p.Mismatch:
		return "has other settings"
	case !all.Answered(p.Name):
		return "does not answer"
	case p.Condition.DiskError != "":
		return "cannot write to its disk"
	case r.Stopping:
		return "is stopping"
	case r.Starting:
		return "is in its startup wait"
	case p.Failing:
		return "cannot grant locks"
	case p.Condition.ValuesFull:
		return "has no room for further values"
	case !slices.Contains(all.membersIn(r.Usable), p.Name):
		return "has not caught up yet"
	case p.Wall == 0:
		return "has not reported its clock"
	case clocks.Offset(time.Unix(0, p.Wall)).Abs() > clocks.Tolerance():
		return "has a wrong clock"
	}
	return ""
}

// whyNeeds explains why a voter may need the inspecting node for its quorum, or returns an empty
// string.
func (all *Reports) whyNeeds(p *node.PeerStatus, healthy []string) string {
	switch {
	case p.Name == all.Self:
		return ""
	case !all.Answered(p.Name) && p.Requesting:
		return p.Name + " has recently requested locks from it, and does not answer"
	case !all.Answered(p.Name):
		return ""
	}
	usable := all.membersIn(all.Of(p.Name).Usable)
	unusable := slices.DeleteFunc(slices.Clone(healthy), func(name string) bool {
		return slices.Contains(usable, name)
	})
	if len(healthy)-len(unusable) < all.Status.Majority {
		return fmt.Sprintf("%s would have no quorum, because it does not reach %s",
			p.Name, strings.Join(unusable, ", "))
	}
	return ""
}

// whyClientNeeds explains why a client may need the inspecting node to keep a lock, or returns an
// empty string. Clients answer no inspection of all locks. But a holder soon sends its request to
// every member that it reaches (R24), so the members' reports show which ones it does not reach.
func (all *Reports) whyClientNeeds(healthy []string) string {
	if all.Prefix != "" {
		return "clients may hold locks that lack the prefix; ask again without one"
	}
	soon := min(all.Status.LeaseTTL, node.MaxPace)
	for _, l := range all.Of(all.Self).List {
		for _, g := range l.Grants {
			if g.Since < soon || slices.Contains(all.Members, g.Node) {
				continue
			}
			unreached := slices.DeleteFunc(slices.Clone(healthy), func(member string) bool {
				return all.mayHaveRequest(member, l.Name, g.Node)
			})
			if len(healthy)-len(unreached) < all.Status.Majority && all.isGrantedElsewhere(l.Name, g.Node) {
				return fmt.Sprintf("%s would lose the lock %s, because it does not reach %s",
					g.Node, userName(l.Name), strings.Join(unreached, ", "))
			}
		}
	}
	return ""
}

// mayHaveRequest reports whether a member lists a request of the client for the lock, or may have
// left one out of its report.
func (all *Reports) mayHaveRequest(member, lock, client string) bool {
	if r := all.Of(member); r.More && lock > r.Last() {
		return true
	}
	l := all.lockReport(member, lock)
	queued := slices.ContainsFunc(l.Queue, func(w node.WaitReport) bool { return w.Node == client })
	return queued || isGrantedTo(l.Grants, client) || int(l.Granted) > len(l.Grants)
}

// isGrantedElsewhere reports whether another member has granted the lock to the client too.
// Otherwise the client only waits, or has released the lock during the inspection.
func (all *Reports) isGrantedElsewhere(lock, client string) bool {
	return slices.ContainsFunc(all.Members, func(member string) bool {
		return member != all.Self && isGrantedTo(all.lockReport(member, lock).Grants, client)
	})
}

func isGrantedTo(grants []node.GrantReport, client string) bool {
	return slices.ContainsFunc(grants, func(g node.GrantReport) bool { return g.Node == client })
}
