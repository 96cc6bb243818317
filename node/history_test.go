package node

import (
	"fmt"
	"maps"
	"slices"
)

// history checks the conditions that relate one step of a node to the previous step. The zero value
// is ready for a new node.
type history struct {
	of      *Node
	highest map[string]int64 // The previous values of the quantities that never decrease.
}

// increasing returns the quantities that must never decrease, because other nodes rely on them.
func increasing(n *Node) map[string]int64 {
	return map[string]int64{
		"the end of the quarantine": int64(n.quarantine.at),
		"the end of the youth":      int64(n.youngUntil),
		"the end of the refusals":   int64(n.refusesUntil),
		"the time of the last vote": int64(n.votedAt),
		"the request counter":       int64(n.counter),
		"the grant number":          int64(n.grantNumber),
		"the session number":        int64(n.sessionNumber),
		"the highest token":         int64(n.highWater.highest),
		"the base mark":             int64(n.highWater.base),
	}
}

// check is called after each step, with the messages that the step has produced.
func (h *history) check(n *Node, sent []Message) error {
	if h.of != n {
		*h = history{of: n}
	}
	before, after := h.highest, increasing(n)
	h.highest = after
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if after[name] < before[name] {
			return fmt.Errorf("%s has decreased from %d to %d", name, before[name], after[name])
		}
	}
	for i := range sent {
		if problem := misreports(n, &sent[i], uint64(before["the highest token"])); problem != "" {
			return fmt.Errorf("%s %s", show(&sent[i]), problem)
		}
	}
	return nil
}

// misreports describes how a message misrepresents the state of its sender, or returns the empty
// string. The argument highest is the sender's highest token before the step.
func misreports(n *Node, m *Message, highest uint64) string {
	reportsTokens := m.Type == MsgHighWater || m.Type == MsgKeepAliveAck
	// These messages reach nodes with other settings, which learn the quarantine from them (R45).
	reportsQuarantine := m.Type == MsgKeepAlive || m.Type == MsgInspect && m.Round == 0 ||
		m.Type == MsgNotReady && m.Session == 0
	switch {
	case reportsTokens && m.HighWater < highest:
		return fmt.Sprintf("reports %d as the highest token, want at least %d", m.HighWater, highest)
	case reportsTokens && m.HighWaterKnown && !n.highWater.known:
		return "reports that the member has recovered its marks, but it has not"
	case reportsQuarantine && m.Quarantine != n.timing.quarantine:
		return fmt.Sprintf("reports a quarantine of %d ns, want %d", m.Quarantine, n.timing.quarantine)
	}
	return ""
}
