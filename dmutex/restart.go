package dmutex

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/treequorum/dmutex/node"
)

// A node with a state folder goes on after a clean restart as if it had only stood still. This file is
// about the calls that live through that; state.go is about the folder.

// MaxNoteBytes is the limit of [Lease.SetNote].
const MaxNoteBytes = 4096

// RestartStatus says how a node started, and how it will stop.
type RestartStatus struct {
	Clean    bool   // it goes on where its former process stopped, without a quarantine
	Why      string // if not: why, for people
	Suspends bool   // it can use [Config].StateDir, so Close leaves what the next process needs
}

// Restart says how this node started. It does not block.
func (n *Node) Restart() RestartStatus { return n.restart }

// WithTicket is for a program that locks on behalf of others, as the agent does: the caller lives on when this
// process ends. If the node suspends (see [RestartStatus]), [Node.Close] passes the call on to the next process.
// The ticket names the call there: 1 to 128 bytes of text, unique to each call. It is written to the disk.
//
// A lease ends with ErrSuspended then, but the lock stays held until [Lease.BootDeadline]: its caller may
// go on until then, and [Mutex.Claim] gets it back. A call that waits ends with ErrClosed. Lock with the same
// ticket takes its place in the queue again, if it comes within T/4 of the start or half a second, whichever is longer.
func WithTicket(ticket string) Option { return func(o *lockOptions) { o.ticket = ticket } }

// Claim returns the lease that the former process had under this Mutex's ticket, with the same ID and token, see
// [WithTicket]. It does not wait for the network; the lease's context has the values of ctx. The error is
// ErrNotHeld when there is no such lease, it is over, or it was claimed before; ErrInvalidName or ErrClosed.
func (m *Mutex) Claim(ctx context.Context) (*Lease, error) {
	if m.err != nil {
		return nil, m.err
	}
	var lease *holding
	if !m.node.step(func(_ *node.Node, now node.Instant) {
		lease = m.node.loop.claimLease(&call{mutex: m, values: ctx}, now)
	}) {
		return nil, m.node.closedError()
	}
	if lease == nil {
		return nil, fmt.Errorf("%w: no lease of %q waits for this ticket", ErrNotHeld, m.name)
	}
	return lease.hand(), nil
}

// SetNote keeps a copy of note with a lease that has a ticket, for [Node.Unclaimed] of the next process.
// One of more than [MaxNoteBytes] is dropped. It does not block.
func (l *holding) SetNote(note []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.note = nil
	if len(note) <= MaxNoteBytes {
		l.note = slices.Clone(note)
	}
}

// Unclaimed is a lease of the former process whose caller has not come back.
type Unclaimed struct {
	Lock   string
	Ticket string
	Note   []byte // see [Lease.SetNote]
}

// Unclaimed returns the leases that end at their deadline unless somebody calls [Mutex.Claim], the
// oldest call first; nil after the node has stopped. It does not wait for the network.
func (n *Node) Unclaimed() []Unclaimed {
	var all []Unclaimed
	n.step(func(*node.Node, node.Instant) {
		for _, id := range slices.Sorted(maps.Values(n.loop.tickets)) {
			if lease := n.loop.leases[id]; lease != nil && !lease.pinned {
				all = append(all, Unclaimed{lease.name, lease.ticket, slices.Clone(lease.note)})
			}
		}
	})
	return all
}

// ticket names a call of the former process.
type ticket struct{ lock, text string }

// savedCall is what the loop knows of a call that lives on, beside what the core does.
type savedCall struct {
	ID      node.CallID    `json:"id"`
	Lock    string         `json:"lock"`
	Ticket  string         `json:"ticket,omitempty"`
	Request node.RequestID `json:"request,omitzero"` // this and the rest: of a lease
	Label   string         `json:"label,omitempty"`
	Note    []byte         `json:"note,omitempty"`
	Since   node.Instant   `json:"since,omitempty"`
	Ends    node.Instant   `json:"ends,omitempty"`
	Kept    bool           `json:"kept,omitempty"`
}

