package local

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/internal/config"
	"github.com/treequorum/dmutex/dmutex/internal/ident"
	"github.com/treequorum/dmutex/dmutex/internal/job"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// callbackTimeout bounds how long a node that stops waits for callbacks that block.
const callbackTimeout = time.Second

// isAboutHolder reports whether the kind belongs to a voter's log of holders.
func isAboutHolder(k status.EventKind) bool {
	return k == status.EventNewHolder || k == status.EventLeaseEnded || k == status.EventHolderUnreachable
}

// isForOperators reports whether the message is the main content of the kind's events.
func isForOperators(k status.EventKind) bool {
	return k == status.EventNotice || k == status.EventWarning || k == status.EventResolved
}

// levelOf returns the level of the kind's log lines. Routine events are only logged for debugging.
func levelOf(k status.EventKind) logrus.Level {
	switch k {
	case status.EventWarning, status.EventLost:
		return logrus.WarnLevel
	case status.EventNotice, status.EventResolved, status.EventStepDown,
		status.EventNewHolder, status.EventLeaseEnded, status.EventHolderUnreachable:
		return logrus.InfoLevel
	default:
		return logrus.DebugLevel
	}
}

// fieldsOf returns the fields of the event's log line.
func fieldsOf(e *Event) logrus.Fields {
	fields := logrus.Fields{
		logging.LockKey:      e.Lock,
		logging.RequestIDKey: e.RequestID,
		logging.LeaseIDKey:   e.LeaseID,
		logging.LabelKey:     e.Label,
		logging.HostKey:      e.Host,
		logging.OtherHostKey: e.OtherHost,
		logging.PeerKey:      e.Node,
		logging.AddrKey:      e.Addr,
		logging.ReasonKey:    e.Reason,
		logging.WhoKey:       e.By,
		logging.DetailKey:    e.Detail,
		logging.DiagnosisKey: e.Diagnosis,
		logging.WaitedKey:    durationText(e.Waited),
		logging.HeldKey:      durationText(e.Held),
		logging.UnrenewedKey: durationText(e.Unrenewed),
		logging.RemainingKey: durationText(e.Remaining),
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == "" })
	if e.Shared {
		fields[logging.SharedKey] = true
	}
	if e.Slot != 0 {
		fields[logging.SlotKey] = e.Slot
	}
	if e.Token != 0 {
		fields[logging.TokenKey] = strconv.FormatUint(e.Token, 10) // Many parsers of JSON round large numbers.
	}
	if len(e.Missing) > 0 {
		fields[logging.MissingKey] = slices.Clone(e.Missing)
	}
	if e.Err != nil {
		fields[logging.ErrorKey] = advice.TrimPrefixes(e.Err.Error())
	}
	if isAboutHolder(e.Kind) {
		fields[logging.SinceKey] = e.Time.Add(-e.Held).Format(time.RFC3339)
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

func newEmitter(cfg *config.Config) *emitter {
	em := &emitter{self: cfg.Name, log: logging.New(cfg.Name, cfg.Logger, cfg.Slog)}
	if cfg.OnEvent != nil {
		em.subscribers.add(cfg.OnEvent)
	}
	return em
}

// wants reports whether anyone receives events of the kind. Callers use it to avoid building
// frequent events that nobody receives.
func (em *emitter) wants(kind status.EventKind) bool {
	return em.subscribers.exist.Load() || em.log.Enabled(levelOf(kind))
}

func (em *emitter) notice(message string) {
	em.emit(Event{Kind: status.EventNotice, Message: message})
}

// emit sets the time of an event and delivers it. The lock that guards a job's note is internal, so emit drops
// its events. It keeps notices and warnings, and reports them under the job's name.
func (em *emitter) emit(e Event) {
	name, isOfNote := strings.CutPrefix(e.Lock, job.NoteMark)
	if isOfNote && !isForOperators(e.Kind) {
		return
	}
	e.Lock = name
	e.Time = time.Now()
	level := levelOf(e.Kind)
	if errors.Is(e.Err, ErrReplaced) {
		level = logrus.ErrorLevel
	}
	if em.log.Enabled(level) {
		fields := fieldsOf(&e)
		affectsOwnHolder := e.By != "" && e.Kind != status.EventForced && !isAboutHolder(e.Kind)
		if affectsOwnHolder {
			// The operator's agent logs the same fields, so that an audit finds both lines.
			fields[logging.AuditKey] = true
			fields[logging.HolderKey] = em.self
		}
		em.log.Log(e.Time, level, e.Message, fields)
	}
	if em.subscribers.exist.Load() || isForOperators(e.Kind) {
		em.subscribers.publish(&e)
	}
}

// incident emits a warning that has no duration. Its Reason must be the code of an incident in
// package problem. A problem that lasts belongs to the monitor.
func (em *emitter) incident(e Event) {
	e.Kind = status.EventWarning
	em.emit(e)
}

// warn emits an incident that has only a message, unless that is empty.
func (em *emitter) warn(code, message string) {
	if message != "" {
		em.incident(Event{Reason: code, Message: message})
	}
}

// forward emits the events of the core that need no further information from the loop. The name is
// the part of the lock that the event concerns.
func (em *emitter) forward(c *node.Event, name node.LockName) {
	switch c.Type {
	case node.EventPeerUp:
		em.emit(Event{Kind: status.EventMemberUp, Message: "member is up", Node: c.Peer})
	case node.EventPeerStarting:
		em.emit(Event{Kind: status.EventMemberStarting, Message: "member is in its startup wait", Node: c.Peer})
	case node.EventPeerDown:
		em.emit(Event{Kind: status.EventMemberDown, Message: "member is down", Node: c.Peer})
	case node.EventNewHolder:
		message := "the lock has a new holder"
		if c.Returned {
			message = "regained contact with the holder"
		}
		em.emitHolder(c, status.EventNewHolder, message)
	case node.EventLeaseEnded:
		em.emitHolder(c, status.EventLeaseEnded, "the lease has ended")
	case node.EventHolderUnreachable:
		em.emitHolder(c, status.EventHolderUnreachable,
			"lost contact with the holder; the other members' logs show whether its lease has ended")
	case node.EventHoldersOmitted:
		em.incident(Event{
			Message: "the log of holders is incomplete, because too many leases began or ended",
			Reason:  problem.HoldersOmitted,
			Err:     fmt.Errorf("%d lines were omitted", c.Omitted),
		})
	default:
		em.traceCore(c, name)
	}
}

// jobResultOf returns the value of [status.Event.Job] for an outcome. Another node may have sent
// any word.
func jobResultOf(outcome node.Outcome) status.JobState {
	result := status.JobState(outcome.Job)
	known := result == status.JobSucceeded || result == status.JobFailed
	if !known || outcome.Reason != node.OutcomeReleased {
		return ""
	}
	return result
}

// emitHolder emits an event of the log of holders.
func (em *emitter) emitHolder(c *node.Event, kind status.EventKind, message string) {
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
	if e.Reason == string(status.ReasonForced) {
		e.By = e.Detail
		e.Detail = ""
	}
	em.emit(e)
}
