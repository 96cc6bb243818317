package server

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// serveLimited serves a handler on a real socket, and returns a function that connects to it.
func serveLimited(t *testing.T, handler http.Handler, secure bool) (dial func() (net.Conn, error)) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dial = func() (net.Conn, error) { return net.Dial("tcp", listener.Addr().String()) }
	var certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	if secure {
		cert, trust := certify(t, "127.0.0.1")
		certificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert, nil }
		dial = func() (net.Conn, error) { return tls.Dial("tcp", listener.Addr().String(), trust) }
	}
	server := newLimitedServer(handler, func() int { return 100 }, certificate, &Config{Log: logrus.New()})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.server.Close() })
	return dial
}

// headerLines returns n short lines with different keys.
func headerLines(n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "%x:\n", i)
	}
	return text.String()
}

func TestNoRequestWithTooManyLinesReachesAHandler(t *testing.T) {
	testsize.LeaveToCI(t)
	const head = "GET / HTTP/1.1\r\nHost: localhost\r\n"
	many := headerLines(2 * maxHeaderLines)
	for _, secure := range []bool{false, true} {
		dial := serveLimited(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			authenticateConn(w, r, "")
			if _, err := io.ReadAll(r.Body); err != nil {
				w.WriteHeader(http.StatusBadRequest)
			}
			if keys := len(r.Header) + len(r.Trailer); keys > maxHeaderLines {
				t.Errorf("a request has %d keys", keys)
			}
		}), secure)
		for name, test := range map[string]struct {
			request string
			want    int
		}{
			"the most lines":    {head + headerLines(maxHeaderLines-2) + "\r\n", 200},
			"one more":          {head + headerLines(maxHeaderLines-1) + "\r\n", 431},
			"no end":            {head + many, 431},
			"continuations":     {head + strings.Repeat("a:\n \n", maxHeaderLines) + "\r\n", 431},
			"behind a request":  {head + "\r\n" + head + many + "\r\n", 200},
			"many requests":     {strings.Repeat(head+"\r\n", maxHeaderLines), 200},
			"a line of 16 KiB":  {head + "a: " + strings.Repeat("a", 16<<10) + "\r\n\r\n", 431},
			"in a chunked body": {head + "Transfer-Encoding: chunked\r\n\r\n0\r\n" + many + "\r\n", 400},
		} {
			conn, err := dial()
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(conn, test.request)
			if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || response.StatusCode != test.want {
				t.Errorf("%s, TLS %t: got %+v and %v, want status %d", name, secure, response, err, test.want)
			}
			_ = conn.Close()
		}
	}
}

func TestLongHandshakeIsRefused(t *testing.T) {
	cert, trust := certify(t, "127.0.0.1")
	addr := "127.0.0.1" + serveOnLoopback(t, cert)
	for _, protocols := range []int{1, maxHandshakeBytes / 2} {
		trust.NextProtos = strings.Fields(strings.Repeat("a ", protocols))
		conn, err := tls.Dial("tcp", addr, trust)
		if err == nil {
			_ = conn.Close()
		}
		if (err == nil) != (protocols == 1) {
			t.Errorf("a hello with %d protocols: got %v", protocols, err)
		}
	}
}

// occupy opens connections that send a text and never end, and returns the number of those that the
// server has not closed yet.
func occupy(t *testing.T, dial func() (net.Conn, error), n int, text string) *atomic.Int64 {
	t.Helper()
	open := new(atomic.Int64)
	data := []byte(text)
	for range n {
		conn, err := dial()
		if err != nil {
			t.Fatal(err)
		}
		open.Add(1)
		synctest.Wait() // The backlog is limited.
		go func() {
			defer open.Add(-1)
			defer conn.Close()
			_, _ = conn.Write(data)
			for buffer := make([]byte, 256); err == nil; {
				_, err = conn.Read(buffer)
			}
		}()
	}
	return open
}

func memoryInUse() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

