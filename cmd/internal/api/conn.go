package api

import (
	"container/list"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// This file bounds the memory and the CPU time that one connection can use before a handler sees
// its request. listener.go bounds the number of connections.

const (
	// maxHeaderBytes limits a request line and its header. net/http allows 4 KiB more.
	maxHeaderBytes = 8 << 10
	// maxHeaderLines limits the lines of a header. net/http needs about 100 bytes for each line,
	// however short it is, and has no such limit.
	maxHeaderLines = 128
	// maxHandshakeBytes limits what a peer may send during the TLS handshake.
	maxHandshakeBytes = 8 << 10
)

// conn is a connection that a [connLimiter] has accepted.
type conn struct {
	net.Conn // The socket, or the TLS connection on top of it.

	socket  net.Conn
	limiter *connLimiter
	source  string // The IP address of the peer.

	// Only Read uses these fields.
	handshake *handshakeSocket // It is nil without TLS, and after the handshake.
	lines     lineCounter

	wasAnonymous bool // The latest request had no valid token. Only handlers use this field.

	// graceEnd is the Unix time in nanoseconds from which the limiter may close the connection,
	// unless it has been authenticated.
	graceEnd atomic.Int64

	// The mutex of the limiter guards these fields.
	anonymous     *list.Element // The entry in connLimiter.anonymous, or nil.
	authenticated bool
	prefix        string // The prefix whose share an authenticated connection counts against.
}

// connOf returns the connection of a request, or nil. Some tests have no connection.
func connOf(r *http.Request) *conn {
	c, _ := r.Context().Value(connKey{}).(*conn)
	return c
}

// Read implements [net.Conn]. The first call performs the TLS handshake.
func (c *conn) Read(p []byte) (int, error) {
	if c.handshake != nil {
		err := c.handshake.run()
		c.handshake = nil
		if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil {
			refuseInPlainText(c.socket, http.StatusBadRequest, "Client sent an HTTP request to an HTTPS server.")
		}
		if err != nil {
			c.limiter.log.Debugf("http: TLS handshake error from %s: %v", c.source, err)
			return 0, io.EOF
		}
	}
	if c.lines.isOverLimit() {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(p)
	c.lines.count(p[:n])
	if c.lines.isOverLimit() {
		refuseInPlainText(c.Conn, http.StatusRequestHeaderFieldsTooLarge,
			fmt.Sprintf("The request has too many lines: send at most %d.", maxHeaderLines))
		_ = c.CloseWrite() // net/http must not add a response of its own.
		return 0, io.EOF
	}
	return n, err
}

// CloseWrite shuts down the sending side. net/http calls it if a request is partly unread.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// refuseInPlainText responds to a request that net/http will not see.
func refuseInPlainText(to net.Conn, code int, text string) {
	accepts(to, fmt.Appendf(nil, "HTTP/1.0 %d %s\r\nContent-Length: %d\r\n\r\n%s\n", code, http.StatusText(code), len(text)+1, text))
}

// lineCounter counts the lines since the last empty line. It does not know where a request begins,
// so the few lines of a body count toward the next header.
type lineCounter struct {
	lines  int
	length int  // The bytes of the current line.
	last   byte // The last of those bytes.
}

func (lc *lineCounter) isOverLimit() bool { return lc.lines > maxHeaderLines }

func (lc *lineCounter) count(data []byte) {
	for _, b := range data {
		switch {
		case lc.isOverLimit():
			return
		case b != '\n':
			lc.length++
			lc.last = b
			continue
		case lc.length == 0, lc.length == 1 && lc.last == '\r':
			lc.lines = 0
		default:
			lc.lines++
		}
		lc.length = 0
	}
}

// handshakeSocket is the socket below a TLS connection. During the handshake, it limits the input,
// and makes the handshakes take turns at computing. A flood of handshakes would otherwise delay the
// renewals of leases.
type handshakeSocket struct {
	net.Conn

	conn      *conn
	secure    *tls.Conn
	remaining int  // The number of bytes that the peer may still send.
	hasTurn   bool // The handshake has an element in connLimiter.turns.
	done      bool
}

// useTLS puts a TLS connection on top of the socket.
func (c *conn) useTLS(config *tls.Config) {
	c.handshake = &handshakeSocket{Conn: c.socket, conn: c, remaining: maxHandshakeBytes}
	c.handshake.secure = tls.Server(c.handshake, config)
	c.Conn = c.handshake.secure
}

// run performs the handshake. The read deadline of the first request applies to it.
func (h *handshakeSocket) run() error {
	_ = h.SetWriteDeadline(time.Now().Add(headerTimeout)) // If this fails, so does the handshake.
	err := h.secure.Handshake()                           //nolint:noctx // The deadlines end it.
	h.endTurn()
	h.done = true
	return errors.Join(err, h.SetWriteDeadline(time.Time{}))
}

// Read implements [net.Conn].
func (h *handshakeSocket) Read(p []byte) (int, error) {
	if h.done {
		return h.Conn.Read(p)
	}
	h.endTurn()
	if h.remaining == 0 {
		return 0, fmt.Errorf("the handshake has more than %d bytes", maxHandshakeBytes)
	}
	n, err := h.Conn.Read(p[:min(len(p), h.remaining)])
	h.remaining -= n
	if err == nil {
		h.awaitTurn()
	}
	return n, err
}

// Write implements [net.Conn].
func (h *handshakeSocket) Write(p []byte) (int, error) {
	h.endTurn()
	return h.Conn.Write(p)
}

// awaitTurn blocks until the handshake may compute. The peer is not to blame for that wait, so its
// grace period is suspended meanwhile.
func (h *handshakeSocket) awaitTurn() {
	began := time.Now()
	h.conn.graceEnd.Add(int64(time.Hour))
	h.conn.limiter.turns <- struct{}{}
	h.conn.graceEnd.Add(int64(time.Since(began) - time.Hour))
	h.hasTurn = true
}

func (h *handshakeSocket) endTurn() {
	if h.hasTurn {
		h.hasTurn = false
		<-h.conn.limiter.turns
	}
}
