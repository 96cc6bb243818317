package api

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// session is one request for one lock, from the wish to the end. Its fields
// belong to the goroutine of run.
type session struct {
	cfg   *ServerConfig
	log   logrus.FieldLogger
	name  string
	hello Hello
	out   *lineWriter

	updates <-chan Update   // what the caller says
	gone    <-chan struct{} // closed when the connection has ended
	closing <-chan struct{} // closed when the server shuts down; nil if resumable

	resumable bool         // it outlives a restart
	saving    *atomic.Bool // see Server

	inputEnded <-chan struct{} // closed when the caller sends nothing more

	watched  bool          // the caller's processes can be seen
	ping     uint64        // the last ping; 0: the hello
	lastPing time.Duration // when it came
}

// newSession starts the goroutine that reads the caller's lines; it ends with the
// request.
func newSession(s *Server, r *http.Request, name string, hello Hello, lines *lineReader, out *lineWriter) *session {
	if hello.PID == 1 {
		// The first process of some container. Here that number is another's, or the one that
		// all orphans belong to: only pings tell whether such a caller lives.
		hello.PID, hello.PIDStart = 0, 0
	}
	updates := make(chan Update)
	gone := make(chan struct{})
	inputEnded := make(chan struct{})
	go func() {
		fault := readUpdates(lines, updates, r.Context().Done())
		close(inputEnded)
		if fault != nil {
			select {
			case updates <- Update{fault: fault}:
			case <-r.Context().Done():
			}
		}
		<-r.Context().Done() // a body that ends leaves the connection open
		close(gone)
	}()
	closing := s.closing
	if s.resumable(hello) {
		closing = nil
	}
	return &session{
		cfg: &s.cfg, log: s.cfg.Log.WithField(logfield.Lock, name), name: name, hello: hello, out: out,
		updates: updates, gone: gone, inputEnded: inputEnded, closing: closing, resumable: s.resumable(hello), saving: &s.saving,
		watched: s.sees(hello), lastPing: s.cfg.Clock(),
	}
}

// sees reports whether the caller is a process of this machine, visible from
// here: in another PID namespace the same number is another process.
func (s *Server) sees(hello Hello) bool {
	return hello.PID != 0 && hello.BootID != "" && hello.BootID == s.cfg.BootID &&
		hello.PIDStart != 0 && s.cfg.Processes.StartTime(hello.PID) == hello.PIDStart
}

// readUpdates passes the caller's lines on until the body ends (nil), or a line is wrong.
func readUpdates(lines *lineReader, updates chan<- Update, done <-chan struct{}) *Error {
	for {
		var u Update
		err := lines.next(&u)
		if err == nil {
			err = u.check()
		}
		if err != nil {
			fault, _ := errors.AsType[*Error](err) // else the body or the connection has ended
			return fault
		}
		if u == (Update{}) {
			continue
		}
		select {
		case updates <- u:
		case <-done:
			return nil
		}
	}
}

// run serves the request to its end.
func (s *session) run(ctx context.Context) {
	// The connection's end must not end a hold: ctx only carries values from here.
	if lease := s.acquire(context.WithoutCancel(ctx)); lease != nil {
		newHold(s, lease).keep()
	}
}

// linger reads what the caller still sends, until it ends. The server closes the
// connection after that; bytes that come later would reset it, and the reset would take
// the last line from a caller that has not read it yet.
func (s *session) linger() {
	const atMost = time.Second
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	for {
		select {
		case <-s.updates:
		case <-s.inputEnded:
			return
		case <-timer.C:
			return
		}
	}
}

// outcome is how a wait ended: with a lease, an error, or work that was done already.
type outcome struct {
	lease Lease
	err   error
	done  bool
}

