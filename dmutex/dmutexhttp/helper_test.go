package dmutexhttp_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	token = "a-token-of-a-test-0123456789"
	ttl   = 15 * time.Second
)

// site is the HTTP API of n01 in a cluster of three members, in virtual time.
type site struct {
	t       *testing.T
	cluster *dmutextest.Cluster
	node    *dmutex.Node
	handler *dmutexhttp.Handler
	log     *logBuffer

	listen func(port uint16) net.Listener
	dial   func(ctx context.Context, network, addr string) (net.Conn, error)

	addr   string // The address at which the API is served.
	client *http.Client
	served chan error // The result of Serve. It is nil if the handler is mounted.
}

type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// atSite runs f with a handler that is not served yet. The bubble fails if a goroutine remains
// after the cluster has closed.
func atSite(t *testing.T, opts dmutexhttp.Options, f func(t *testing.T, s *site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, log: new(logBuffer)}
		s.cluster = dmutextest.NewMemory(t, dmutextest.Options{Config: func(name string) dmutex.Config {
			cfg := dmutex.Config{Credentials: dmutex.Insecure()}
			cfg.LeaseTTL = ttl
			if name == "n01" {
				cfg.Slog = slog.New(slog.NewTextHandler(s.log, nil))
			}
			return cfg
		}})
		s.node = s.cluster.Node("n01")
		var err error
		if s.handler, err = dmutexhttp.NewHandler(s.node, opts); err != nil {
			t.Fatal(err)
		}
		machine := lab.NewTCPNetwork(1, "host").Machine("host")
		process := machine.Start()
		s.dial = process.Dial
		s.listen = func(port uint16) net.Listener {
			l, err := process.Listen("tcp", machine.Addr(port))
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		s.client = &http.Client{Transport: &http.Transport{DialContext: s.dial}}
		defer s.client.CloseIdleConnections()
		f(t, s)
	})
}

// bothWays runs f with a handler that has its own listener, and with one that is mounted.
func bothWays(t *testing.T, f func(t *testing.T, s *site)) {
	t.Helper()
	for name, serve := range map[string]func(*site){
		"Serve":     (*site).serve,
		"ServeHTTP": func(s *site) { s.addr = s.mount(80, &http.Server{Handler: s.handler}) },
	} {
		t.Run(name, func(t *testing.T) {
			atSite(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, s *site) {
				serve(s)
				f(t, s)
			})
		})
	}
}

func (s *site) serve() {
	l := s.listen(7980)
	s.addr = l.Addr().String()
	s.served = make(chan error, 1)
	go func() { s.served <- s.handler.Serve(l) }()
}

// mount runs a server of the program until the test ends, and returns its address.
func (s *site) mount(port uint16, server *http.Server) string {
	l := s.listen(port)
	go server.Serve(l)
	s.t.Cleanup(func() {
		_ = server.Close()
		time.Sleep(time.Second) // net/http lingers on a connection with an unread body.
	})
	return l.Addr().String()
}

// reply is the response to any call.
type reply struct {
	Code, Secret, Index string
	Resumable           bool
	ValidMS             int64                   `json:"valid_ms"`
	StepDown            struct{ Draining bool } `json:"step_down"`

	status int // It is zero if the call has failed.
	text   string
}

// call sends a request with the token. Each header is a name and a value, separated by ": ".
func (s *site) call(method, path, body string, headers ...string) reply {
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.addr+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+token)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		request.Header.Set(name, value)
	}
	response, err := s.client.Do(request)
	if err != nil {
		return reply{text: err.Error()}
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	r := reply{status: response.StatusCode, text: string(text)}
	_ = json.Unmarshal(text, &r) // Not all responses are JSON.
	return r
}

// want is like call, but requires a status.
func (s *site) want(status int, method, path, body string, headers ...string) reply {
	s.t.Helper()
	r := s.call(method, path, body, headers...)
	if r.status != status {
		s.t.Fatalf("%s %s: got %d %.300s, want %d", method, path, r.status, r.text, status)
	}
	return r
}

// start makes a call in the background, and waits until it blocks.
func (s *site) start(method, path, body string) <-chan reply {
	result := make(chan reply, 1)
	go func() { result <- s.call(method, path, body) }()
	time.Sleep(100 * time.Millisecond)
	return result
}

func (r reply) with(fields string) string { return fmt.Sprintf(`{"secret":%q%s}`, r.Secret, fields) }

// isFree reports whether another member can acquire a lock at once.
func (s *site) isFree(name string) bool {
	lease, err := s.cluster.Node("n02").Mutex(name).TryLock(s.t.Context())
	return err == nil && lease.Unlock() == nil
}
