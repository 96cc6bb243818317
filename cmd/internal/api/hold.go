package api

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Hold is a lock that an agent holds for this process, or a wait for it. From [Client.Lock]
// on it reads what the agent says, and pings the agent while the lock is held, until the
// connection ends; with [Hello].Secret a held lock goes on with the next agent after a restart.
// Its methods may be called by several goroutines; a value of a channel goes to one of them.
type Hold struct {
	*link // follow replaces it, under sending and mu

	client *Client
	stop   context.CancelFunc // ends the search for the next agent

	waiting chan Facts // this and the next three keep the newest value
	held    chan struct{}
	losing  chan State
	grouped chan struct{}
	closing chan struct{} // closed
	lost    chan struct{} // closed
	over    chan struct{} // closed

	sending sync.Mutex // one line at a time
	wishes  []Update   // the group and the release, once they were sent

	mu       sync.Mutex
	pings    uint64
	sent     [pingsKept]time.Duration // when ping n was sent, at n modulo the length
	deadline time.Duration
	warnedOf time.Duration // the deadline at the newest KindLosing
	lease    State         // the newest KindHeld
	last     State
	err      error
	away     bool          // the agent has left, and no other has taken the hold
	backAt   time.Duration // when one last did
}

// pingsKept bounds the pings that are not answered yet. One that is answered
// later than this many others is of no use.
const pingsKept = 64

// Lock asks for the lock, and returns once the agent has accepted the request: after 10 s at
// most, and no later than the wait that hello allows and [LateAnswer]. Then [Hold.Held] or
// [Hold.Over] says what becomes of it. Close the hold in the end. The end of ctx ends the
// request, at any time. The error is an *UnreachableError, or an *Error of the agent.
func (c *Client) Lock(ctx context.Context, name string, hello Hello) (*Hold, error) {
	h, err := c.open(ctx, name, hello)
	if err != nil {
		return nil, err
	}
	ctx, h.stop = context.WithCancel(ctx)
	go h.follow(func() bool { return h.comeBack(ctx, name, hello) })
	return h, nil
}

// open is Lock for a caller that reads and pings by itself.
func (c *Client) open(ctx context.Context, name string, hello Hello) (*Hold, error) {
	l, err := c.connect(ctx, c.lockURL(name, ""), hello, answerTimeout(hello))
	if err != nil {
		return nil, err
	}
	h := &Hold{
		link: l, client: c, stop: func() {},
		waiting: make(chan Facts, 1), held: make(chan struct{}, 1), losing: make(chan State, 1), grouped: make(chan struct{}, 1),
		closing: make(chan struct{}), lost: make(chan struct{}), over: make(chan struct{}),
	}
	h.sent[0] = l.opened
	return h, nil
}

// LateAnswer is how long after a limited wait an agent has answered, unless it hangs: it ends
// the wait itself, and says why.
const LateAnswer = 500 * time.Millisecond

// answerTimeout is how long an agent may take to accept a request.
func answerTimeout(hello Hello) time.Duration {
	const longest, ofTry = 10 * time.Second, 5 * time.Second
	switch {
	case hello.Try:
		return ofTry
	case hello.WaitMS != nil:
		return min(longest, time.Duration(min(*hello.WaitMS, longest.Milliseconds()))*time.Millisecond+LateAnswer)
	}
	return longest
}

// follow reads what the agent says, until the connection ends for good.
func (h *Hold) follow(comeBack func() bool) {
	defer close(h.over)
	startPings := sync.OnceFunc(func() { go h.keepPinging() })
	closeClosing := sync.OnceFunc(func() { close(h.closing) })
	for {
		state, err := h.next()
		if err != nil { // the agent may have saved the hold, and died before it could say so
			state.State = KindRestarting
		}
		switch state.State {
		case KindRestarting:
			if h.TTL() > 0 {
				newest(h.held, struct{}{}) // the deadline may have moved
			}
			if !comeBack() {
				return
			}
		case KindWaiting:
			newest(h.waiting, state.Facts)
		case KindHeld:
			startPings()
			newest(h.held, struct{}{})
		case KindGrouped:
			newest(h.grouped, struct{}{})
		case KindLosing:
			if state.Reason == ReasonClosing {
				closeClosing()
			} else {
				newest(h.losing, state)
			}
		case KindLost:
			close(h.lost)
			return
		case KindReleased, KindFailed, KindDone:
			return
		}
	}
}

// newest sends v to c, which has room for one value, in place of what waits there.
func newest[T any](c chan T, v T) {
	for {
		select {
		case c <- v:
			return
		default:
		}
		select {
		case <-c:
		default:
		}
	}
}

// keepPinging tells the agent now and each T/8 that this process lives.
func (h *Hold) keepPinging() {
	ticker := time.NewTicker(h.TTL() / 8)
	defer ticker.Stop()
	for {
		_ = h.ping() // it fails while the agent is away
		select {
		case <-ticker.C:
		case <-h.over:
			return
		}
	}
}

