package transport

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// readBuffer holds a few dozen typical messages, so that one read returns many of them.
	readBuffer = 4 << 10
	// maxBatch limits the bytes in one write. It is large enough to amortize the system call, and
	// small enough that stale messages are dropped from the queue instead of reaching a slow
	// receiver.
	maxBatch = 64 << 10
	// maxIdleBuffer is the capacity that an empty buffer may retain. A member can have 16,384
	// connections, so larger buffers would add up.
	maxIdleBuffer = 16 << 10
	// maxUnansweredWrites is the number of writes that a live peer may leave without any reply.
	maxUnansweredWrites = 8
)

// link is a connection that has completed its handshake.
type link struct {
	t       *TCP
	conn    net.Conn
	br      *bufio.Reader
	peer    string // the node name at the other end
	inbound bool   // whether the other end dialed
	client  bool   // whether the other end is a client
	q       *queue // messages to send; an outbound link uses its dialer's queue
	once    sync.Once
	dead    chan struct{} // closed by close
	began   time.Time
	// outdated is signaled when the credentials of either end are out of date. The dialer then opens
	// another connection, and closes superseded.
	outdated, superseded chan struct{}
	// awaitingSince is the time of the first write after the latest read, in nanoseconds since
	// began. It is zero if nothing has been written since that read.
	awaitingSince atomic.Int64
	// unansweredWrites counts the writes since the latest read.
	unansweredWrites atomic.Int64
	// process is the incarnation that sent the latest message, or nil before the first message.
	process atomic.Pointer[node.Incarnation]

	writing async.Mutex // held during a write
	batch   []byte      // guarded by writing
	header  sentHeader  // guarded by writing
}

func newLink(t *TCP, conn net.Conn, br *bufio.Reader, name string, inbound bool, q *queue) *link {
	return &link{
		t:          t,
		conn:       conn,
		br:         br,
		peer:       name,
		inbound:    inbound,
		q:          q,
		began:      time.Now(),
		dead:       make(chan struct{}),
		writing:    async.NewMutex(),
		outdated:   make(chan struct{}, 1),
		superseded: make(chan struct{}),
	}
}

// unanswered returns how long ago the oldest unanswered write happened, or zero if there is none.
func (l *link) unanswered() time.Duration {
	if since := l.awaitingSince.Load(); since != 0 {
		return time.Since(l.began) - time.Duration(since)
	}
	return 0
}

// silent reports whether the peer has left a write unanswered for too long.
func (l *link) silent() bool { return l.unanswered() >= l.t.limits.Load().Silence }

// mayBeLate reports whether a recent overload can explain the peer's silence.
func (l *link) mayBeLate() bool {
	at := l.t.lateAt.Load()
	return at != nil && time.Since(*at) < lateWindow && l.unanswered() < lateSilence
}

// abandoned reports whether the peer has ignored so many writes for so long that even an idle node
// gives up the connection. One write is no evidence, because some messages get no reply.
func (l *link) abandoned() bool {
	return l.unanswered() >= l.t.limits.Load().IdleBackoffMax && l.unansweredWrites.Load() >= maxUnansweredWrites
}

// serve reads and writes messages until the connection is closed or superseded.
func (t *TCP) serve(l *link) {
	if !t.addLink(l) {
		l.close()
		return
	}
	t.recheckNew(l)
	t.wg.Go(l.read)
	l.write()
	if t.removeLink(l) {
		t.handler.PeerGone(l.peer)
	}
}

// close closes the connection, which stops its reader and writer. It may be called more than once.
func (l *link) close() {
	l.once.Do(l.end)
}

// end does the work of close. It must run through l.once.
func (l *link) end() {
	_ = l.conn.Close() // The connection is abandoned, so an error is irrelevant.
	close(l.dead)
}

// read delivers messages until the connection is closed. A corrupt or malformed frame closes the
// connection, because the next frame boundary can no longer be trusted. The peer then dials again.
func (l *link) read() {
	defer l.close()
	dec := Decoder{From: l.peer, To: l.t.cfg.Name}
	var buf []byte
	count := &l.t.count
	for {
		payload, err := readFrame(l.conn, l.br, buf, l.t.limits.Load().Read)
		if err != nil {
			switch {
			case errors.Is(err, errDamaged):
				count.add(&count.total.Damaged, 1)
			case errors.Is(err, ErrInvalidFrame), errors.Is(err, io.ErrUnexpectedEOF):
				count.add(&count.total.DecodeErrors, 1)
			}
			return
		}
		l.unansweredWrites.Store(0)
		if l.awaitingSince.Swap(0) != 0 && !l.inbound && l.q.nonEmpty() {
			l.q.wake() // The peer responds again, so send the messages that were held back.
		}
		buf = payload
		if cap(buf) > maxIdleBuffer {
			buf = nil // The payload stays valid for this iteration.
		}
		m, isMessage, err := dec.Next(payload)
		if !count.received(payload, isMessage, err) {
			return
		}
		l.q.corked.Store(l.inbound)
		if isMessage {
			l.deliver(m)
		}
		if l.inbound && !frameBuffered(l.br) && !l.flushReplies() {
			return
		}
	}
}

