package cli

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

const (
	eventsKept = time.Hour
	// eventsJoined is how soon something must come again to count as the same event: a lock that
	// cron takes each minute is one line, and one that it takes each hour is a line each time.
	eventsJoined = 2 * time.Minute
)

// eventLog keeps what happened at a node in the last hour, for people. It hears of locks and
// members from the library's events, and of all else from the lines of the log.
type eventLog struct {
	met  time.Time                   // until then members find each other, which is no news
	node atomic.Pointer[dmutex.Node] // nil until it has started

	mu       sync.Mutex
	warnings list.List // of *event, oldest first
	others   list.List // of *event, oldest first; these are discarded before any warning
	latest   map[eventKey]*list.Element
	added    uint64 // number of events added so far
}

// event is something that happened once, or again and again.
type event struct {
	what        string // what it has in common with the next one like it
	more        string // what only the last one had
	lock        string // that a caller has since then; empty for all else
	warning     bool
	first, last time.Time
	times       int
	order       uint64 // position among all events that were added
}

// eventKey identifies the events that can be merged. Exactly one of its fields is set.
type eventKey struct{ lock, what string }

func (e *event) key() eventKey {
	if e.lock != "" {
		return eventKey{lock: e.lock}
	}
	return eventKey{what: e.what}
}

// add records an event, and merges it with the previous equal event if that one is recent. The
// agent calls add twice for every lock, so it runs in constant time.
func (l *eventLog) add(e event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.added++
	e.first, e.times, e.order = e.last, 1, l.added
	if e.lock == "" {
		if old := l.take(e.key(), e.last); old != nil {
			e.first, e.times = old.first, old.times+1
		}
	}
	if l.latest == nil {
		l.latest = make(map[eventKey]*list.Element)
	}
	l.latest[e.key()] = l.listOf(&e).PushBack(&e)
	if l.warnings.Len()+l.others.Len() > api.MaxEvents {
		l.remove(cmp.Or(l.others.Front(), l.warnings.Front()))
	}
}

func (l *eventLog) listOf(e *event) *list.List {
	if e.warning {
		return &l.warnings
	}
	return &l.others
}

// remove deletes an event from the log and returns it.
func (l *eventLog) remove(element *list.Element) *event {
	e := element.Value.(*event)
	l.listOf(e).Remove(element)
	if l.latest[e.key()] == element {
		delete(l.latest, e.key())
	}
	return e
}

// take removes and returns the latest event with the given key. It returns nil if there is no
// recent one.
func (l *eventLog) take(key eventKey, now time.Time) *event {
	element := l.latest[key]
	if element == nil || now.Sub(element.Value.(*event).last) >= eventsJoined {
		return nil
	}
	return l.remove(element)
}

// taken removes and returns the event that a lock was acquired, so that the event of its release
// can replace it. It returns nil if there is no recent one.
func (l *eventLog) taken(lock string, now time.Time) *event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.take(eventKey{lock: lock}, now)
}

// newestFirst returns all events. The caller must not modify them.
func (l *eventLog) newestFirst() []*event {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []*event
	for _, events := range []*list.List{&l.warnings, &l.others} {
		for element := events.Front(); element != nil; element = element.Next() {
			all = append(all, element.Value.(*event))
		}
	}
	slices.SortFunc(all, func(a, b *event) int { return cmp.Compare(b.order, a.order) })
	return all
}

// list returns the events as the API tells them, the latest first.
func (l *eventLog) list() []api.Event {
	events := []api.Event{}
	for _, e := range l.newestFirst() {
		ago := time.Since(e.last)
		if ago > eventsKept {
			break
		}
		text := e.what + e.more
		if e.times > 1 {
			text += fmt.Sprintf(", %d times in %s", e.times, spell(e.last.Sub(e.first).Milliseconds()))
		}
		events = append(events, api.Event{Time: e.last.Format(time.RFC3339), AgoMS: ago.Milliseconds(), Text: text, Times: e.times, Warning: e.warning})
	}
	return events
}

// listener hears of locks and members.
func (l *eventLog) listener() dmutex.EventListener {
	return dmutex.EventListener{
		Acquired: l.acquired,
		Released: l.released,
		Failed:   l.failed,
		Lost: func(e dmutex.LostEvent) {
			lost := dmutex.LostError{Lock: e.Lock, Reason: e.Reason, Since: e.Since, Missing: e.Missing, By: e.By}
			what, more, _ := strings.Cut(ownWords(lost.Error()), ": ")
			l.add(event{last: e.Time, what: what, more: ": " + more, warning: true})
		},
		MemberUp:   func(e dmutex.MemberEvent) { l.member(e, " is up", false) },
		MemberDown: l.memberDown,
	}
}

func (l *eventLog) memberDown(e dmutex.MemberEvent) {
	left := func(m dmutex.MemberStatus) bool { return m.Name == e.Name && m.Left }
	switch node := l.node.Load(); {
	case e.Starting:
		l.member(e, " has just started", false)
	case node != nil && slices.ContainsFunc(node.Members(), left):
		l.member(e, " has left", false)
	default:
		l.member(e, " is down", true)
	}
}

func (l *eventLog) acquired(e dmutex.AcquiredEvent) {
	job, mark := strings.CutSuffix(e.Lock, dmutex.DoneSuffix)
	switch {
	case mark && e.Label == dmutex.DoneLabel:
		l.add(event{last: e.Time, what: job + " is done"})
	case mark: // a look at whether it is
	case e.Label != "":
		l.add(event{last: e.Time, what: e.Lock + " taken by " + e.Label, lock: e.Lock})
	default:
		l.add(event{last: e.Time, what: e.Lock + " taken", lock: e.Lock})
	}
}

