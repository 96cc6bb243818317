package server

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// Plain HTTP callers have no admission control of their own. A refusal by a handler costs a sixth
// of the CPU time of a lock, so a flood of them would leave no time for anything else. Leaving the
// flood in the kernel's backlog instead would lock out the status, and holders that reconnect.
//
// While many calls wait for admission, each connection therefore screens its requests before
// net/http sees them. A new acquire call waits or is refused there, and its connection stays open.
// The screen passes on whatever it does not fully understand, and the handlers check each request
// as usual.

const (
	// screenFrom is the number of waiting calls at which the screen begins. Below it, refusals are
	// rare, and parsing each request twice would cost more than it saves.
	screenFrom = 32
	// maxScreenedBytes limits the input that the screen reads for one request.
	maxScreenedBytes = 4 << 10
)

// screening is the state of one connection's screen. Only the connection's goroutine changes it.
type screening struct {
	atStart bool   // The next input begins a request.
	unread  []byte // The input that the screen has read, and net/http has not.
	permit  permit // The permit of the current request, until its handler takes it.
}

// takeScreenedPermit returns the permit that the screen has obtained for a request, or zero.
func takeScreenedPermit(ctx context.Context) (granted permit) {
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		granted, c.screening.permit = c.screening.permit, permit{}
	}
	return granted
}

// screen receives the first input of a request, and returns the input that net/http should read
// instead. That result is empty if the request has been refused.
func (s *Server) screen(c *conn, first []byte) ([]byte, error) {
	if !isAcquire(first) {
		return first, nil
	}
	in := newScreenedInput(c.socket, c.readInput, first)
	in.resetDeadline()
	call, keepAlive, ok := s.readCall(c, in)
	if !ok {
		return in.data, nil
	}
	c.socket.stopMetering()
	keepAlive = c.limiter.authenticate(c, call.prefix) && keepAlive
	c.limiter.track(c, http.StateActive)
	size := len(in.data)
	granted, err := s.awaitPermit(call, in)
	if err != nil {
		return nil, c.refuse(err, keepAlive && !in.left && len(in.data) == size)
	}
	c.screening.permit = granted
	return in.data, nil
}

// readCall reads the rest of a request. It returns false unless the input is exactly one new
// acquire call that its caller may make.
func (s *Server) readCall(c *conn, in *screenedInput) (call newCall, keepAlive, ok bool) {
	reader := bufio.NewReaderSize(in, len(in.data))
	r, err := http.ReadRequest(reader)
	if err != nil || r.Header.Get("Expect") != "" {
		return call, false, false
	}
	from := s.identify(r.WithContext(withConn(r.Context(), c)))
	to, name, err := s.findRoute(r)
	if err != nil || to.path != acquirePattern || from.IsRetired || from.Authorize(to.need(), name) != nil {
		return call, false, false
	}
	var request wire.AcquireRequest
	body, err := io.ReadAll(r.Body)
	if err == nil && len(body) > 0 {
		err = json.Unmarshal(body, &request)
	}
	isWhole := err == nil && reader.Buffered() == 0 && in.offset == len(in.data)
	isValid := min(request.WaitMS, request.PollMS) >= 0 && max(request.WaitMS, request.PollMS) <= maxWaitMS
	call = s.newCallOf(name, from.Scope.Prefix, &request, milliseconds(request.PollMS))
	return call, !r.Close, isWhole && isValid && !s.isRepetition(name, &request)
}

// refuse responds to a call that net/http will not see. It returns io.EOF if the connection ends.
func (c *conn) refuse(refusal error, keepAlive bool) error {
	body, _ := json.Marshal(bodyOf(refusal)) // An Error can always be encoded.
	connection := "close"
	if keepAlive {
		connection = "keep-alive"
	}
	code := statusOf(refusal)
	response := fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nConnection: %s\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\n\r\n%s\n", code, http.StatusText(code), connection, len(body)+1, body)
	if !accepts(c.Conn, response) || !keepAlive {
		return io.EOF
	}
	c.limiter.track(c, http.StateIdle)
	return errors.Join(c.SetWriteDeadline(time.Time{}), c.SetReadDeadline(time.Now().Add(idleTimeout)))
}

// screenedInput is the input of a connection that is being screened. It implements [blocker].
type screenedInput struct {
	conn   net.Conn // The connection whose read deadline interrupts read.
	read   func([]byte) (int, error)
	data   []byte // All input so far.
	offset int    // The length of the part of data that Read has returned.

	left bool // The peer has closed the connection while await was blocking.

	mu    sync.Mutex // It keeps wake from setting a deadline after await has returned.
	woken chan struct{}
}

func newScreenedInput(conn net.Conn, read func([]byte) (int, error), first []byte) *screenedInput {
	return &screenedInput{conn: conn, read: read, data: first, woken: make(chan struct{})}
}

// fill reads further input.
func (in *screenedInput) fill() error {
	if len(in.data) >= maxScreenedBytes {
		return io.ErrShortBuffer
	}
	in.data = slices.Grow(in.data, 1)
	n, err := in.read(in.data[len(in.data):cap(in.data)])
	in.data = in.data[:len(in.data)+n]
	return err
}

// Read implements [io.Reader].
func (in *screenedInput) Read(p []byte) (n int, err error) {
	if in.offset == len(in.data) {
		err = in.fill()
	}
	if bytes.Count(in.data, []byte("\n")) > maxHeaderLines { // http.ReadRequest has no such limit.
		return 0, io.ErrShortBuffer
	}
	n = copy(p, in.data[in.offset:])
	in.offset += n
	return n, err
}

func (in *screenedInput) wake() {
	in.mu.Lock()
	defer in.mu.Unlock()
	close(in.woken)
	_ = in.conn.SetReadDeadline(time.Now()) // If this fails, so does the read.
}

// await reads while it waits, so that a peer that has left gets no permit.
func (in *screenedInput) await(timeout time.Duration) bool {
	defer in.resetDeadline()
	if in.setDeadline(timeout) {
		return true
	}
	var err error
	for err == nil {
		err = in.fill()
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return async.IsClosed(in.woken)
	}
	in.left = true
	return false
}

// resetDeadline gives the peer the usual time for the rest of its request.
func (in *screenedInput) resetDeadline() { in.setDeadline(headerTimeout) }

// setDeadline sets the read deadline, and reports whether wake has been called.
func (in *screenedInput) setDeadline(timeout time.Duration) (woken bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	_ = in.conn.SetReadDeadline(time.Now().Add(timeout)) // If this fails, so does the read.
	return async.IsClosed(in.woken)
}
