package dmutex

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/internal/logging"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/logfield"
	"github.com/treequorum/dmutex/dmutex/x/proxy"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// callbackTimeout bounds how long a node that stops waits for callbacks that block.
const callbackTimeout = time.Second

// EventKind is the kind of an [Event]. Later versions may add kinds. The requests and grants of the
// protocol are not events, but the log has them at the level Debug.
type EventKind string

// Events about the Lock calls and leases of this node. They all set Lock and Host. The events of a
// reader set Shared, and the events about the lease of a semaphore set Slot.
const (
	// EventAcquired reports a new lease. It sets RequestID, LeaseID, Label and Waited.
	EventAcquired EventKind = "acquired"
	// EventFailed reports a call that ended without the lock. It sets RequestID, Waited, Missing
	// and Reason, which is "busy", "no_quorum", "config_mismatch", "overloaded", "closed" or
	// "canceled". Node, OtherHost and Label describe the caller that was first in line, if known.
	EventFailed EventKind = "failed"
	// EventReleased reports that a lease was unlocked. It sets RequestID, LeaseID, Held, Detail and
	// Job. Reason is "released", or "expired" if an agent has unlocked it for a caller that is gone.
	EventReleased EventKind = "released"
	// EventLosing warns that a lease has not been renewed for 3.75 seconds with the default TTL, or is
	// otherwise close to its deadline. It sets RequestID, LeaseID, Unrenewed, Remaining and Missing. A
	// lease can be lost without this warning, for example while the process is paused. On a node with
	// more than 256 leases, the warning can be 750 ms late by default.
	EventLosing EventKind = "losing"
	// EventRenewed reports that a lease was renewed after EventLosing. It sets RequestID, LeaseID
	// and Remaining.
	EventRenewed EventKind = "renewed"
	// EventLost reports that a lease ended before it was unlocked. It sets RequestID, LeaseID and
	// Held. Reason, Unrenewed, Missing and By are those of the [LostError]. After [LossGivenUp],
	// Detail is the holder's explanation.
	EventLost EventKind = "lost"
	// EventForced reports the result of a [Mutex.ForceUnlock] on this node. It sets RequestID,
	// LeaseID, Node and By. If the lease has ended, Err is nil and Host is that of the holder.
	EventForced EventKind = "forced"
	// EventStepDown reports that an operator has asked the holder of a lease to step down. It sets
	// RequestID, LeaseID and By. OtherHost is the chosen successor, if there is one.
	EventStepDown EventKind = "step_down"
)

// Events about the leases of all nodes that last for at least 2 seconds. Every voter emits them,
// and logs them at the level Info. They all set Lock, Node, Host, Label, RequestID and Held. They
// set Token, Shared and Slot if the lease has them.
//
// A voter omits a lease that ends before its holder has reached the voter, for example during a
// partition. It emits about 10 of these events per second at most, and counts the others in an
// [EventWarning].
const (
	// EventNewHolder reports a lease. It is repeated if the holder returns after
	// EventHolderUnreachable.
	EventNewHolder EventKind = "new_holder"
	// EventLeaseEnded reports the end of a lease. Reason is "released", a [LossReason], or "unknown"
	// if this voter has missed the holder's last message. It sets Detail and Job, or By after
	// [LossForced].
	EventLeaseEnded EventKind = "lease_ended"
	// EventHolderUnreachable reports that this voter has lost contact with a holder, and does not
	// know whether the lease has ended. Other voters may still renew it.
	EventHolderUnreachable EventKind = "holder_unreachable"
)

// Events about the members, as this node sees them. They all set Node.
const (
	// EventMemberUp reports that a member answers and can grant locks.
	EventMemberUp EventKind = "member_up"
	// EventMemberStarting reports that a member is in its startup wait.
	EventMemberStarting EventKind = "member_starting"
	// EventMemberDown reports that a member does not answer in time, or has left the cluster.
	EventMemberDown EventKind = "member_down"
)

// Events for operators. Their Message is the main content, and other fields are set as far as they
// apply.
const (
	// EventNotice reports a normal but noteworthy change, such as a clean restart.
	EventNotice EventKind = "notice"
	// EventWarning reports a problem, and says what to do about it. A lasting problem is reported
	// once.
	EventWarning EventKind = "warning"
	// EventResolved reports that a lasting problem has been absent for at least 20 seconds.
	EventResolved EventKind = "resolved"
)