func (l *eventLog) released(e dmutex.ReleasedEvent) {
	switch taken := l.taken(e.Lock, e.Time); {
	case taken != nil:
		l.add(event{last: e.Time, what: taken.what + " and released", more: after(e.Held)})
	case e.Held >= eventsJoined && !strings.HasSuffix(e.Lock, dmutex.DoneSuffix):
		l.add(event{last: e.Time, what: e.Lock + " released", more: after(e.Held)})
	}
}

func (l *eventLog) failed(e dmutex.FailedEvent) {
	job, mark := strings.CutSuffix(e.Lock, dmutex.DoneSuffix)
	switch {
	case mark && e.Label == dmutex.DoneLabel: // whoever has the lock of the job looked, and gives it back
		l.taken(job, e.Time)
		l.add(event{last: e.Time, what: job + " was done already", more: ", by " + e.Holder})
	case !mark:
		what, more := notTaken(&e)
		l.add(event{last: e.Time, what: what, more: more})
	}
}

func (l *eventLog) member(e dmutex.MemberEvent, what string, warning bool) {
	if e.Time.After(l.met) {
		l.add(event{last: e.Time, what: e.Name + what, warning: warning})
	}
}

// notTaken says why a caller did not get a lock, and what more is known.
func notTaken(e *dmutex.FailedEvent) (why, more string) {
	why = e.Lock + " not taken: "
	switch e.Outcome {
	case dmutex.OutcomeBusy, dmutex.OutcomeAcquired:
		why += "busy"
	case dmutex.OutcomeNoQuorum:
		why += "too few members are up"
	case dmutex.OutcomePeersDiffer:
		why += "members have different settings"
	case dmutex.OutcomeOverloaded:
		why += "too many wait for it"
	case dmutex.OutcomeClosed:
		why += "the agent was closing"
	case dmutex.OutcomeCancelled:
		why += "its caller gave up"
		more = after(e.Waited)
	}
	if e.Holder != "" {
		more += "; " + e.Holder + " was first"
	}
	if len(e.Missing) > 0 {
		more += "; no answer from " + strings.Join(e.Missing, ", ")
	}
	return why, more
}

// after says how long something took, if that is worth a word.
func after(d time.Duration) string {
	if d < time.Second {
		return ""
	}
	return " after " + spell(d.Milliseconds())
}

// Levels implements logrus.Hook.
func (l *eventLog) Levels() []logrus.Level { return logrus.AllLevels[:logrus.InfoLevel+1] }

// Fire implements logrus.Hook. It leaves out what the listener hears, too: locks that were lost, and
// what is well again with one lock or member.
func (l *eventLog) Fire(e *logrus.Entry) error {
	about := logText(e.Data, logfield.Lock) + logText(e.Data, logfield.Peer)
	warning := e.Level <= logrus.WarnLevel
	if about != "" && !warning || logText(e.Data, logfield.Held) != "" {
		return nil
	}
	text := e.Message
	if about != "" {
		text = about + ": " + text
	}
	said := event{last: e.Time, what: text, warning: warning}
	if warning {
		said.more = details(e.Data)
	}
	l.add(said)
	return nil
}

// details writes the fields that say more of a warning.
func details(fields logrus.Fields) string {
	var why string
	if text := logText(fields, logfield.Error); text != "" {
		why = ": " + text
	}
	var parts []string
	for _, name := range []string{
		logfield.Outcome, logfield.Holder, logfield.Who, logfield.Missing, logfield.Addr, logfield.From, logfield.File, logfield.Expires,
	} {
		if text := logText(fields, name); text != "" {
			parts = append(parts, name+" "+text)
		}
	}
	if len(parts) == 0 {
		return why
	}
	return why + " (" + strings.Join(parts, "; ") + ")"
}

func logText(fields logrus.Fields, name string) string {
	switch value := fields[name].(type) {
	case nil:
		return ""
	case []string:
		return strings.Join(value, ", ")
	default:
		return fmt.Sprint(value)
	}
}

func newEventsCommand(streams Streams) *cobra.Command {
	l := &looker{look: func(ctx context.Context, client *api.Client, _ string) (view, error) {
		answer, err := client.Events(ctx)
		return view{answer: answer, text: eventsText(answer.Events)}, err
	}}
	return l.command(&cobra.Command{
		Use:   "events",
		Short: "Show what an agent saw in the last hour",
		Long: fmt.Sprintf(`events shows what happened at one agent in the last hour, the latest first: members that
went down and came back, locks that its callers took, released, lost or did not get, new
keys, and the warnings of its log. What happens again and again is one line. The agent
keeps %d lines in memory, and forgets them when it ends.`, api.MaxEvents),
		Example: `  dmutex events
  dmutex events --watch`,
	}, 0, streams)
}

func eventsText(events []api.Event) string {
	if len(events) == 0 {
		return "nothing happened in the last hour\n"
	}
	var rows [][]string
	for _, e := range events {
		at, _ := time.Parse(time.RFC3339, e.Time) // by the clock of the agent, in the zone of who asks
		rows = append(rows, []string{at.Local().Format(time.TimeOnly), e.Text})
	}
	return table(rows)
}