// acquire waits for the lock and tells how it goes. It returns nil when there is
// nothing to hold; the caller knows then.
func (s *session) acquire(ctx context.Context) Lease {
	ctx, cancel := s.limitWait(ctx)
	defer cancel()
	waiting := make(chan Facts, 1)
	result := make(chan outcome, 1)
	go func() { result <- s.lock(ctx, func(w dmutex.Waiting) { newest(waiting, waitingFacts(w)) }) }()
	var last *State // set once the wait is over early: what to tell the caller
	giveUp := func(state State) {
		if last == nil {
			last = &state
		}
		cancel()
	}
	gone := s.gone
	for {
		select {
		case out := <-result:
			return s.acquired(out, last)
		case facts := <-waiting:
			s.out.write(State{State: KindWaiting, Facts: facts})
		case u := <-s.updates:
			s.onUpdate(u, giveUp)
		case <-gone:
			gone = nil
			giveUp(State{State: KindReleased})
		case <-s.closing:
			s.closing = nil
			giveUp(errClosing().state())
		}
	}
}

// lock gets the lock, unless the work under it was done already.
func (s *session) lock(ctx context.Context, waiting func(dmutex.Waiting)) outcome {
	lease, err := s.cfg.Node.Lock(ctx, s.name, s.hello, waiting)
	if err != nil {
		return outcome{err: err}
	}
	s.leaveNote(lease, note{})
	if s.hello.OnceMS == 0 {
		return outcome{lease: lease}
	}
	if s.hello.Try { // who looked, and died, is in the way for T(1+d)
		const atMost = 10 * time.Second // the caller of a try does not wait for long
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, min(2*s.cfg.TTL, atMost))
		defer cancel()
	}
	done, err := lease.WasDone(ctx)
	if s.interrupted(err) && !s.hello.Try { // the caller keeps its turn, and the next agent looks again
		select {
		case <-lease.Context().Done():
		case <-ctx.Done():
		}
	}
	select {
	case <-lease.Context().Done():
		if suspended(lease) {
			return outcome{err: errClosing()}
		}
		return outcome{lease: lease} // the caller hears of the loss as if it had just got the lock
	default:
	}
	if done || err != nil {
		s.unlock(lease)
		lease = nil
	}
	return outcome{lease: lease, err: err, done: done}
}

// longestWait bounds what a caller may ask for: more would overflow a Duration.
const longestWait = 365 * 24 * time.Hour

// limitWait returns the context of the wait.
func (s *session) limitWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if s.hello.WaitMS == nil {
		return context.WithCancel(ctx)
	}
	wait := min(*s.hello.WaitMS, longestWait.Milliseconds())
	return context.WithTimeout(ctx, time.Duration(wait)*time.Millisecond)
}

// onUpdate takes what a caller may say while it waits.
func (s *session) onUpdate(u Update, giveUp func(State)) {
	switch {
	case u.fault != nil:
		giveUp(u.fault.state())
	case u.Release:
		giveUp(State{State: KindReleased})
	case u.Ping != 0:
		s.pinged(u.Ping)
	default:
		giveUp(badRequest("a group can be told once the lock is held").state())
	}
}

func (s *session) pinged(n uint64) {
	s.lastPing = s.cfg.Clock()
	s.ping = max(s.ping, n)
}

// acquired ends the wait. A lock that came just when the caller had given up was
// never told to it, so nobody works under it.
func (s *session) acquired(out outcome, last *State) Lease {
	switch {
	case last != nil:
		if out.lease != nil {
			s.unlock(out.lease)
		}
		s.out.write(*last)
		return nil
	case out.err != nil:
		s.out.write(ErrorOf(out.err).state())
		return nil
	case out.done:
		s.out.write(State{State: KindDone})
		return nil
	}
	return out.lease
}

// unlock reports false if the lease is left to the next agent instead.
func (s *session) unlock(lease Lease) bool {
	err := lease.Unlock()
	if errors.Is(err, dmutex.ErrSuspended) {
		return false
	}
	if err != nil {
		s.log.WithError(err).Info("the lock was over before it was released")
	}
	return true
}
