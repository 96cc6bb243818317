package dmutex

import (
	"slices"
	"sync"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
)

// wiretap observes every message of a world, and can drop or refuse it.
type wiretap struct {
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

func newWiretap() *wiretap { return &wiretap{grants: make(map[requestKey]*grantSet)} }

func (w *wiretap) on(inner transport.Transport) transport.Transport {
	return &tapped{Transport: inner, tap: w}
}

// set selects the messages to drop and to refuse. A nil function selects none.
func (w *wiretap) set(lose, refuse func(m *node.Message) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lose, w.refuse = lose, refuse
}

// watch calls f with each message that is delivered. Calls of f never overlap.
func (w *wiretap) watch(f func(m *node.Message)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = f
}

func (w *wiretap) countLost() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lost
}

// granters returns the sorted names of the members whose grants the node has received for its
// latest request and has not yielded. A node's grant to itself is not a message, and is omitted.
func (w *wiretap) granters(name, lock string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := w.grants[requestKey{name, lock}]
	if c == nil {
		return nil
	}
	return slices.Sorted(slices.Values(c.members))
}

// sending reports whether a message is forwarded, and whether it is refused.
func (w *wiretap) sending(m *node.Message) (on, refused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c := w.grants[requestKey{m.From, m.Lock}]; c != nil && m.Type == node.MsgYield && c.id == m.ID {
		c.members = slices.DeleteFunc(c.members, func(name string) bool { return name == m.To })
	}
	refused = w.refuse != nil && w.refuse(m)
	on = !refused && (w.lose == nil || !w.lose(m))
	if !on {
		w.lost++
	}
	return on, refused
}

func (w *wiretap) delivered(m *node.Message) {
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
	if c == nil || c.id != m.ID && c.id.Counter < m.ID.Counter {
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
	tap     *wiretap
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

type tappedHandler struct {
	transport.Handler
	tap *wiretap
}

// Deliver implements transport.Handler.
func (h tappedHandler) Deliver(m node.Message) {
	h.tap.delivered(&m)
	h.Handler.Deliver(m)
}
