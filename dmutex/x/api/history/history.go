// Package history records the last hour of a node, for "dmutex events" and the status page.
//
// This package is not covered by the compatibility promise of package dmutex.
package history

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// MaxEntries is the number of entries that a history keeps.
	MaxEntries = 1000
	// maxNoteBytes limits each text of a program's note.
	maxNoteBytes = 1024
	// historySpan is the age at which an entry is no longer shown.
	historySpan = time.Hour
	// mergeWindow is how soon an event must recur to share a history entry with its previous
	// occurrence. A lock that cron acquires every minute has one entry, and a lock that it acquires
	// every hour has one per run.
	mergeWindow = 2 * time.Minute
	// lateAnnouncement is the age above which the entry about a new holder shows the age of its lease.
	lateAnnouncement = 5 * time.Second
)

// These values of Event.Reason end a lease that is not known to be lost.
const (
	reasonReleased = string(status.ReasonReleased)
	reasonUnknown  = string(status.ReasonUnknown)
)

// History keeps a readable list of what happened at a node during the last hour. It receives the
// events of the node, and the lines of a log as its hook. The zero value is ready to use. The
// methods are safe for concurrent use.
type History struct {
	// Until this time, events about members are omitted, because the members are still connecting.
	connectedBy time.Time
	// Until this time, members that have started with this one may be in their startup wait. Only
	// failures and the returns of failed members are recorded.
	quietUntil time.Time
	wentDown   sync.Map // The names of the members whose failure was recorded before quietUntil.
	started    time.Time
	timeline   timeline
	self       string       // The name of the node.
	node       proxy.Target // It is nil before Follow.

	mu       sync.Mutex
	warnings list.List // of *entry, oldest first
	others   list.List // of *entry, oldest first; these are discarded before any warning
	latest   map[entryKey]*list.Element
	added    uint64 // the number of entries that were added so far
}

// entry describes something that happened once or repeatedly.
type entry struct {
	text        string // the part of the description that all occurrences share
	summary     string // a short description, if text is not suitable as one
	detail      string // the part that only applies to the last occurrence
	quote       string // the end of the description that a caller's work has produced; it may contain a secret
	reason      string // the part of the detail that must be equal for entries to be merged
	request     string // the ID of a request, if a later event about that request may replace the entry
	code        string // the code of a problem or an incident
	warning     bool
	first, last time.Time
	count       int
	order       uint64 // the sequence number of the entry, in the order of addition
}

// entryKey identifies the entries that can be merged. Either request or text is set.
type entryKey struct{ request, text, reason string }

func (e *entry) key() entryKey {
	if e.request != "" {
		return entryKey{request: e.request}
	}
	return entryKey{text: e.text, reason: e.reason}
}

// add records an entry, and merges it with the previous equal entry if that one is recent. The
// agent calls add twice for every lock, so add must run in constant time.
func (h *History) add(e entry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.added++
	e.first = e.last
	e.count = 1
	e.order = h.added
	if e.request == "" {
		if old := h.take(e.key(), e.last); old != nil {
			e.first = old.first
			e.count = old.count + 1
		}
	}
	if h.latest == nil {
		h.latest = make(map[entryKey]*list.Element)
	}
	h.latest[e.key()] = h.listOf(&e).PushBack(&e)
	if h.warnings.Len()+h.others.Len() > MaxEntries {
		h.remove(cmp.Or(h.others.Front(), h.warnings.Front()))
	}
}

func (h *History) listOf(e *entry) *list.List {
	if e.warning {
		return &h.warnings
	}
	return &h.others
}

// remove deletes an entry and returns it.
func (h *History) remove(element *list.Element) *entry {
	e := element.Value.(*entry)
	h.listOf(e).Remove(element)
	if h.latest[e.key()] == element {
		delete(h.latest, e.key())
	}
	return e
}

// take removes and returns the latest entry with the given key. It returns nil if there is no
// recent one.
func (h *History) take(key entryKey, now time.Time) *entry {
	element := h.latest[key]
	if element == nil || now.Sub(element.Value.(*entry).last) >= mergeWindow {
		return nil
	}
	return h.remove(element)
}

