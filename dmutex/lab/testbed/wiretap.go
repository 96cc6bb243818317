package testbed

import (
	"slices"
	"sync"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
)

// Wiretap observes the messages between nodes, and can drop or refuse them. Its methods are safe
// for concurrent use.
type Wiretap struct {
	mu     sync.Mutex
	lose   func(m *node.Message) bool // selects the messages to drop
	refuse func(m *node.Message) bool // selects the messages to drop with a refusal to the sender
	seen   func(m *node.Message)      // receives each delivered message
	lost   int                        // the number of dropped and refused messages
	grants map[requestKey]*grantSet
}

// requestKey identifies the requests of one node for one lock.
type requestKey struct{ node, lock string }

// grantSet lists the members that have granted a request.
type grantSet struct {
	id      node.RequestID
	members []string
}

// NewWiretap returns a wiretap that forwards all messages.
func NewWiretap() *Wiretap { return &Wiretap{grants: make(map[requestKey]*grantSet)} }

// On returns a transport whose messages pass through the wiretap.
func (w *Wiretap) On(inner transport.Transport) transport.Transport {
	return &tapped{Transport: inner, tap: w}
}

// Set selects the messages to drop and to refuse. A nil function selects none.
func (w *Wiretap) Set(lose, refuse func(m *node.Message) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lose, w.refuse = lose, refuse
}

// Observe calls f with each message that is delivered. Calls of f never overlap.
func (w *Wiretap) Observe(f func(m *node.Message)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = f
}

// Lost returns the number of messages that were dropped or refused.
func (w *Wiretap) Lost() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lost
}

// Granters returns the sorted names of the members whose grants the node has received for its
// latest request and has not yielded. A node's grant to itself is not a message, and is omitted.
func (w *Wiretap) Granters(name, lock string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.grants[requestKey{name, lock}]
	if c == nil {
		return nil
	}
	return slices.Sorted(slices.Values(c.members))
}

// sending reports whether a message is forwarded, and whether it is refused.
func (w *Wiretap) sending(m *node.Message) (on, refused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.grants[requestKey{m.From, m.Lock}]
	if c != nil && m.Type == node.MsgYield && c.id == m.ID {
		c.members = slices.DeleteFunc(c.members, func(name string) bool { return name == m.To })
	}
	refused = w.refuse != nil && w.refuse(m)
	dropped := !refused && w.lose != nil && w.lose(m)
	on = !refused && !dropped
	if !on {
		w.lost++
	}
	return on, refused
}

func (w *Wiretap) delivered(m *node.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen != nil {
		w.seen(m)
	}
	if m.Type != node.MsgGrant {
		return
	}
	key := requestKey{m.To, m.Lock}
	c := w.grants[key]
	if c == nil || c.id.Counter < m.ID.Counter {
		c = &grantSet{id: m.ID}
		w.grants[key] = c
	}
	if c.id == m.ID && !slices.Contains(c.members, m.From) {
		c.members = append(c.members, m.From)
	}
}

// tapped is the transport of one node with a wiretap on it.
type tapped struct {
	transport.Transport
	tap     *Wiretap
	handler transport.Handler
}

// Start implements transport.Transport.
func (t *tapped) Start(h transport.Handler) error {
	t.handler = h
	return t.Transport.Start(tappedHandler{h, t.tap})
}

// Send implements transport.Transport.
func (t *tapped) Send(m node.Message) {
	on, refused := t.tap.sending(&m)
	switch {
	case on:
		t.Transport.Send(m)
	case refused:
		t.handler.PeerRefused(m.To)
	}
}

// tappedHandler shows the wiretap each message that a node receives.
type tappedHandler struct {
	transport.Handler
	tap *Wiretap
}

// Deliver implements transport.Handler.
func (h tappedHandler) Deliver(m node.Message) {
	h.tap.delivered(&m)
	h.Handler.Deliver(m)
}