// flushReplies writes the replies to the messages of one read in a single batch, which is faster
// than waking the writer. Only the accepting end does this. If both readers wrote, each could block
// until the other one reads.
func (l *link) flushReplies() bool {
	l.q.corked.Store(false)
	return l.flush()
}

// deliver passes a message to the handler if the connection may carry it. The dialing end sends
// requests and the accepting end sends replies. A message has no names on the wire, so no node can
// send one under another name than that in its hello.
//
// A client may not claim a directory ID, because the core accepts configurations from any sender
// that has one. A client cannot send replies, because it accepts no connections.
func (l *link) deliver(m node.Message) {
	gossip := m.Type == node.MsgGossip // Only members gossip, and gossip carries no incarnation.
	membersOnly := gossip || m.Directory != 0
	wrongDirection := m.Type.FromMember() == l.inbound
	wrongRole := membersOnly && l.client
	if wrongDirection || wrongRole {
		l.t.count.add(&l.t.count.total.Misaddressed, 1)
		return
	}
	if async.IsClosed(l.t.closing) {
		return
	}
	last := l.process.Load()
	sameProcess := last != nil && *last == m.FromIncarnation
	if !gossip && !sameProcess {
		process := m.FromIncarnation
		l.process.Store(&process)
	}
	l.t.handler.Deliver(m)
}

// write sends queued messages until the connection is closed or superseded, or the transport
// closes.
func (l *link) write() {
	for l.flush() {
		select {
		case <-l.q.ready:
		case <-l.dead:
			return
		case <-l.superseded:
			l.t.wg.Go(l.linger)
			return
		case <-l.t.closing:
			l.finish()
			return
		}
	}
	l.close()
}

// linger closes a superseded connection after the peer's last replies have arrived on it. It first
// lets the peer register the new connection, because the peer would otherwise consider this node
// gone.
func (l *link) linger() {
	defer l.close()
	defer context.AfterFunc(l.t.ctx, l.close)()
	limits := l.t.limits.Load()
	if !async.Wait(limits.Drain, l.dead) && closeWrite(l.conn) == nil {
		async.Wait(limits.Read, l.dead)
	}
}

// flush writes all queued messages in batches. It returns false if the connection has failed.
func (l *link) flush() bool {
	l.writing.Lock()
	defer l.writing.Unlock()
	count := &l.t.count
	for {
		if !l.inbound && l.silent() && !l.t.idle.Load() && !async.IsClosed(l.t.closing) {
			return true // The peer is silent, so keep the messages for a connection that works.
		}
		var frames int
		now := time.Now()
		l.batch, frames = l.q.take(l.batch[:0], &l.header, now)
		if frames == 0 {
			l.q.noteWritten() // take may have dropped frames.
			if cap(l.batch) > maxIdleBuffer {
				l.batch = nil
			}
			return true
		}
		l.awaitingSince.CompareAndSwap(0, int64(now.Sub(l.began))+1)
		l.unansweredWrites.Add(1)
		err := l.conn.SetWriteDeadline(now.Add(l.t.limits.Load().Write))
		if err == nil {
			_, err = l.conn.Write(l.batch)
		}
		if err != nil {
			l.header = nil // It may be lost, and another goroutine may write before the link closes.
			count.add(&count.total.DroppedBroken, frames)
			return false
		}
		count.sent(frames, len(l.batch))
		l.q.noteWritten()
	}
}

// awaitWritten blocks until the first n frames of the queue have been written, or the link is
// closed. It reports false if expiry receives first.
func (l *link) awaitWritten(n int, expiry <-chan time.Time) bool {
	for write := l.q.nextWrite(n); write != nil; write = l.q.nextWrite(n) {
		select {
		case <-write:
		case <-l.dead:
			return true
		case <-expiry:
			return false
		}
	}
	return true
}

// finish flushes the queue, half-closes the connection and waits for the peer to close it. A full
// close could send a reset, which would make the peer discard a Goodbye that it has not read yet.
// TCP.Close limits the wait by closing the link.
func (l *link) finish() {
	defer l.close()
	if !l.flush() || closeWrite(l.conn) != nil {
		return
	}
	<-l.dead
}