func TestMemoryBeforeAuthenticationIsBounded(t *testing.T) {
	testsize.LeaveToCI(t)
	const head = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n"
	const memoryBound = 80 << 20 // It includes the peers and their network.
	for name, text := range map[string]string{
		"silence":        "",
		"short lines":    head + headerLines(1500),
		"the most lines": head + headerLines(maxHeaderLines-3) + "a: " + strings.Repeat("a", maxHeaderBytes),
		"a slow body":    head + "Content-Length: 100\r\n\r\n",
		"keep-alive":     head + "\r\n",
		"pipelining":     strings.Repeat(head+"\r\n", 100),
		"the page":       "GET /ui HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"the leader":     "GET /leaderz?lock=x HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"any path":       "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			withFakeNode(t, func(t *testing.T, s *stubbedServer) {
				s.server.SetTokens(testToken)
				before := memoryInUse()
				open := occupy(t, func() (net.Conn, error) { return s.listener.dial(t.Context(), "", "") }, maxAnonymous+200, text)
				synctest.Sleep(burstPatience + time.Second)
				if grown := memoryInUse() - before; open.Load() > maxAnonymous || grown > memoryBound {
					t.Errorf("%d connections are open, and use %d MiB", open.Load(), grown>>20)
				}
				if code, _ := s.listener.raw(get("/v1/status", "Authorization: Bearer "+testToken)); code != 200 {
					t.Errorf("a caller with a token got status %d", code)
				}
				synctest.Sleep(idleTimeout + bodyTimeout)
				if open.Load() != 0 {
					t.Errorf("%d connections remain", open.Load())
				}
			})
		})
	}
}

// One caller is idle between two requests. The other is on another host, and is slow to send its
// first request.
func TestAnonymousPeersEvictNoCaller(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		network := lab.NewTCPNetwork(1, "agent", "flood", "far")
		addr := network.Machine("agent").Addr(7980)
		listener, _ := network.Machine("agent").Start().Listen("tcp", addr)
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { authenticateConn(w, r, "") })
		server := newLimitedServer(handler, func() int { return 12 }, nil, &Config{Log: logrus.New()})
		go func() { _ = server.Serve(listener) }()
		defer server.server.Close()
		from := func(host string) func() (net.Conn, error) {
			process := network.Machine(host).Start()
			return func() (net.Conn, error) { return process.Dial(t.Context(), "tcp", addr) }
		}
		request := func(who string, conn net.Conn) {
			_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
			if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
				t.Errorf("the %s caller: %v", who, err)
			}
		}
		idle, _ := from("flood")()
		request("idle", idle)
		slow, _ := from("far")()
		open := occupy(t, from("flood"), 100, "")
		synctest.Sleep(4 * time.Second)
		if open.Load() > 12 {
			t.Errorf("%d anonymous connections are open", open.Load())
		}
		request("idle", idle)
		request("slow", slow)
	})
}

// Each caller needs longer than idleGrace to complete its request, as on a busy or a distant host.
// The agent may be busy before that.
func TestBurstOfSlowCallersIsServed(t *testing.T) {
	testsize.LeaveToCI(t)
	const callers = 2 * maxAnonymous
	request := get("/v1/status", "Authorization: Bearer "+testToken)
	for _, busy := range []time.Duration{0, 2 * burstPatience} {
		withFakeNode(t, func(t *testing.T, s *stubbedServer) {
			s.server.SetTokens(testToken)
			for turns := s.server.http.limiter.turns; len(turns) < cap(turns); {
				turns <- struct{}{}
				time.AfterFunc(busy+time.Millisecond, func() { <-turns })
			}
			var served atomic.Int64
			for i := range callers {
				conn, err := s.listener.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				go func() {
					defer conn.Close()
					_, _ = io.WriteString(conn, request[:1])
					synctest.Sleep(busy + 3*idleGrace + time.Duration(i)*time.Millisecond)
					_, _ = io.WriteString(conn, request[1:])
					if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
						served.Add(1)
					}
				}()
				synctest.Wait() // The backlog is limited.
			}
			if synctest.Sleep(headerTimeout); served.Load() != callers {
				t.Errorf("busy for %v: %d of %d callers were served", busy, served.Load(), callers)
			}
		})
	}
}
