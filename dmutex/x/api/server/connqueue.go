package server

import (
	"bytes"
	"io"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// A flood of new connections can exceed what the agent is able to parse, let alone to serve. Most
// callers would then have left before their turn. A new connection that begins with an acquire call
// or a TLS handshake therefore waits unparsed, in the order of package admission, and is closed
// there if its peer leaves. Each host has its own queue.
//
// Other requests skip this queue. So do the handshakes of dmutex's own clients, which may need the
// connection to renew a lease.

const (
	// maxQueuedConns limits the connections in the queue. Further ones wait in the kernel's
	// backlog.
	maxQueuedConns = 4096
	// The queue passes on one connection of each host per connPause while the calls that wait for
	// admission need more than longBacklog. Further calls would only wait at a higher cost.
	connPause   = 20 * time.Millisecond
	longBacklog = 2 * time.Second
)

// isAbandoned reports whether the peer of a new connection has left after sending nothing, an
// acquire call, or the start of a TLS handshake, which no request can precede.
//
// During a flood, most connections in the kernel's backlog are abandoned. Closing them without a
// goroutine shortens the wait of holders that need a new connection.
func (c *conn) isAbandoned() bool {
	input, left := sockets.PeekAbandoned(c.socket.Conn)
	if !left {
		return false
	}
	return len(input) == 0 || c.usesTLS() || isAcquire(input)
}

// awaitConnQueue receives the first input of a connection, and blocks until that input may be
// processed. It fails if the peer leaves first.
func (c *conn) awaitConnQueue(first []byte) error {
	l := c.limiter
	timeout := headerTimeout // After that time, the caller must get a response.
	switch {
	case !c.usesTLS() && !isAcquire(first), c.usesTLS() && bytes.Contains(first, []byte(wire.ClientProtocol)):
		return nil
	case c.usesTLS():
		timeout = idleTimeout // A refusal would need the handshake too.
	}
	in := newScreenedInput(c.socket, c.socket.Conn.Read, nil)
	free, ok := l.queue.Take(c.source, &admission.Call{Admit: in.wake})
	if !ok {
		resume := c.socket.suspendGrace()
		ok = in.await(timeout)
		resume()
		c.socket.unread = in.data
		_ = c.socket.SetWriteDeadline(time.Now().Add(headerTimeout)) // If this fails, so does the write.
	}
	switch {
	case in.left:
		free()
		return io.EOF
	case !ok:
		free()
		in.resetDeadline() // The turn may have come just after the timeout.
	case l.api != nil && l.api.unadmitted.ExpectedWait("") > longBacklog:
		time.AfterFunc(connPause, free)
	default:
		c.socket.afterTurn.Store(&free)
	}
	return nil
}

// isAcquire reports whether the input begins with the request line of an acquire call.
func isAcquire(input []byte) bool {
	line, _, _ := bytes.Cut(input, []byte("\r\n"))
	target, isHTTP := bytes.CutSuffix(line, []byte("HTTP/1.1"))
	isPost := bytes.HasPrefix(target, []byte("POST "))
	return isHTTP && isPost && bytes.HasSuffix(bytes.TrimSpace(target), []byte("/acquire"))
}
