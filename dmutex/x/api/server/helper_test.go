package server

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	testTTL  = 3 * time.Second
	testBoot = "boot-1"
	apiPort  = 7980
)

// newClock returns a clock that starts at one hour, so that no reading is near zero.
func newClock() func() time.Duration {
	began := time.Now()
	return func() time.Duration { return time.Hour + time.Since(began) }
}

func quietLog() *logrus.Logger {
	log := logrus.New()
	log.SetOutput(io.Discard)
	return log
}

// testListener is the listener of a process of its own.
type testListener struct {
	net.Listener

	t       *testing.T
	process *lab.Process
}

func listen(t *testing.T, machine *lab.Machine, port uint16) *testListener {
	process := machine.Start()
	listener, err := process.Listen("tcp", machine.Addr(port))
	if err != nil {
		t.Fatal(err)
	}
	return &testListener{Listener: listener, t: t, process: process}
}

// dial connects to the listener from the same machine, whatever the address is.
func (l *testListener) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return l.process.Dial(ctx, network, l.Addr().String())
}

// testAgent is a running server.
type testAgent struct {
	*Server

	listener *testListener
	served   chan error // The result of Serve.
}

// serveAgent starts a server, whose responses must all be valid according to openapi.json.
func serveAgent(listener *testListener, cfg Config) *testAgent {
	a := &testAgent{Server: New(cfg), listener: listener, served: make(chan error, 1)}
	a.http.server.Handler = checked(listener.t, a.http.server.Handler)
	go func() { a.served <- a.Serve(listener) }()
	return a
}

func keepNode() error { return nil }

// raw sends the text of a request unchanged, and returns the status and the body of the response.
func (l *testListener) raw(request string) (int, string) {
	l.t.Helper()
	conn, err := l.dial(l.t.Context(), "", "")
	if err != nil {
		l.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Minute)); err != nil { // The response must end.
		l.t.Fatal(err)
	}
	// The server may respond before it has read everything.
	go func() { _, _ = io.WriteString(conn, request) }()
	method, _, _ := strings.Cut(request, " ")
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: method})
	if err != nil {
		l.t.Fatalf("no response to %.80q: %v", request, err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		l.t.Fatalf("body of the response to %.80q: %v", request, err)
	}
	return response.StatusCode, string(body)
}

// post returns the text of a POST request. The target is a lock's name, a slash, and a call.
func post(target, body string, headers ...string) string {
	lines := append([]string{"POST /v1/locks/" + target + " HTTP/1.1", "Host: 127.0.0.1:7980"}, headers...)
	return strings.Join(lines, "\r\n") + "\r\nContent-Length: " + strconv.Itoa(len(body)) + "\r\n\r\n" + body
}
