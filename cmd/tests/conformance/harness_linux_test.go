//go:build slow

package conformance

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab/openapi"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	root = "../../.."
	// name is the name of the lock. Each of its parts needs escaping.
	name = "x/../a b?%2F#é"
	// patience limits the wait for an event that must happen. It is not a measurement.
	patience = time.Minute
)

// call is a request of the client that has arrived at a proxy.
type call struct {
	http.ResponseWriter

	kind    string // The last segment of the path. A watch counts as "renew".
	proxy   string // The address of the proxy.
	request *http.Request
	body    []byte
	arrived time.Time

	leases   []wire.LeaseKey // The leases of a call of POST /v1/renew, or of the set that it names.
	namesSet bool
}

func isUnderTest(key wire.LeaseKey) bool { return key.Lock == name }

// fault handles a call in place of the agent.
type fault func(*call)

// trial is one client and one agent, with proxies between them that inject faults.
type trial struct {
	t       testing.TB
	agents  *fleet.Fleet
	api     *openapi.Description // Each response of the agent must be valid.
	driver  *fleet.Process
	input   io.Writer
	answers chan string

	hideResumable atomic.Bool // The proxies report every lease as not resumable.
	sets          sync.Map    // The leases of each set that the agent has named.

	mu       sync.Mutex
	fault    fault
	calls    []*call
	promised time.Time // No response to the client allows it a later deadline.
}

// surroundings are the optional parts of a trial.
type surroundings struct {
	env []string    // Further variables of the driver.
	tls *tls.Config // It turns on TLS at the proxies.
}

// newTrial starts proxies in front of the only agent of a fleet, and a driver that takes each proxy
// for an agent.
func newTrial(t testing.TB, agents *fleet.Fleet, driver []string, proxies int, around surroundings) *trial {
	t.Helper()
	api, err := openapi.Read(root + "/docs/reference/openapi.json")
	r := &trial{t: t, agents: agents, api: api, answers: make(chan string, 1)}
	r.must(err)
	r.fault = r.pass
	var addresses []string
	for range proxies {
		addresses = append(addresses, r.startProxy(around.tls))
	}
	cmd := exec.Command(driver[0], append(slices.Clone(driver[1:]), name)...)
	cmd.Dir = root
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "DMUTEX_") || strings.HasPrefix(strings.ToLower(v), "no_proxy=")
	})
	cmd.Env = append(cmd.Env, driverVariable+"=1", "DMUTEX_API="+strings.Join(addresses, ","),
		"http_proxy=http://127.0.0.1:1", "NODE_USE_ENV_PROXY=1", "PYTHONPATH=dmutex/contrib/python/src", "PYTHONUTF8=1")
	cmd.Env = append(cmd.Env, around.env...)
	r.input, err = cmd.StdinPipe()
	r.must(err)
	output, err := cmd.StdoutPipe()
	r.must(err)
	r.driver, err = r.agents.Run(cmd)
	r.must(err)
	t.Cleanup(func() { _ = r.driver.Kill() })
	go func() {
		defer close(r.answers)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			r.answers <- lines.Text()
		}
	}()
	return r
}

// startProxy returns the address of a new proxy.
func (r *trial) startProxy(config *tls.Config) string {
	proxy := httptest.NewUnstartedServer(r)
	r.t.Cleanup(proxy.Close)
	if config == nil {
		proxy.Start()
		return proxy.Listener.Addr().String()
	}
	proxy.TLS = config
	proxy.StartTLS()
	return proxy.URL
}

func (r *trial) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// ServeHTTP is the handler of the proxies.
func (r *trial) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	c := &call{ResponseWriter: w, proxy: request.Host, request: request, arrived: time.Now()}
	c.kind = strings.Replace(path.Base(request.URL.Path), "watch", "renew", 1)
	if c.kind == "value" && request.Method == http.MethodPut { // A client may read before it writes.
		c.kind = "write"
	}
	c.body, _ = io.ReadAll(request.Body)
	var several wire.RenewAllRequest
	_ = json.Unmarshal(c.body, &several)
	c.leases = several.Leases
	if listed, ok := r.sets.Load(several.Set); ok && several.Set != "" {
		c.leases, c.namesSet = listed.([]wire.LeaseKey), true
	}
	r.mu.Lock()
	r.calls = append(r.calls, c)
	handle := r.fault
	r.mu.Unlock()
	handle(c)
}