// takeUnfinished removes and returns the entry about the event's request that a later event may
// replace. It returns nil if there is no recent one.
func (h *History) takeUnfinished(e *status.Event) *entry {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.take(entryKey{request: e.RequestID}, e.Time)
}

// newestFirst returns all entries. The caller must not modify them.
func (h *History) newestFirst() []*entry {
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []*entry
	for _, entries := range []*list.List{&h.warnings, &h.others} {
		for element := entries.Front(); element != nil; element = element.Next() {
			all = append(all, element.Value.(*entry))
		}
	}
	slices.SortFunc(all, func(a, b *entry) int { return cmp.Compare(b.order, a.order) })
	return all
}

// entries returns the entries of the last hour, most recent first.
func (h *History) entries(withQuotes bool) []wire.HistoryEntry {
	entries := []wire.HistoryEntry{}
	for _, e := range h.newestFirst() {
		age := time.Since(e.last)
		if age > historySpan {
			break
		}
		text := e.text + e.detail
		if withQuotes {
			text += e.quote
		}
		if e.count > 1 {
			text += fmt.Sprintf(", %d times in %v", e.count, status.Duration(e.last.Sub(e.first)))
		}
		entries = append(entries, wire.HistoryEntry{
			Time:    e.last,
			Age:     status.Duration(age),
			Summary: cmp.Or(e.summary, e.text),
			Text:    text,
			Count:   e.count,
			Warning: e.warning,
			Code:    e.code,
		})
	}
	return entries
}

// LastHour returns the entries and the spans of the last hour. Quotes are the texts that the work of
// callers has produced, such as the error of a job.
func (h *History) LastHour(withQuotes bool) wire.History {
	spans := h.timeline.lastHour(time.Now())
	if !withQuotes {
		for i := range spans {
			spans[i].Detail = ""
		}
	}
	return wire.History{Entries: h.entries(withQuotes), Uptime: status.Duration(time.Since(h.started)), Spans: spans}
}

// Follow makes the history record the events of a node, until the node stops. Call it once, right
// after the start of the node. It returns dmutex.ErrClosed if the node has stopped.
func (h *History) Follow(node proxy.Target) error {
	h.node = node
	h.begin(node.Name(), node.LeaseTTL())
	node.Subscribe(h.record)
	if node.Status().Membership.Role == status.RoleClient {
		return node.Err() // Holders do not report to a client, so its timeline stays unknown.
	}
	return node.Go(func(_, stopped <-chan struct{}) { h.sampleStatus(stopped) })
}

// begin records that a node has just started.
func (h *History) begin(name string, leaseTTL time.Duration) {
	h.self = name
	h.started = time.Now()
	h.connectedBy = h.started.Add(catchUpTime(proxy.Pace(leaseTTL)))
	h.quietUntil = h.started.Add(catchUpTime(leaseTTL))
}

// sampleStatus samples the status of the node until it stops. No event reports the loss of the quorum at
// once, or a pause of this process.
func (h *History) sampleStatus(stopped <-chan struct{}) {
	for !async.Wait(sampleInterval, stopped) { // A ticker could fire twice in a row after a pause.
		if time.Now().After(h.quietUntil) {
			h.timeline.sample(new(h.node.Status()), time.Now())
		}
	}
}

// Note adds a notice or a warning of the program, with the current time.
func (h *History) Note(e *status.Event) {
	text := e.Message
	if subject := cmp.Or(e.Lock, e.Node); subject != "" {
		text = subject + ": " + text
	}
	h.add(entry{
		last:    time.Now(),
		summary: shorten(e.Message),
		text:    shorten(text),
		quote:   shorten(details(fieldsOf(e))),
		warning: e.Kind == status.EventWarning,
	})
}

// shorten returns a copy of the first maxNoteBytes of a text.
func shorten(text string) string {
	return strings.Clone(explain.Truncate(text, maxNoteBytes))
}

