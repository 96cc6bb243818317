package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"syscall"
	"time"
)

// link is the connection of a hold to one agent. After a restart the hold has a new one.
type link struct {
	cancel context.CancelFunc
	answer *http.Response
	lines  *lineReader
	body   *io.PipeWriter
	socket syscall.RawConn // nil: it has none
	opened time.Duration   // before the hello was sent
}

// connect sends a hello, and returns once the agent has accepted it, or has been silent for so long.
func (c *Client) connect(ctx context.Context, target *url.URL, hello Hello, silence time.Duration) (*link, error) {
	ctx, cancel := context.WithCancel(ctx)
	reader, writer := io.Pipe()
	l := &link{cancel: cancel, body: writer, opened: c.clock()}
	request, err := c.request(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: l.gotConn}), http.MethodPost, target, reader)
	if err != nil {
		cancel()
		return nil, err
	}
	go func() { _ = l.write(hello) }() // if it fails, so does the request
	timer := time.AfterFunc(silence, cancel)
	// A request that ends waits for whoever writes its body.
	context.AfterFunc(ctx, func() { _ = reader.CloseWithError(context.Canceled) })
	l.answer, err = c.http.Do(request) // hangUp closes its body
	if err == nil {
		l.lines = newLineReader(l.answer.Body, MaxResponseLine)
		if l.answer.StatusCode == http.StatusOK && timer.Stop() {
			return l, nil
		}
		text, _ := io.ReadAll(io.LimitReader(l.answer.Body, MaxResponseLine)) // the timer still bounds that
		err = readError(l.answer.Status, text)
		_ = l.answer.Body.Close()
	}
	onTime := timer.Stop()
	cancel()
	if _, said := errors.AsType[*Error](err); !said && !onTime {
		return nil, &UnreachableError{Addr: c.addr, Silent: silence}
	}
	return nil, c.failure(err)
}

func (l *link) gotConn(info httptrace.GotConnInfo) {
	conn := info.Conn
	if watched, ok := conn.(*watchedConn); ok {
		conn = watched.Conn
		go func() {
			<-watched.closed
			_ = l.body.Close()
		}()
	}
	if socket, ok := conn.(syscall.Conn); ok {
		l.socket, _ = socket.SyscallConn() // nil when that fails
	}
}

// watchedConn tells when it is closed. If an agent ends before it answers, net/http closes the
// connection, but reports nothing until the request's body has ended. A caller that waited for
// its timeout instead would miss the next agent.
type watchedConn struct {
	net.Conn

	closed <-chan struct{}
	tell   context.CancelFunc
}

// Close implements net.Conn.
func (c *watchedConn) Close() error {
	defer c.tell()
	return c.Conn.Close()
}

func (l *link) write(v any) error { return json.NewEncoder(l.body).Encode(v) }

func (l *link) hangUp() {
	l.cancel()
	_ = l.body.Close()
	_ = l.answer.Body.Close()
}

// comeBack looks for the next agent until the deadline, and reports whether the hold goes on there.
func (h *Hold) comeBack(ctx context.Context, name string, hello Hello) bool {
	const pause = 100 * time.Millisecond
	if !h.newestLease().Resumable {
		return false
	}
	h.mu.Lock()
	h.away = true
	h.mu.Unlock()
	h.hangUp()
	for h.Remaining() > 0 {
		next, err := h.client.connect(ctx, h.client.lockURL(name, claimSuffix), hello, h.Remaining())
		if err == nil {
			h.moveTo(next)
			return true
		}
		if refusal, ok := errors.AsType[*Error](err); ok && refusal.Code != CodeClosed && refusal.Code != CodeOverloaded {
			return false
		}
		select {
		case <-time.After(min(pause, h.Remaining())):
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// moveTo goes on with the next agent, and repeats what the former one may have missed.
func (h *Hold) moveTo(next *link) {
	h.sending.Lock()
	h.mu.Lock()
	h.link, h.err, h.away, h.backAt = next, nil, false, h.client.clock()
	h.pings, h.sent[0] = 0, next.opened
	h.mu.Unlock()
	go func() { // the agent may want to be read first
		defer h.sending.Unlock()
		for _, u := range h.wishes {
			_ = next.write(u) // the reader notices a broken connection
		}
	}()
}

// wish sends an update that must reach this agent or a later one.
func (h *Hold) wish(u Update) {
	h.sending.Lock()
	defer h.sending.Unlock()
	if !slices.Contains(h.wishes, u) {
		h.wishes = append(h.wishes, u)
		_ = h.write(u) // the reader notices a broken connection
	}
}

// Interrupted reports whether an agent that may come back is away, or was within that time.
func (h *Hold) Interrupted(within time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.away || h.backAt != 0 && h.client.clock()-h.backAt < within
}

// Socket returns the newest connection to the agent, which may have ended; nil if it is not a socket.
func (h *Hold) Socket() syscall.RawConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.socket
}