// livesOn reports whether Close passes a call with that ticket on.
func (n *Node) livesOn(ticket string) bool { return ticket != "" && n.restart.Suspends }

// livesOn reports whether Close passes the lease on.
func (l *holding) livesOn() bool {
	return l.node.restart.Suspends && (l.pinned || l.ticket != "") && !l.over()
}

// suspend stops the core, and returns what the next process needs.
func (l *loop) suspend() *memoryFile {
	f := &memoryFile{Node: l.core.Suspend(l.now), LastCall: l.lastCall, Marks: slices.Collect(maps.Values(l.marks))}
	l.flush() // what is left after that lives on
	for id, c := range l.calls {
		f.Calls = append(f.Calls, savedCall{ID: id, Lock: c.mutex.name, Ticket: c.mutex.opts.ticket})
	}
	for id, until := range f.Node.Deadlines() {
		if lease := l.leases[id]; lease != nil && lease.livesOn() {
			lease.deadline.Store(int64(until))
			lease.end(ErrSuspended)
			lease.mu.Lock()
			f.Calls = append(f.Calls, savedCall{
				ID: id, Lock: lease.name, Ticket: lease.ticket, Request: lease.request, Label: lease.label, Note: lease.note,
				Since: lease.since, Ends: lease.ends, Kept: lease.pinned,
			})
			lease.mu.Unlock()
		}
	}
	return f
}

// resume takes over the calls of the former process. What the node itself holds it claims at once.
func (l *loop) resume(f *memoryFile) {
	for _, m := range f.Marks { // also after a start that is not clean: the work is still done
		if m != nil && f.Node.Name == l.n.cfg.Name {
			l.mark(m)
		}
	}
	if !l.n.restart.Clean {
		return
	}
	l.lastCall = f.LastCall
	now, deadlines := l.now, f.Node.Deadlines()
	l.alarms.ends = now
	l.alarms.places = now.Add(node.Duration(max(l.n.cfg.LeaseTTL/4, time.Second/2)))
	for _, s := range f.Calls {
		if s.Ticket != "" {
			l.tickets[ticket{s.Lock, s.Ticket}] = s.ID
		}
		c := &call{id: s.ID, mutex: l.n.Mutex(s.Lock, WithTicket(s.Ticket), WithLabel(s.Label)), result: make(chan result, 1), asked: now}
		if deadlines[s.ID] == 0 {
			l.calls[s.ID] = c
			continue
		}
		lease := l.newLease(c, s.Request, deadlines[s.ID], now)
		lease.note, lease.since, lease.ends, lease.pinned = s.Note, s.Since, s.Ends, s.Kept
		if s.Kept {
			l.core.Claim(now, s.ID)
		}
	}
}

// claim has a new call go on with the lease, or the place, that its ticket had. It reports whether there is one.
func (l *loop) claim(c *call, try bool, now node.Instant) bool {
	if lease := l.claimLease(c, now); lease != nil {
		c.result <- result{lease: lease}
		return true
	}
	id := l.tickets[c.ticket()]
	if try || l.calls[id] == nil || !l.core.Claim(now, id) {
		return false
	}
	delete(l.tickets, c.ticket())
	c.id, l.calls[id] = id, c
	return true
}

func (l *loop) claimLease(c *call, now node.Instant) *holding {
	lease := l.leases[l.tickets[c.ticket()]]
	if lease == nil || lease.over() || !l.core.Claim(now, lease.id) {
		return nil
	}
	delete(l.tickets, c.ticket())
	lease.belongsTo(c)
	l.checkDeadline(lease, now)
	return lease
}

func (c *call) ticket() ticket { return ticket{c.mutex.name, c.mutex.opts.ticket} }

// dropPlaces ends the waits of the former process whose callers have not come back.
func (l *loop) dropPlaces(now node.Instant) {
	l.alarms.places = 0
	for id, c := range l.calls {
		if c.values == nil { // resume made it
			c.cancelled = true
			l.core.Cancel(now, id)
		}
	}
}
