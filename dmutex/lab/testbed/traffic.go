package testbed

import (
	"github.com/treequorum/dmutex/node"
)

// Traffic counts the messages that a node has sent.
type Traffic struct {
	LockMessages uint64 // All messages except for keep-alives and those about values.
	KeepAlives   uint64 // Keep-alives and their replies.
}

// TrafficOf sums up the statistics of a core.
func TrafficOf(stats node.Stats) (c Traffic) {
	for i, count := range stats.Sent {
		switch node.MessageType(i) {
		case node.MsgKeepAlive, node.MsgKeepAliveAck:
			c.KeepAlives += count
		case node.MsgValue, node.MsgValueReply: // Idle members send these too.
		default:
			c.LockMessages += count
		}
	}
	return c
}