// next blocks until the agent says something, and returns an error when the connection has
// ended.
func (h *Hold) next() (State, error) {
	var state State
	err := h.lines.next(&state)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err != nil:
		h.err = err
		return State{}, err
	case state.State == KindHeld:
		state.Token = max(state.Token, h.lease.Token) // the next agent tells it a little later
		h.lease = state
		h.renewLocked(state)
	case state.State == KindRestarting:
		h.renewLocked(state)
	case state.State == KindLosing:
		h.warnedOf = h.deadline
	case state.State == KindGrouped: // says nothing of the lock
		return state, nil
	}
	h.last = state
	return state, nil
}

// renewLocked notes a deadline. The agent's reading counts as it is when both clocks are
// the same one; that also shows in the agent having written it after the ping
// that it names and before now. Otherwise the time left counts from that ping.
func (h *Hold) renewLocked(state State) {
	now := h.client.clock()
	if state.Ping > h.pings || state.Ping+pingsKept <= h.pings {
		return // a ping that was never sent, or so old that its time is gone
	}
	sent := h.sent[state.Ping%pingsKept]
	deadline := sent + time.Duration(state.RemainingNS)
	written := time.Duration(state.DeadlineNS - state.RemainingNS)
	if state.BootID != "" && state.BootID == h.client.bootID && sent <= written && written <= now {
		deadline = time.Duration(state.DeadlineNS)
	}
	h.deadline = max(h.deadline, deadline)
}

// Waiting gets what is known of the lock while others have it.
func (h *Hold) Waiting() <-chan Facts { return h.waiting }

// Held gets a value when the lock is held, when it is renewed, and when its token is known.
func (h *Hold) Held() <-chan struct{} { return h.held }

// Losing gets a warning when the lock is not renewed.
func (h *Hold) Losing() <-chan State { return h.losing }

// Closing is closed when the agent shuts down: the lock is held until Deadline, and no longer.
func (h *Hold) Closing() <-chan struct{} { return h.closing }

// Lost is closed when the agent says that the lock is lost.
func (h *Hold) Lost() <-chan struct{} { return h.lost }

// Over is closed when nothing more comes: Last says why. A lock that was held may be held
// until Deadline all the same.
func (h *Hold) Over() <-chan struct{} { return h.over }

// Last returns the newest thing that the agent said of the lock, and an error when the
// connection ended before all was said.
func (h *Hold) Last() (State, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last, h.err
}

// Deadline returns until when, on the client's clock, the lock is held for certain, as far
// as the agent has said; 0 before it is held. It only moves up.
func (h *Hold) Deadline() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.deadline
}

// Remaining returns for how long the lock is still held for certain; negative when that is
// over.
func (h *Hold) Remaining() time.Duration { return h.Deadline() - h.client.clock() }

// RenewedLate reports whether the agent has warned of a deadline that is still to come, and has
// moved it since: a caller that had begun to end its work by then has lost the lock all the same.
func (h *Hold) RenewedLate() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.client.clock() < h.warnedOf && h.warnedOf < h.deadline
}

// TTL returns T, for which a lease is renewed; 0 before the lock is held.
func (h *Hold) TTL() time.Duration { return time.Duration(h.newestLease().TTLMS) * time.Millisecond }

// Token returns the fencing token, if [Hello] asked for it; 0 while there is none.
func (h *Hold) Token() uint64 { return h.newestLease().Token }

// Mark returns what tells this hold from all others of the lock, see [Holder].
func (h *Hold) Mark() string { return h.newestLease().Hold }

func (h *Hold) newestLease() State {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease
}

// ping tells the agent that this caller lives. It blocks while the agent does not read.
func (h *Hold) ping() error {
	h.sending.Lock()
	defer h.sending.Unlock()
	h.mu.Lock()
	h.pings++
	n := h.pings
	h.sent[n%pingsKept] = h.client.clock()
	h.mu.Unlock()
	return h.write(Update{Ping: n})
}

// Group names the process group that will work under the lock. The group must
// not start before Group has returned nil: only then has the agent taken note.
func (h *Hold) Group(g Group) error {
	h.wish(Update{Group: g})
	select {
	case <-h.grouped:
		return nil
	case <-h.over:
		return errors.New("the connection to the agent has ended")
	}
}

// Release gives the lock back, or ends the wait, and blocks until the agent says that it is
// done, for patience at most: an agent that does not answer sees later that this process is
// gone.
func (h *Hold) Release(patience time.Duration) { h.end(Update{Release: true}, patience) }

// GiveUp is Release after work that was broken off, see [Update].Lost.
func (h *Hold) GiveUp(patience time.Duration) { h.end(Update{Release: true, Lost: true}, patience) }

// Finish is Release after work that is done, see [Update].Done. It reports whether the
// agent has answered, or is gone: Last says which.
func (h *Hold) Finish(patience time.Duration) bool {
	return h.end(Update{Release: true, Done: true}, patience)
}

func (h *Hold) end(u Update, patience time.Duration) bool {
	go h.wish(u) // Close ends it at the latest
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-h.over:
		return true
	case <-timer.C:
		return false
	}
}

// Close ends the connection and stops looking for the next agent. It releases nothing.
func (h *Hold) Close() {
	h.stop()
	h.mu.Lock()
	l := h.link
	h.mu.Unlock()
	l.hangUp()
}