// record adds an event of the node to the history, if the event is of interest to an operator.
func (h *History) record(e status.Event) {
	switch e.Kind {
	case status.EventAcquired:
		h.acquired(&e)
	case status.EventReleased:
		h.released(&e)
	case status.EventNewHolder:
		h.newHolder(&e)
		h.timeline.lease(&e)
	case status.EventLeaseEnded:
		h.leaseEnded(&e)
		h.timeline.lease(&e)
	case status.EventHolderUnreachable:
		h.timeline.lease(&e)
		text := fmt.Sprintf("%s: lost contact with the holder %s", subjectOf(&e), holderOf(&e))
		detail := after(e.Held) + tokenOf(&e) + "; the events of another member may show how its lease ended"
		h.add(entry{
			last:    e.Time,
			summary: subjectOf(&e) + ": lost contact with " + e.Host,
			text:    text,
			detail:  detail,
			warning: true,
		})
	case status.EventFailed:
		h.failed(&e)
	case status.EventLost:
		h.lost(&e)
	case status.EventStepDown:
		h.stepDown(&e)
	case status.EventMemberUp, status.EventMemberStarting, status.EventMemberDown:
		h.member(&e)
	case status.EventNotice, status.EventResolved, status.EventWarning:
		h.notice(&e)
	default:
	}
}

// lost records the loss of a lease of this node. Losses for lack of renewals are merged whatever
// their durations are, which the holder's own description may repeat.
func (h *History) lost(e *status.Event) {
	reason := explain.Loss(e.Reason, e.By, 0, e.Diagnosis, e.Missing)
	if e.Unrenewed == 0 {
		reason += explanation(e)
	}
	h.add(entry{
		last:    e.Time,
		summary: summarize(e, "lost on"),
		text:    fmt.Sprintf("lock %q was lost on %s", e.Lock, e.Host),
		detail:  ": " + explain.Loss(e.Reason, e.By, e.Unrenewed, e.Diagnosis, e.Missing),
		quote:   explanation(e),
		reason:  reason,
		warning: true,
	})
}

// notice records a notice or a warning of the node.
func (h *History) notice(e *status.Event) {
	switch e.Reason {
	case problem.MemberDown:
		if e.Kind == status.EventWarning { // The return of the member has its own entry.
			h.stillDown(e)
		}
		return
	case problem.HoldersOmitted:
		h.timeline.omitted(e.Time)
	}
	h.message(e.Time, e.Lock, e.Message, e.Kind == status.EventWarning, fieldsOf(e))
}

// fieldsOf returns the fields that explain a warning.
func fieldsOf(e *status.Event) logrus.Fields {
	return logrus.Fields{
		logging.ReasonKey:    e.Reason,
		logging.ErrorKey:     e.Err,
		logging.DiagnosisKey: e.Diagnosis,
		logging.MissingKey:   strings.Join(e.Missing, ", "),
		logging.AddrKey:      e.Addr,
		logging.HostKey:      e.Host,
	}
}

// stillDown adds advice to the entry about a member that is down. It adds the entry if the member
// has never been up.
func (h *History) stillDown(e *status.Event) {
	down := entry{
		last:    e.Time,
		text:    e.Node + " is down",
		detail:  ": check that it is running at " + e.Addr,
		code:    problem.MemberDown,
		warning: true,
	}
	if !h.setDetail(down.key(), down.detail) {
		h.add(down)
	}
}

// setDetail replaces the detail of the latest entry with a key, and reports whether there is one.
func (h *History) setDetail(key entryKey, detail string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	element := h.latest[key]
	if element == nil {
		return false
	}
	changed := *element.Value.(*entry) // Readers may still use the original.
	changed.detail = detail
	element.Value = &changed
	return true
}

// isPartOfStart reports whether an event about a member is normal after the start of this node.
func (h *History) isPartOfStart(e *status.Event) bool {
	switch {
	case e.Time.After(h.quietUntil):
		return false
	case !e.Time.After(h.connectedBy):
		return true
	case e.Kind == status.EventMemberDown:
		h.wentDown.Store(e.Node, true)
	}
	_, failed := h.wentDown.Load(e.Node)
	return !failed
}