// Event describes something that happened at one node. Each [EventKind] documents the fields that
// it sets in addition to Time, Kind and Message. The receiver owns the event and its slices.
type Event struct {
	// Time is when the event happened, by this node's wall clock.
	Time time.Time
	// Kind is the kind of the event.
	Kind EventKind
	// Message describes the event to a person. It is also the text of the event's log line.
	Message string

	// Lock is the name of the lock.
	Lock string
	// RequestID identifies a node's request to the members, as the debug log names it.
	RequestID string
	// LeaseID identifies a lease. See [Lease.ID].
	LeaseID string
	// Host is the host of the caller that the event concerns. For a caller in this process, it is
	// the name of this node.
	Host string
	// OtherHost is the host of the caller that was ahead of that caller, or is to succeed it.
	OtherHost string
	// Label is the label of a caller. See [WithLabel].
	Label string
	// Shared reports whether the call or the lease is that of a reader. See [WithShared].
	Shared bool
	// Slot is the slot of a semaphore that the lease holds, or zero. See [Lease.Slot].
	Slot int
	// Token is a fencing token.
	Token uint64

	// Node is the other node that the event concerns. A warning may name several, separated by
	// commas.
	Node string
	// Addr is the network address that a warning concerns. It may also be a comma-separated list.
	Addr string
	// Missing lists the members that do not answer, sorted by name.
	Missing []string
	// Diagnosis explains to a person why the members in Missing do not answer, for example because
	// of an expired certificate. It is empty if nothing but their silence is known.
	Diagnosis string

	// Waited is the time since the call of Lock or TryLock.
	Waited time.Duration
	// Held is the time since the lease was acquired.
	Held time.Duration
	// Unrenewed is the time since the lease was last renewed.
	Unrenewed time.Duration
	// Remaining is the time until the lease expires unless it is renewed.
	Remaining time.Duration

	// Reason is the cause of the event, as a word that programs can compare.
	Reason string
	// Detail explains the end of a lease to a person, for example with the result of its job.
	Detail string
	// Job is [status.JobSucceeded] or [status.JobFailed] if a job has run under a released lease and
	// has reported its result. Otherwise it is empty.
	Job status.JobState
	// By identifies the operator who forced an unlock or requested a step-down, in the operator's own
	// words.
	By string
	// Err is the error that caused the event.
	Err error
}

// isAboutHolder reports whether the kind belongs to a voter's log of holders.
func (k EventKind) isAboutHolder() bool {
	return k == EventNewHolder || k == EventLeaseEnded || k == EventHolderUnreachable
}

// isForOperators reports whether the message is the main content of the kind's events.
func (k EventKind) isForOperators() bool {
	return k == EventNotice || k == EventWarning || k == EventResolved
}

// level returns the level of the kind's log lines. Routine events are only logged for debugging.
func (k EventKind) level() logrus.Level {
	switch k {
	case EventWarning, EventLost:
		return logrus.WarnLevel
	case EventNotice, EventResolved, EventStepDown, EventNewHolder, EventLeaseEnded, EventHolderUnreachable:
		return logrus.InfoLevel
	default:
		return logrus.DebugLevel
	}
}

// fields returns the fields of the event's log line.
func (e *Event) fields() logrus.Fields {
	fields := logrus.Fields{
		logfield.Lock:      e.Lock,
		logfield.RequestID: e.RequestID,
		logfield.LeaseID:   e.LeaseID,
		logfield.Label:     e.Label,
		logfield.Host:      e.Host,
		logfield.OtherHost: e.OtherHost,
		logfield.Peer:      e.Node,
		logfield.Addr:      e.Addr,
		logfield.Reason:    e.Reason,
		logfield.Who:       e.By,
		logfield.Detail:    e.Detail,
		logfield.Diagnosis: e.Diagnosis,
		logfield.Waited:    durationText(e.Waited),
		logfield.Held:      durationText(e.Held),
		logfield.Unrenewed: durationText(e.Unrenewed),
		logfield.Remaining: durationText(e.Remaining),
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == "" })
	if e.Shared {
		fields[logfield.Shared] = true
	}
	if e.Slot != 0 {
		fields[logfield.Slot] = e.Slot
	}
	if e.Token != 0 {
		fields[logfield.Token] = e.Token
	}
	if len(e.Missing) > 0 {
		fields[logfield.Missing] = slices.Clone(e.Missing)
	}
	if e.Err != nil {
		fields[logfield.Error] = advice.TrimPrefixes(e.Err.Error())
	}
	if e.Kind.isAboutHolder() {
		fields[logfield.Since] = e.Time.Add(-e.Held).Format(time.RFC3339)
	}
	return fields
}

// durationText formats a duration for the log. It returns an empty string for zero.
func durationText(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}

