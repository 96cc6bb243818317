package dmutexhttp_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
)

const (
	token = "a-token-of-a-test-0123456789"
	ttl   = 15 * time.Second
)

// embeddedAPI adds a handler and its callers to the node n01 of a cluster, as a program would.
type embeddedAPI struct {
	t       *testing.T
	cluster *dmutextest.Cluster
	node    *dmutex.Node
	handler *dmutexhttp.Handler
	log     *testutil.Log

	listen func(port uint16) net.Listener
	dial   func(ctx context.Context, network, addr string) (net.Conn, error)

	addr   string // The address at which the API is served.
	client *http.Client
	served chan error // The result of Serve. It is nil if the handler is mounted.
}

// withAPI runs f with a handler that is not served yet, in a cluster of three members and in virtual
// time. The bubble fails if a goroutine remains after the cluster has closed.
func withAPI(t *testing.T, opts dmutexhttp.Options, f func(t *testing.T, api *embeddedAPI)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := new(testutil.Log)
		cluster := dmutextest.NewMemory(t, dmutextest.Options{Config: func(name string) dmutex.Config {
			cfg := dmutex.Config{Credentials: dmutex.Insecure()}
			cfg.LeaseTTL = ttl
			if name == "n01" {
				cfg.Slog = slog.New(slog.NewTextHandler(log, nil))
			}
			return cfg
		}})
		api := newEmbeddedAPI(t, cluster, opts)
		api.log = log
		defer api.client.CloseIdleConnections()
		f(t, api)
	})
}

func newEmbeddedAPI(t *testing.T, cluster *dmutextest.Cluster, opts dmutexhttp.Options) *embeddedAPI {
	api := &embeddedAPI{t: t, cluster: cluster, node: cluster.Node("n01")}
	var err error
	if api.handler, err = dmutexhttp.NewHandler(api.node, opts); err != nil {
		t.Fatal(err)
	}
	machine := lab.NewTCPNetwork(1, "host").Machine("host")
	process := machine.Start()
	api.dial = process.Dial
	api.listen = func(port uint16) net.Listener {
		l, err := process.Listen("tcp", machine.Addr(port))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	api.client = &http.Client{Transport: &http.Transport{DialContext: api.dial}}
	return api
}

// bothWays runs f with a handler that has its own listener, and with one that is mounted.
func bothWays(t *testing.T, f func(t *testing.T, api *embeddedAPI)) {
	t.Helper()
	for name, serve := range map[string]func(*embeddedAPI){
		"Serve":     (*embeddedAPI).serve,
		"ServeHTTP": func(api *embeddedAPI) { api.addr = api.mount(80, &http.Server{Handler: api.handler}) },
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, dmutexhttp.Options{Tokens: []string{token}}, func(t *testing.T, api *embeddedAPI) {
				serve(api)
				f(t, api)
			})
		})
	}
}

func (api *embeddedAPI) serve() {
	l := api.listen(7980)
	api.addr = l.Addr().String()
	api.served = make(chan error, 1)
	go func() { api.served <- api.handler.Serve(l) }()
}

// mount runs a server of the program until the test ends, and returns its address.
func (api *embeddedAPI) mount(port uint16, server *http.Server) string {
	l := api.listen(port)
	go server.Serve(l)
	api.t.Cleanup(func() {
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
func (api *embeddedAPI) call(method, path, body string, headers ...string) reply {
	request, err := http.NewRequestWithContext(api.t.Context(), method, "http://"+api.addr+path, strings.NewReader(body))
	if err != nil {
		api.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+token)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		request.Header.Set(name, value)
	}
	response, err := api.client.Do(request)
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
func (api *embeddedAPI) want(status int, method, path, body string, headers ...string) reply {
	api.t.Helper()
	r := api.call(method, path, body, headers...)
	if r.status != status {
		api.t.Fatalf("%s %s: got %d %.300s, want %d", method, path, r.status, r.text, status)
	}
	return r
}

// start makes a call in the background, and waits until it blocks.
func (api *embeddedAPI) start(method, path, body string) <-chan reply {
	result := make(chan reply, 1)
	go func() { result <- api.call(method, path, body) }()
	time.Sleep(100 * time.Millisecond)
	return result
}

func (r reply) with(fields string) string { return fmt.Sprintf(`{"secret":%q%s}`, r.Secret, fields) }

// isFree reports whether another member can acquire a lock at once.
func (api *embeddedAPI) isFree(name string) bool {
	lease, err := api.cluster.Node("n02").Mutex(name).TryLock(api.t.Context())
	return err == nil && lease.Unlock() == nil
}