func (h *History) member(e *status.Event) {
	if h.isPartOfStart(e) {
		return
	}
	var members []status.Member
	if e.Kind == status.EventMemberDown && h.node != nil {
		members = h.node.Status().Members
	}
	isIn := func(state status.MemberState) bool {
		return slices.ContainsFunc(members, func(m status.Member) bool { return m.Name == e.Node && m.State == state })
	}
	switch {
	case e.Kind == status.EventMemberUp:
		h.add(entry{last: e.Time, text: e.Node + " is up"})
	case e.Kind == status.EventMemberStarting:
		h.add(entry{last: e.Time, text: e.Node + " has just started"})
	case isIn(status.StateRefused): // A warning names the cause.
	case isIn(status.StateLeft):
		h.add(entry{last: e.Time, text: e.Node + " has left"})
	default:
		h.add(entry{last: e.Time, text: e.Node + " is down", code: problem.MemberDown, warning: true})
	}
}

// subjectOf names the lock of an event, and the kind of the lease unless it is exclusive.
func subjectOf(e *status.Event) string {
	switch {
	case e.Shared:
		return e.Lock + " (shared)"
	case e.Slot > 0:
		return fmt.Sprintf("%s (slot %d)", e.Lock, e.Slot)
	}
	return e.Lock
}

// holderOf names the host and the label of an event's caller.
func holderOf(e *status.Event) string {
	if e.Label == "" {
		return e.Host
	}
	return e.Host + " (" + e.Label + ")"
}

func tokenOf(e *status.Event) string {
	if e.Token == 0 {
		return ""
	}
	return fmt.Sprintf(", fencing token %d", e.Token)
}

// explanation returns the detail of an event as the end of a sentence.
func explanation(e *status.Event) string {
	if e.Detail == "" {
		return ""
	}
	return ": " + e.Detail
}

// newHolder records a long lease of any node. For a caller of this agent, the entry replaces the
// one about the acquisition.
func (h *History) newHolder(e *status.Event) {
	h.takeUnfinished(e)
	detail := tokenOf(e)
	if e.Held >= lateAnnouncement { // The holder has reached this member late.
		detail += fmt.Sprintf(", acquired %v earlier", status.Duration(e.Held))
	}
	text := subjectOf(e) + " is held by " + holderOf(e)
	h.add(entry{last: e.Time, summary: summarize(e, "held by"), text: text, detail: detail, reason: e.RequestID})
}

// leaseEnded records the end of a long lease of any node. For a caller of this agent, the entry
// replaces the one about the release, and a loss already has its entry.
func (h *History) leaseEnded(e *status.Event) {
	released := e.Reason == reasonReleased
	if h.takeUnfinished(e) == nil && e.Node == h.self && !released {
		return
	}
	text := fmt.Sprintf("%s: the lease of %s %s", subjectOf(e), holderOf(e), describeEnd(e))
	lost := !released && e.Reason != reasonUnknown
	failed := e.Job == status.JobFailed
	h.add(entry{
		last:    e.Time,
		summary: summarizeEnd(e),
		text:    text,
		detail:  after(e.Held) + tokenOf(e),
		quote:   explanation(e),
		reason:  e.RequestID,
		warning: lost || failed,
	})
}

// summarize describes an event about a lease without its label.
func summarize(e *status.Event, verb string) string { return subjectOf(e) + " " + verb + " " + e.Host }

// summarizeEnd describes the end of a lease by the result of its job, or else by its reason.
func summarizeEnd(e *status.Event) string {
	switch {
	case e.Job != "":
		return summarize(e, string(e.Job)+" on")
	case e.Reason == reasonReleased:
		return summarize(e, "released by")
	case e.Reason == reasonUnknown:
		return summarize(e, "is no longer held by")
	default:
		return summarize(e, "lost on")
	}
}

// describeEnd returns the predicate of a sentence about a lease that has ended.
func describeEnd(e *status.Event) string {
	switch status.Reason(e.Reason) {
	case status.ReasonReleased:
		return "was released"
	case status.ReasonExpired:
		return "expired"
	case status.ReasonPartitioned:
		return "expired for lack of a quorum"
	case status.ReasonOverloaded:
		return "expired during an overload"
	case status.ReasonForced:
		return fmt.Sprintf("was forced to end by %q", e.By)
	case status.ReasonGivenUp:
		return "was given up"
	case status.ReasonOverdue:
		return "reached its time limit"
	case status.ReasonClosed:
		return "ended with the shutdown of " + e.Node
	default:
		return "ended for a reason that this member does not know"
	}
}

