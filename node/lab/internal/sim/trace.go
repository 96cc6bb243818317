package sim

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// trace records a line if tracing is enabled. A text that begins with the name of a process is
// attributed to that process.
func (s *sim) trace(format string, args ...any) {
	if !s.tracing {
		return
	}
	text := fmt.Sprintf(format, args...)
	s.keepLine(text)
	m := Mark{Kind: MarkNote, Who: -1, Text: text}
	if name, rest, ok := strings.Cut(text, " "); ok && s.byName[name] != nil {
		m.Who = s.byName[name].index
		m.Text = rest
	}
	s.mark(m)
}

// traceCall records an action of a caller.
func (s *sim) traceCall(c *call, format string, args ...any) {
	if !s.tracing {
		return
	}
	text := fmt.Sprintf("call %d ", c.id) + fmt.Sprintf(format, args...)
	s.keepLine(c.who.name + " " + text)
	s.mark(Mark{Kind: MarkNote, Who: c.who.place, Lock: c.lock, Text: text})
}

func (s *sim) traceEvent(p *process, e *node.Event) {
	if !s.tracing {
		return
	}
	text := describeEvent(e, p.now())
	s.keepLine(p.name + " " + text)
	s.mark(Mark{
		Kind:  MarkEvent,
		Who:   p.place,
		Event: e.Type,
		Lock:  e.Lock,
		Text:  text,
		Minor: minor(e.Type),
	})
}

// minor reports whether events of this type are frequent and rarely interesting.
func minor(t node.EventType) bool {
	switch t {
	case node.EventWaiting, node.EventNewHolder, node.EventLeaseEnded, node.EventHolderUnreachable,
		node.EventHoldersOmitted,
		node.EventPeerUp, node.EventPeerDown, node.EventPeerStarting, node.EventPeers:
		return true
	default:
		return false
	}
}

// routine reports whether a message is a heartbeat, a Hello or a HelloReply.
func routine(m *node.Message) bool {
	if IsHeartbeat(m.Type) {
		return true
	}
	body := m.Membership
	if body == nil {
		return false
	}
	return body.Kind == membership.Hello || body.Kind == membership.HelloReply
}

// isMinor reports whether a drawing usually omits a message.
func (s *sim) isMinor(m *node.Message) bool {
	keepAlive := m.Type == node.MsgKeepAlive && m.From == s.spotlight
	reply := m.Type == node.MsgKeepAliveAck && m.To == s.spotlight
	return routine(m) && !keepAlive && !reply
}

func (s *sim) traceSent(from *process, m *node.Message) {
	if s.tracing && !IsHeartbeat(m.Type) {
		s.keepLine(fmt.Sprintf("%s -> %s %s", from.name, m.To, describe(m)))
	}
}

func (s *sim) traceTaken(p *process, m *node.Message, sent moment) {
	if !s.tracing {
		return
	}
	if !IsHeartbeat(m.Type) {
		s.keepLine(fmt.Sprintf("    %s <- %s %v", p.name, m.From, m.Type))
	}
	s.mark(Mark{
		Kind:    MarkTaken,
		Who:     p.place,
		From:    s.byName[m.From].index,
		Message: m,
		Lock:    m.Lock,
		Age:     s.now.sub(sent),
		Minor:   s.isMinor(m),
	})
}

// traceLost records that a message was lost, and where.
func (s *sim) traceLost(from, to *process, m *node.Message, where string) {
	if s.tracing {
		s.mark(Mark{
			Kind:    MarkLost,
			Who:     to.place,
			From:    from.place,
			Message: m,
			Lock:    m.Lock,
			Text:    where,
			Minor:   s.isMinor(m),
		})
	}
}

// keepLine adds a line to the trace, of which only the end is retained.
func (s *sim) keepLine(text string) {
	if s.keepLines == 0 {
		return
	}
	line := fmt.Sprintf("%12s %8.3fT  %s",
		seconds(node.Duration(s.now)), float64(s.now)/float64(s.opt.TTL), printable(text))
	if len(s.lines) >= 2*s.keepLines {
		s.lines = append(s.lines[:0], s.lines[len(s.lines)-s.keepLines:]...)
	}
	s.lines = append(s.lines, line)
}

// printable replaces the separator in internal names, which is a control character.
func printable(text string) string { return strings.ReplaceAll(text, "\x1f", "/") }

// describe formats a message with the times that determine its order.
func describe(m *node.Message) string {
	if m.Membership != nil {
		return m.String()
	}
	if m.Value != nil {
		return fmt.Sprintf("%v, version %d", m, m.Version)
	}
	if m.Type.FromMember() {
		return fmt.Sprintf("%v, version %d session %d echo %d vote %v", m, m.Version, m.Session, m.Echo, m.Vote)
	}
	return fmt.Sprintf("%v, time %d sent %d", m, m.RequestTime, m.Sent)
}

// describeConfiguration formats a configuration, which may be nil. It abbreviates the IDs.
func describeConfiguration(c *membership.Configuration) string {
	if c == nil {
		return "no configuration"
	}
	voters := make([]string, len(c.Voters))
	for i, v := range c.Voters {
		voters[i] = fmt.Sprintf("%s/%04x", v.Name, uint16(v.Directory))
	}
	return fmt.Sprintf("version %d of cluster %04x %v with mark %d", c.Version, uint16(c.Cluster), voters, c.HighWater)
}

