package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
)

// view is what one process has been told about the holders of a lock that it watches.
type view struct {
	lock    string
	began   moment
	ttl     node.Duration // The longest TTL that the process has used for an answer. A client's TTL can change.
	known   bool          // The latest event has reported holders, and not a failure.
	holders []node.WaitReport
	// When a member's answer last named each request as a holder, on the process's clock.
	heard map[node.RequestID]node.Instant
}

func (v *view) shows(request node.RequestID) bool {
	return slices.ContainsFunc(v.holders, func(h node.WaitReport) bool { return h.ID == request })
}

// String formats the view for a violation.
func (v *view) String() string {
	if !v.known {
		return "no result for " + v.lock
	}
	return describeHolders(v.holders) + " for " + v.lock
}

func describeHolders(holders []node.WaitReport) string {
	names := make([]string, len(holders))
	for i, h := range holders {
		names[i] = fmt.Sprintf("%s#%d", h.Node, h.ID.Counter)
	}
	return fmt.Sprint(names)
}

// view returns the process's view of a lock, or nil if the process does not watch that lock.
func (p *process) view(lock string) *view {
	if i := slices.IndexFunc(p.views, func(v *view) bool { return v.lock == lock }); i >= 0 {
		return p.views[i]
	}
	return nil
}

// watchers makes nodes watch locks. The file check_watch.go checks what those nodes are told.
type watchers struct {
	*sim
	tenures   map[node.RequestID]*tenure
	announced []*claim // The requests that have reported in the current step that they hold a lock.
}

// begin schedules the first changes of the watches, and the first check of the views.
func (s *watchers) begin() {
	if s.opt.Kinds.Watchers > 0 {
		s.changeLater()
		s.checkViews()
	}
}

// start decides which locks a process that has just started watches.
func (s *watchers) start(p *process) {
	if s.opt.Kinds.Watchers == 0 || s.opt.scenario != nil {
		return
	}
	for _, lock := range s.lockNames {
		s.decide(p, lock)
	}
}

// changeLater makes random nodes start and stop watching, until the faults have ended.
func (s *watchers) changeLater() {
	s.after(around(s.rand, s.opt.TTL), func() {
		if !s.healed {
			s.decide(pick(s.rand, s.procs...), s.someLock())
			s.changeLater()
		}
	})
}

// decide makes a process either watch a lock or stop watching it.
func (s *watchers) decide(p *process, lock string) {
	life := p.life
	act := s.unwatch
	if chance(s.rand, s.opt.Kinds.Watchers) {
		act = s.watch
	}
	s.after(upTo(s.rand, s.opt.TTL/4), func() { p.awake(life, func() { act(p, lock) }) })
}

func (s *watchers) watch(p *process, lock string) {
	s.trace("%s watches %s", p.name, lock)
	if p.view(lock) == nil {
		p.views = append(p.views, &view{lock: lock, began: s.now, heard: make(map[node.RequestID]node.Instant)})
	}
	now := p.now()
	if !p.core.Watch(now, lock) {
		s.fail("%s refuses to watch %s", p.name, lock)
	}
	p.collect(now)
}

func (s *watchers) unwatch(p *process, lock string) {
	if p.view(lock) == nil {
		return
	}
	s.trace("%s stops watching %s", p.name, lock)
	now := p.now()
	p.core.Unwatch(now, lock)
	p.takeOutput() // The timers that were due may have produced a last event.
	p.views = slices.DeleteFunc(p.views, func(v *view) bool { return v.lock == lock })
	p.collect(now)
}

// handleEvent handles an EventHolders.
func (s *watchers) handleEvent(p *process, e *node.Event) {
	s.checkHolders(p, e)
	v := p.view(e.Lock)
	if v == nil {
		s.fail("%s reports the holders of %s, which it does not watch", p.name, e.Lock)
		return
	}
	s.stats.Views++
	v.known = e.Failure == ""
	v.holders = e.Holders
}
