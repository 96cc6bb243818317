package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// summaryText renders the health of the cluster, its configuration, and the agent's warnings.
func summaryText(c *status.Cluster) string {
	text := line("%s", c.Summary)
	if !c.Standalone {
		text += configurationText(&c.Membership)
	}
	return text + linesText(problem.Notices(c)) + "\n"
}

// configurationText renders the version of the configuration, its voters and the learners.
func configurationText(m *status.Membership) string {
	var text string
	switch voters := strings.Join(m.Voters, ", "); {
	case m.Fixed:
		text = line("Voters (a fixed list, without state directories): %s", voters)
	case m.Configuration == 0:
		text = "Voters: none are known yet\n"
	default:
		text = line("Voters (configuration %d): %s", m.Configuration, voters)
	}
	if len(m.Learners) > 0 {
		text += line("Learners: %s", strings.Join(m.Learners, ", "))
	}
	return text
}

func membersText(n *status.Node) string { return console.Table(memberRows(n)) }

func memberRows(n *status.Node) [][]string {
	hasCluster := n.Standalone || n.Membership.Fixed || n.Membership.Configuration > 0
	rows := [][]string{{
		"MEMBER", "STATE", "ADDRESS", "ROUND TRIP", "CLIENTS",
		"STARTED", "VERSION", "SECRETS", "CERT EXPIRES",
	}}
	for i := range n.Members {
		m := &n.Members[i]
		name := m.Name
		rtt := "-"
		if m.Self {
			name += " (this agent)"
		}
		if m.RTT > 0 {
			rtt = roundTripText(m.RTT)
		}
		rows = append(rows, []string{
			name, memberStateText(m, hasCluster), cell(m.Addr), rtt, clientsText(m),
			timeCell(m.Started, time.RFC3339), cell(m.Version), cell(strings.Join(m.Secrets, ",")),
			timeCell(m.CertificateExpiry, time.DateOnly),
		})
	}
	for _, title := range []string{"CLIENTS", "SECRETS", "CERT EXPIRES"} {
		column := slices.Index(rows[0], title)
		if !slices.ContainsFunc(rows[1:], func(row []string) bool { return row[column] != "-" }) {
			deleteColumns(rows, title)
		}
	}
	return rows
}

// clientsText shows how many clients a member has, and how many connections it has refused.
func clientsText(m *status.Member) string {
	if m.RefusedConnections == 0 {
		return cell(m.Clients)
	}
	return fmt.Sprintf("%d (%d refused)", m.Clients, m.RefusedConnections)
}

func roundTripText(d status.Duration) string {
	return fmt.Sprintf("%.1fms", time.Duration(d).Seconds()*1000)
}

// memberStateText describes the state of a member, including any problem with it. Without a
// cluster, the end of the startup wait does not make a member ready.
func memberStateText(m *status.Member, hasCluster bool) string {
	text := stateText(m.State)
	isWaiting := m.State == status.StateStarting || m.State == status.StateJoining
	switch {
	case !m.DownSince.IsZero() && m.State == status.StateDown:
		text += " since " + timeCell(m.DownSince, time.RFC3339)
	case m.StartupWait > 0 && isWaiting && hasCluster:
		text += ", ready in " + m.StartupWait.String()
	}
	if m.DiskError != "" {
		text += ", cannot write to its disk"
	}
	if m.NoAnswerAt != "" {
		text += ", cannot reach this agent at " + m.NoAnswerAt
	}
	return text
}

// stateText describes a state by a symbol and in words.
func stateText(state status.MemberState) string {
	switch state {
	case status.StateUp:
		return "[+] up"
	case status.StateStarting:
		return "[~] starting"
	case status.StateJoining:
		return "[~] joining"
	case status.StateLeft:
		return "[-] left"
	case status.StateUnreachable:
		return "[x] unreachable from here"
	case status.StateMismatch:
		return "[x] other settings"
	default:
		return "[x] " + string(cmp.Or(state, status.StateDown))
	}
}

// startsText describes whether each member's last start was a clean restart. Members with the same
// description share a line.
func startsText(members []status.Member) string {
	names := make(map[string][]string)
	for i := range members {
		if m := &members[i]; m.Start != "" {
			names[m.Start] = append(names[m.Start], m.Name)
		}
	}
	var lines []string
	for start, group := range names {
		how := "not a clean restart (" + start + ")"
		if start == status.CleanStart {
			how = "a clean restart"
		}
		lines = append(lines, line("last start of %s: %s", strings.Join(group, ", "), how))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}