// describeState formats the content of a state directory.
func describeState(s *node.PersistentState) string {
	m := &s.Membership
	text := fmt.Sprintf("directory %04x, %s, ceiling %d",
		uint16(m.Directory), describeConfiguration(m.Configuration), s.Ceiling)
	if m.Promised.Round > 0 {
		text += fmt.Sprintf(", promised round %d", m.Promised.Round)
	}
	if m.Value != nil {
		text += fmt.Sprintf(", accepted %v in round %d", m.Value.Names(), m.Accepted.Round)
	}
	return text
}

// describeEvent formats an event that was emitted at now.
func describeEvent(e *node.Event, now node.Instant) string {
	switch e.Type {
	case node.EventAcquired:
		return fmt.Sprintf("ACQUIRED call %d %s for %s", e.Call, e.Lock, seconds(e.Deadline.Sub(now)))
	case node.EventFailed:
		return fmt.Sprintf("FAILED call %d %s: %v", e.Call, e.Lock, e.Failure)
	case node.EventLost:
		return fmt.Sprintf("LOST call %d %s: %v", e.Call, e.Lock, e.Loss)
	case node.EventToken:
		return fmt.Sprintf("TOKEN call %d %s is %d", e.Call, e.Lock, e.Token)
	case node.EventValue:
		return describeResult(e)
	case node.EventLimitMismatch:
		return fmt.Sprintf("call %d %s waits behind %s with the limit %d", e.Call, e.Lock, e.Wait.Owner, e.Wait.Limit)
	case node.EventHolders:
		return fmt.Sprintf("SEES %s held by %s", e.Lock, cmp.Or(string(e.Failure), describeHolders(e.Holders)))
	case node.EventNewHolder:
		return fmt.Sprintf("logs that %s is held by %s", e.Lock, describeHolders(e.Holders))
	case node.EventLeaseEnded:
		return fmt.Sprintf("logs the end of %s at %s: %s", e.Lock, describeHolders(e.Holders), e.Outcome.Reason)
	case node.EventHoldersOmitted:
		return fmt.Sprintf("omits %d lines about holders", e.Omitted)
	case node.EventHolderUnreachable:
		return fmt.Sprintf("logs no contact with %s, the holder of %s", describeHolders(e.Holders), e.Lock)
	case node.EventWaiting:
		return fmt.Sprintf("call %d %s waits behind %d of %s", e.Call, e.Lock, e.Wait.Ahead, e.Wait.Owner)
	case node.EventQueuedBehind:
		return fmt.Sprintf("call %d %s is queued", e.Call, e.Lock)
	case node.EventStepDown:
		return fmt.Sprintf("call %d is asked to step down for %q", e.Call, e.Host)
	default:
		return describeNodeEvent(e)
	}
}

// describeNodeEvent formats an event that does not report the progress of a call or a lease.
func describeNodeEvent(e *node.Event) string {
	switch e.Type {
	case node.EventPeerMismatch:
		return "peer has other settings: " + e.Peer
	case node.EventPeers:
		return fmt.Sprint("uses the voters ", e.Voters)
	case node.EventPeerUp:
		return "peer up: " + e.Peer
	case node.EventPeerDown:
		return "peer down: " + e.Peer
	case node.EventPeerStarting:
		return "peer starting: " + e.Peer
	case node.EventReplaced:
		return "REPLACED"
	case node.EventDropped:
		return "dropped a message from " + e.Peer + ": " + e.Text
	case node.EventBusy:
		return e.Peer + " is busy"
	case node.EventEnded:
		return fmt.Sprintf("ends the grant of %s: %s", e.Peer, e.End)
	case node.EventInspection:
		return "inspection by " + e.Peer
	case node.EventActionReply:
		return fmt.Sprintf("action for %s: %v, says %s", e.Lock, e.Done, e.Peer)
	default: // The simulator does not call SetVerbose, because the trace shows the messages.
		return "unknown event"
	}
}

func describeKey(k value.Key) string {
	if k.Space == value.SpaceJob {
		return "the job " + k.Lock
	}
	return "the value of " + k.Lock
}

// describeValue formats a value. Its expiry is relative to the start of the run.
func describeValue(v value.Value) string {
	text := cmp.Or(strings.TrimSpace(v.Data), "none")
	if v.Expires != 0 {
		text += " until " + seconds(node.Duration(v.Expires-WallStart))
	}
	return text
}

// describeResult formats the result of a read, a write or a peek.
func describeResult(e *node.Event) string {
	switch r := e.Value; {
	case r.Failure != 0:
		return fmt.Sprintf("call %d round %d FAILS: %v at %v", e.Call, e.Round, r.Failure, r.Members)
	case e.Call == 0:
		return fmt.Sprintf("round %d finds %d values", e.Round, len(r.Records))
	default:
		return fmt.Sprintf("call %d has the RESULT %s", e.Call, describeValue(r.Value))
	}
}

// IsHeartbeat reports whether messages of a type are sent periodically, to keep grants alive or to
// test whether a member is reachable. They make up most of the traffic, so traces usually omit
// them.
func IsHeartbeat(t node.MessageType) bool {
	return t == node.MsgKeepAlive || t == node.MsgKeepAliveAck || t == node.MsgInspect || t == node.MsgInspection
}
