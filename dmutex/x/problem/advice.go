package problem

import (
	"cmp"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// SourceURL turns the path of a guide into its address. No package installs the guides.
const SourceURL = "https://github.com/treequorum/dmutex/blob/main/"

// Notices returns one line for each warning, and then one for each pending step of a change.
func Notices(c *status.Cluster) (lines []string) {
	for _, warning := range Select(c.Warnings, Warning) {
		lines = append(lines, "Warning: "+warning.String())
	}
	for _, step := range c.Membership.Pending {
		lines = append(lines, "Pending: "+step)
	}
	return lines
}

// actions says why the node is not ready, and what to do about the voters that it cannot use. The
// node's own warnings cover the voters that answer it.
func actions(c *status.Cluster) (lines []string) {
	if len(Select(c.Warnings, Refusal)) > 0 {
		// The summary has the reason, and the members are not the cause.
		return nil
	}
	for _, cause := range Select(c.Warnings, Cause) {
		lines = append(lines, "To do: "+cause.Advice)
	}
	add := func(state status.MemberState, code, fact string) {
		if names := neededVoters(c, state); names != nil {
			lines = append(lines, "To do: "+New(code, fact, names...).Describe("").Advice)
		}
	}
	hasJoined := c.Membership.Role != status.RoleLearner || c.Membership.Configuration > 0
	down := neededVoters(c, status.StateDown)
	isDown := hasJoined && down != nil
	answers := func(m status.Member) bool { return !m.Self && m.State != status.StateDown }
	if isDown && !slices.ContainsFunc(c.Members, answers) {
		lines = append(lines, "To do: check the network of this host, because no other member answers")
	}
	add(status.StateDown, MemberDown, FirewallAdvice(addressesOf(c, down)))
	if isDown {
		lines = append(lines, "If a host is lost, see "+SourceURL+"docs/operating/MEMBERS.md")
	}
	if names := neededVoters(c, status.StateUnreachable); names != nil {
		lines = append(lines, "To do: repair the network between this agent and "+strings.Join(names, ", "))
	}
	add(status.StateMismatch, ConfigMismatch, "")
	if c.Reason != nil && !isShown(c, c.Reason.Problem) {
		lines = append(lines, "Not ready: "+c.Reason.Message)
	}
	return lines
}

// FirewallAdvice continues the advice of [MemberDown] with the addresses of the silent members.
func FirewallAdvice(addresses string) string {
	return ", and check that firewalls let TCP reach " + cmp.Or(addresses, "its address")
}

// addressesOf lists the addresses that the node has for some members.
func addressesOf(c *status.Cluster, names []string) string {
	var addresses []string
	for _, name := range names {
		if address := c.Peers[name]; address != "" {
			addresses = append(addresses, address)
		}
	}
	return strings.Join(addresses, ", ")
}

// isShown reports whether the status has other lines about the problem with a code.
func isShown(c *status.Cluster, code string) bool {
	if code == Learner || code == NoCluster {
		return len(c.Membership.Pending) > 0
	}
	shown := Select(c.Warnings, Cause, Warning)
	return slices.ContainsFunc(shown, func(p status.Problem) bool { return p.Code == code && p.Node == "" })
}

// neededVoters returns the voters that are in a state. It omits those that the operator has deleted
// from the agent's peers, unless locks are unavailable. The peers of a client may be out of date.
func neededVoters(c *status.Cluster, state status.MemberState) []string {
	var names []string
	for i := range c.Members {
		m := &c.Members[i]
		_, isPeer := c.Peers[m.Name]
		isLeaving := !isPeer && c.Available && c.Membership.Role == status.RoleVoter
		isRemoved := len(c.Membership.Voters) > 0 && !slices.Contains(c.Membership.Voters, m.Name)
		if m.State == state && !isLeaving && !isRemoved {
			names = append(names, m.Name)
		}
	}
	return names
}