func (h *History) stepDown(e *status.Event) {
	text := fmt.Sprintf("%s asked %s to step down from %s", e.By, e.Host, subjectOf(e))
	if e.OtherHost != "" {
		text += " in favor of " + e.OtherHost
	}
	h.add(entry{last: e.Time, text: text})
}

func (h *History) acquired(e *status.Event) {
	text := subjectOf(e) + " acquired by " + holderOf(e)
	h.add(entry{last: e.Time, summary: summarize(e, "acquired by"), text: text, request: e.RequestID})
}

func (h *History) released(e *status.Event) {
	released := entry{
		last:    e.Time,
		summary: summarizeEnd(e),
		detail:  after(e.Held),
		quote:   explanation(e),
		reason:  e.Detail,
		warning: e.Job == status.JobFailed,
	}
	if acquired := h.takeUnfinished(e); acquired != nil {
		released.text = acquired.text + " and " + cmp.Or(e.Reason, reasonReleased)
	} else {
		released.text = subjectOf(e) + " released by " + e.Host
		released.request = e.RequestID
	}
	h.add(released)
}

func (h *History) failed(e *status.Event) {
	text := e.Lock + " not acquired by " + e.Host + ": " + strings.ReplaceAll(e.Reason, "_", " ")
	failure := entry{last: e.Time, text: text, detail: after(e.Waited)}
	if e.Node != "" {
		failure.detail += "; " + e.OtherHost + " was ahead"
	}
	if len(e.Missing) > 0 {
		failure.detail += "; " + explain.WhyMissing(e.Diagnosis, e.Missing)
	}
	h.add(failure)
}

// after describes a duration, unless it is too short to matter.
func after(d time.Duration) string {
	if d < time.Second {
		return ""
	}
	return " after " + status.Duration(d).String()
}

// message adds a notice or a warning to the history. The lock may be empty. Notices about a lock
// are omitted, because other entries already cover them.
func (h *History) message(at time.Time, lock, text string, warning bool, fields logrus.Fields) {
	if lock != "" {
		text = lock + ": " + text
	}
	if warning {
		code := fieldText(fields, logging.ReasonKey)
		h.add(entry{last: at, text: text, detail: details(fields), code: code, warning: true})
	} else if lock == "" {
		h.add(entry{last: at, text: text})
	}
}

// details formats the fields that explain a warning.
func details(fields logrus.Fields) string {
	var text string
	if err := cmp.Or(fieldText(fields, logging.ErrorKey), fieldText(fields, logging.DiagnosisKey)); err != "" {
		text = ": " + advice.TrimPrefixes(err)
	}
	var parts []string
	for _, name := range []string{
		logging.OutcomeKey, logging.HostKey, logging.HolderKey, logging.WhoKey, logging.MissingKey, logging.AddrKey,
		logging.FromKey, logging.FileKey, logging.ExpiresKey,
	} {
		if value := fieldText(fields, name); value != "" {
			parts = append(parts, name+" "+value)
		}
	}
	if len(parts) == 0 {
		return text
	}
	return text + " (" + strings.Join(parts, "; ") + ")"
}

func fieldText(fields logrus.Fields, name string) string {
	if fields[name] == nil {
		return ""
	}
	return fmt.Sprint(fields[name])
}

// Levels implements logrus.Hook.
func (h *History) Levels() []logrus.Level { return logrus.AllLevels[:logrus.InfoLevel+1] }

// Fire implements logrus.Hook. It records the lines of the agent or of the HTTP server. It skips
// the lines of the node, which arrive as events.
func (h *History) Fire(e *logrus.Entry) error {
	if e.Context == nil || e.Context.Value(nodeLogKey{}) == nil {
		h.message(e.Time, fieldText(e.Data, logging.LockKey), e.Message, e.Level <= logrus.WarnLevel, e.Data)
	}
	return nil
}

// nodeLogKey identifies the context of the node's log lines.
type nodeLogKey struct{}

// NodeLogger returns the logger for a node whose log goes to a logger with a History as its hook.
// The hook skips the lines of the result.
func NodeLogger(log *logrus.Logger) logrus.FieldLogger {
	return log.WithContext(context.WithValue(context.Background(), nodeLogKey{}, true))
}
