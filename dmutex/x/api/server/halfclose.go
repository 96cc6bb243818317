package server

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

// net/http cancels the context of a request when it reads the end of the caller's stream. But a
// caller that has only shut down its sending side, as "nc -N" does, still waits for its response.
// Only a write tells the two cases apart: the kernel of a caller that has left answers it with a
// reset, which makes the next write fail. The server therefore probes the connection with the first
// bytes of the response, which are the same for all responses. If the caller leaves after the last
// probe, only the keepalives of TCP cause a reset. An empty write then reports it.

// probeBytes is the beginning of every response. Each probe sends one byte.
const probeBytes = "HTTP/1."

// firstProbePause is the pause after the second probe. Each pause is probeBackoff times as long as
// the previous one, so the last probe allows for a round trip of four seconds.
const (
	firstProbePause = time.Millisecond
	probeBackoff    = 8
)

// resetCheckInterval is the time between two empty writes after the last probe.
const resetCheckInterval = time.Second

// connKey is the context key of a request's connection.
type connKey struct{}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// allowHalfClose gives each request a context that ends only when the caller has left.
func allowHalfClose(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := connOf(r)
		if conn == nil {
			next.ServeHTTP(w, r)
			return
		}
		ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
		defer cancel()
		p := &probingWriter{
			ResponseWriter: w,
			conn:           conn,
			isHead:         r.Method == http.MethodHead,
			responding:     make(chan struct{}),
			probed:         make(chan struct{}),
		}
		p.stop = context.AfterFunc(r.Context(), func() {
			if !p.probe() {
				cancel()
			}
		})
		next.ServeHTTP(p, r.WithContext(ctx))
		p.finish()
	})
}

// probingWriter writes a response whose first bytes may have been sent as probes.
type probingWriter struct {
	http.ResponseWriter

	conn       *conn
	isHead     bool          // The response has no body.
	stop       func() bool   // It reports true if it has prevented the call of probe.
	responding chan struct{} // Closed by WriteHeader.
	probed     chan struct{} // Closed when probe returns.
	sent       int           // The number of bytes that probe has sent.
}

// probe returns true when the response begins, and false if the caller leaves before that.
func (p *probingWriter) probe() bool {
	defer close(p.probed)
	var pause time.Duration
	for ; p.sent < len(probeBytes); p.sent++ {
		if p.sent > 1 {
			pause = max(firstProbePause, pause*probeBackoff)
		}
		if pause > 0 && async.Wait(pause, p.responding) {
			return true
		}
		if !accepts(p.conn, []byte{probeBytes[p.sent]}) {
			return false
		}
	}
	for !async.Wait(resetCheckInterval, p.responding) {
		if !accepts(p.conn.socket, nil) { // TLS does not pass an empty write on.
			return false
		}
	}
	return true
}

// accepts writes data, and reports whether that has succeeded.
func accepts(conn net.Conn, data []byte) bool {
	_ = conn.SetWriteDeadline(time.Now().Add(headerTimeout)) // If this fails, so does Write.
	_, err := conn.Write(data)
	return err == nil
}

// WriteHeader implements [http.ResponseWriter]. net/http cannot omit the bytes of the probes, so
// after a probe, the response goes directly to the connection and ends with it.
func (p *probingWriter) WriteHeader(code int) {
	if async.IsClosed(p.responding) {
		return
	}
	close(p.responding)
	if !p.stop() {
		<-p.probed
	}
	if p.sent == 0 {
		p.ResponseWriter.WriteHeader(code)
		return
	}
	_, _, _ = http.NewResponseController(p.ResponseWriter).Hijack() // It fails only for HTTP/2.
	_ = p.conn.SetWriteDeadline(time.Now().Add(headerTimeout))
	p.Header().Set("Connection", "close")
	var head bytes.Buffer
	fmt.Fprintf(&head, "HTTP/1.1 %d %s\r\n", code, http.StatusText(code))
	_ = p.Header().Write(&head) // Writing to a buffer cannot fail.
	head.WriteString("\r\n")
	_, _ = p.conn.Write(head.Bytes()[p.sent:]) // An error means that the caller has left.
}

// Write implements [http.ResponseWriter].
func (p *probingWriter) Write(body []byte) (int, error) {
	p.WriteHeader(http.StatusOK)
	switch {
	case p.sent == 0:
		return p.ResponseWriter.Write(body)
	case p.isHead:
		return len(body), nil
	}
	return p.conn.Write(body)
}

// finish ends the response.
func (p *probingWriter) finish() {
	p.WriteHeader(http.StatusOK)
	if p.sent > 0 {
		_ = p.conn.Close()
	}
}

// Unwrap lets [http.ResponseController] reach the connection.
func (p *probingWriter) Unwrap() http.ResponseWriter { return p.ResponseWriter }