// forward sends a call to the agent. The status is 0 if the agent does not respond.
func (r *trial) forward(c *call) (code int, body []byte) {
	request, _ := http.NewRequest(c.request.Method, "http://"+r.agents.API("n1")+c.request.RequestURI, bytes.NewReader(c.body))
	request.Header = c.request.Header
	request.Close = true
	response, err := http.DefaultClient.Do(request) // The agent does not learn that the client has left.
	if err != nil {
		return 0, nil
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if invalid := r.api.Check(request, response.StatusCode, body); err == nil && invalid != nil {
		r.t.Error(invalid)
	}
	return response.StatusCode, body
}

// respond sends a response to the client, with a field that no client knows.
func (r *trial) respond(c *call, code int, body []byte) {
	if code == 0 {
		disconnect(c)
	}
	var lease wire.LeaseResponse
	var several wire.RenewAllResponse
	_ = json.Unmarshal(body, &lease)
	_ = json.Unmarshal(body, &several)
	if i := slices.IndexFunc(c.leases, isUnderTest); i >= 0 && i < len(several.Leases) && several.Leases[i].Lease != nil {
		lease = *several.Leases[i].Lease
	} else if i >= 0 && several.Common != nil {
		lease = *several.Common
	}
	r.sets.Store(several.Set, c.leases)
	r.mu.Lock()
	if deadline := c.arrived.Add(time.Duration(lease.ValidMS) * time.Millisecond); lease.ValidMS > 0 && deadline.After(r.promised) {
		r.promised = deadline
	}
	r.mu.Unlock()
	if r.hideResumable.Load() {
		body = regexp.MustCompile(`"resumable": ?true`).ReplaceAll(body, []byte(`"resumable":false`))
	}
	c.WriteHeader(code)
	c.Write(bytes.Replace(body, []byte(`{"`), []byte(`{"future":[1],"`), 1))
}

// pass is the absence of a fault.
func (r *trial) pass(c *call) {
	code, body := r.forward(c)
	r.respond(c, code, body)
}

// loseResponse lets the agent serve a call, and then breaks the connection.
func (r *trial) loseResponse(c *call) {
	r.forward(c)
	disconnect(c)
}

// slowLink returns a fault that delays each request and each response by half of the round trip.
func (r *trial) slowLink(roundTrip time.Duration) fault {
	return func(c *call) {
		time.Sleep(roundTrip / 2)
		code, body := r.forward(c)
		time.Sleep(roundTrip / 2)
		r.respond(c, code, body)
	}
}

// reply returns a fault that responds without asking the agent. A client may renew one lease with either call.
func (r *trial) reply(code int, body string) fault {
	return func(c *call) {
		if code == http.StatusOK && c.leases != nil {
			r.respond(c, code, []byte(`{"leases":[{"lease":`+body+`}]}`))
			return
		}
		r.respond(c, code, []byte(body))
	}
}

func disconnect(*call) { panic(http.ErrAbortHandler) }

func hang(c *call) { <-c.request.Context().Done() }

// drip sends a response that never ends, so fast that no read times out.
func drip(c *call) {
	for c.request.Context().Err() == nil {
		c.Write([]byte(" "))
		_ = http.NewResponseController(c.ResponseWriter).Flush()
		time.Sleep(10 * time.Millisecond)
	}
}

// inject applies the faults to the next calls of one kind, and the last fault to all further ones.
// An empty kind stands for all calls.
func (r *trial) inject(kind string, faults ...fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fault = func(c *call) {
		next := r.pass
		r.mu.Lock()
		if kind == "" || c.kind == kind {
			next = faults[0]
			faults = faults[min(1, len(faults)-1):]
		}
		r.mu.Unlock()
		next(c)
	}
}

// seen returns the calls of one kind that have arrived.
func (r *trial) seen(kind string) []*call {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.calls), func(c *call) bool { return c.kind != kind })
}

func (r *trial) deadline() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.promised
}

// awaitDeadline returns when all validity that the client has been promised has passed.
func (r *trial) awaitDeadline() {
	r.t.Helper()
	poll.Until(r.t, patience, "the deadline passes", func() bool { return time.Now().After(r.deadline()) })
}

func (r *trial) send(command string) { fmt.Fprintln(r.input, command) }

// answer returns the driver's next answer.
func (r *trial) answer() string {
	r.t.Helper()
	select {
	case answer, ok := <-r.answers:
		if !ok {
			r.t.Fatalf("the driver has exited: %s", r.driver.Stderr())
		}
		return answer
	case <-time.After(patience):
		r.t.Fatalf("the driver does not answer: %s", r.driver.Stderr())
		return ""
	}
}

// expect sends a command and checks its answer. A stall can cause a failure, but not a success.
func (r *trial) expect(command, want string) {
	r.t.Helper()
	r.send(command)
	got := r.answer()
	reporter := r.t
	if got != "ok" {
		reporter = stall.Timing(r.t)
	}
	if got != want {
		reporter.Fatalf("%s: the client answers %q, want %q", command, got, want)
	}
}

// expectError sends a command, whose error must contain a word.
func (r *trial) expectError(command, word string) {
	r.t.Helper()
	r.send(command)
	if got := r.answer(); !strings.HasPrefix(got, "error:") || !strings.Contains(got, word) {
		stall.Timing(r.t).Fatalf("%s: the client answers %q, want an error with %q", command, got, word)
	}
}

// rival acquires the lock directly at the agent.
func (r *trial) rival(wait time.Duration) (*client.Lease, error) {
	lease, err := r.agents.Client("n1").Lock(r.t.Context(), name, client.Options{MaxWait: wait})
	if err == nil {
		r.t.Cleanup(func() { _ = lease.Unlock(context.Background()) })
	}
	return lease, err
}

// takeOver waits until a rival holds the lock.
func (r *trial) takeOver() *client.Lease {
	r.t.Helper()
	lease, err := r.rival(patience)
	r.must(err)
	return lease
}

// expectFree checks that a rival acquires the lock sooner than an expiry would allow.
func (r *trial) expectFree() {
	r.t.Helper()
	if _, err := r.rival(time.Second); err != nil {
		stall.Timing(r.t).Fatalf("the lock is not free: %v", err)
	}
}

// expectHeldFor checks that the client keeps the lock from a rival, and then releases it.
func (r *trial) expectHeldFor(d time.Duration) {
	r.t.Helper()
	if _, err := r.rival(d); err == nil {
		r.expect("check", "lost")
		stall.Timing(r.t).Fatal("a rival has acquired the lock")
	}
	r.expect("check", "ok")
	r.expect("release", "ok")
	r.expectFree()
}

func (r *trial) force() {
	r.t.Helper()
	if out, err := r.agents.On("n1", "unlock", "--force", "--yes", name).CombinedOutput(); err != nil {
		stall.Timing(r.t).Fatalf("%v: %s", err, out)
	}
}