// emitter delivers a node's events to its log and its subscribers. Every log line of a node is an
// event, except for those in trace.go. The methods are safe for concurrent use and do not block.
type emitter struct {
	self        string // the name of this node
	log         *logging.Logger
	subscribers subscribers
}

func newEmitter(cfg *Config) *emitter {
	em := &emitter{self: cfg.Name, log: logging.New(cfg.Name, cfg.Logger, cfg.Slog)}
	if cfg.OnEvent != nil {
		em.subscribers.add(cfg.OnEvent)
	}
	return em
}

// wants reports whether anyone receives events of the kind. Callers use it to avoid building
// frequent events that nobody receives.
func (em *emitter) wants(kind EventKind) bool {
	return em.subscribers.exist.Load() || em.log.Enabled(kind.level())
}

// emit sets the time of an event and delivers it.
func (em *emitter) emit(e Event) {
	e.Time = time.Now()
	level := e.Kind.level()
	if errors.Is(e.Err, ErrReplaced) {
		level = logrus.ErrorLevel
	}
	if em.log.Enabled(level) {
		fields := e.fields()
		affectsOwnHolder := e.By != "" && e.Kind != EventForced && !e.Kind.isAboutHolder()
		if affectsOwnHolder {
			// The operator's agent logs the same fields, so that an audit finds both lines.
			fields[logfield.Audit] = true
			fields[logfield.Holder] = em.self
		}
		em.log.Log(e.Time, level, e.Message, fields)
	}
	if em.subscribers.exist.Load() || e.Kind.isForOperators() {
		em.subscribers.publish(&e)
	}
}

// warn emits a warning for each message that is not empty.
func (em *emitter) warn(messages ...string) {
	for _, message := range messages {
		if message != "" {
			em.emit(Event{Kind: EventWarning, Message: message})
		}
	}
}

// forward emits the events of the core that need no further information from the loop. The name is
// the part of the lock that the event concerns.
func (em *emitter) forward(c *node.Event, name node.LockName) {
	switch c.Type {
	case node.EventPeerUp:
		em.emit(Event{Kind: EventMemberUp, Message: "member is up", Node: c.Peer})
	case node.EventPeerStarting:
		em.emit(Event{Kind: EventMemberStarting, Message: "member is in its startup wait", Node: c.Peer})
	case node.EventPeerDown:
		em.emit(Event{Kind: EventMemberDown, Message: "member is down", Node: c.Peer})
	case node.EventNewHolder:
		message := "the lock has a new holder"
		if c.Returned {
			message = "regained contact with the holder"
		}
		em.emitHolder(c, EventNewHolder, message)
	case node.EventLeaseEnded:
		em.emitHolder(c, EventLeaseEnded, "the lease has ended")
	case node.EventHolderUnreachable:
		em.emitHolder(c, EventHolderUnreachable,
			"lost contact with the holder; the other members' logs show whether its lease has ended")
	case node.EventHoldersOmitted:
		em.emit(Event{
			Kind:    EventWarning,
			Message: "the log of holders is incomplete, because too many leases began or ended",
			Reason:  proxy.ReasonHoldersOmitted,
			Err:     fmt.Errorf("%d lines were omitted", c.Omitted),
		})
	default:
		em.traceCore(c, name)
	}
}

// jobResultOf returns the value of [Event.Job] for an outcome. Another node may have sent any word.
func jobResultOf(outcome node.Outcome) status.JobState {
	result := status.JobState(outcome.Job)
	known := result == status.JobSucceeded || result == status.JobFailed
	if !known || outcome.Reason != node.OutcomeReleased {
		return ""
	}
	return result
}

// emitHolder emits an event of the log of holders.
func (em *emitter) emitHolder(c *node.Event, kind EventKind, message string) {
	holder := &c.Holders[0]
	e := Event{
		Kind:      kind,
		Message:   message,
		Lock:      c.Lock,
		Shared:    holder.Shared,
		Slot:      holder.Slot,
		Token:     c.Token,
		Node:      holder.Node,
		Host:      cmp.Or(holder.Host, holder.Node),
		Label:     holder.Label,
		RequestID: ident.Request(holder.Node, holder.ID),
		Held:      time.Duration(holder.Since).Round(time.Millisecond),
		Reason:    c.Outcome.Reason,
		Detail:    c.Outcome.Detail,
		Job:       jobResultOf(c.Outcome),
	}
	if e.Reason == string(LossForced) {
		e.By = e.Detail
		e.Detail = ""
	}
	em.emit(e)
}
