package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	logtest "github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// site is an agent on n01 of a real cluster, in virtual time. Most tests use the lock x.
type site struct {
	*rig

	ttl       time.Duration // The members' lease TTL.
	stalled   atomic.Int64  // Nanoseconds that are added to the server's clock.
	stateDir  string
	tokens    []string // The API tokens of the next server.
	spec      specPart
	processes *fakeProcesses
	server    *Server
	listener  atomic.Pointer[testListener]
	client    *client.Client
	log       *logtest.Hook
	promises  sync.Map // The secrets of each *reply that has promised the lock.
	delays    sync.Map // The delay of each slow method of the node, by its name.
}

func atSite(t *testing.T, members int, withState bool, f func(t *testing.T, s *site)) {
	t.Helper()
	atSiteWithTTL(t, testTTL, members, withState, f)
}

func atSiteWithTTL(t *testing.T, ttl time.Duration, members int, withState bool, f func(t *testing.T, s *site)) {
	t.Helper()
	if withState && runtime.GOOS != "linux" {
		t.Skip("clean restarts need Linux")
	}
	inRig(t, func(t *testing.T, r *rig) {
		defer time.AfterFunc(10*time.Minute, func() { panic(t.Name() + " waits forever") }).Stop()
		s := &site{rig: r, ttl: ttl, spec: readSpec(t), processes: newFakeProcesses()}
		stateDirs := map[string]string{}
		if withState {
			s.stateDir = t.TempDir()
			stateDirs["n01"] = s.stateDir
		}
		r.startNodes(lab.Options{Nodes: members, NoStateDirs: !withState}, ttl, stateDirs)
		s.client = client.New(client.Config{Dial: s.dial, Clock: s.clock, BootID: testBoot})
		s.serve()
		defer s.stop()
		f(t, s)
	})
}

func (s *site) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.listener.Load().dial(ctx, network, addr)
}

func (s *site) serve() {
	log, cfg := quietLog(), s.configOf("n01")
	s.log = logtest.NewLocal(log)
	cfg.Node, cfg.Log, cfg.Tokens, cfg.BootID, cfg.Processes = checkedLocks{cfg.Node, s}, log, s.tokens, testBoot, s.processes
	cfg.Clock = func() time.Duration { return s.clock() + time.Duration(s.stalled.Load()) }
	a := s.startAgent("n01", cfg)
	s.server = a.Server
	s.listener.Store(a.listener)
}

func (s *site) closeNode() error { return s.cluster.Node("n01").Close(s.t.Context()) }

func (s *site) stop() {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	if err := s.server.Shutdown(ctx, s.closeNode); err != nil || s.cluster.Node("n01").Err() == nil {
		s.t.Errorf("Shutdown has not closed the node: %v", err)
	}
	time.Sleep(time.Second) // net/http lingers on a connection with an unread body.
	wantNothingLeft(s.t, s.server)
}

func (s *site) start() {
	if _, err := s.cluster.Restart("n01"); err != nil {
		s.t.Error(err)
	}
	s.serve()
}

func (s *site) restart() {
	s.stop()
	s.start()
}

// reply is the response to any call.
type reply struct {
	wire.LeaseResponse
	status.Error

	text     string    // The body.
	outcome  string    // The status, the code and the reason.
	deadline time.Time // The deadline of a caller whose clock is as slow as the drift allows.
}

func (r *reply) body() string { return fmt.Sprintf(`{"secret":%q}`, r.Secret) }

// with returns a body that has the secret and further fields.
func (r *reply) with(fields string) string { return fmt.Sprintf(`{"secret":%q,%s}`, r.Secret, fields) }

// call makes a call without the client package, and checks each error against openapi.json.
func (s *site) call(ctx context.Context, target, body string) *reply {
	sent, got := time.Now(), &reply{outcome: "no response"}
	if strings.HasSuffix(target, "/release") {
		s.forgetPromises(body)
	}
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+locksPath+target, strings.NewReader(body))
	response, err := (&http.Transport{DialContext: s.dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return got
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	err = json.Unmarshal(text, got)
	got.text = string(text)
	got.outcome = strings.TrimSpace(fmt.Sprintf("%d %s %s", response.StatusCode, string(got.Code), got.Reason))
	got.deadline = sent.Add(time.Duration(got.ValidMS) * time.Millisecond * 11 / 9)
	if err != nil || got.outcome != "200" && !s.spec.lists(r.URL.Path, response.StatusCode, got.Code) {
		s.t.Errorf("%s: openapi.json does not list %s (%v)", target, got.outcome, err)
	}
	s.checkResponse(target, body, response.Header, got)
	return got
}

func (s *site) want(outcome, target, body string) *reply {
	s.t.Helper()
	got := s.call(s.t.Context(), target, body)
	if got.outcome != outcome {
		s.t.Errorf("%s %.60s: got %s (%s), want %s", target, body, got.outcome, got.Message, outcome)
	}
	synctest.Wait()
	return got
}

func (s *site) waiter(ctx context.Context) <-chan *reply {
	return inBackground(func() *reply { return s.call(ctx, "x/acquire", `{"wait_ms":60000,"token":true}`) })
}

// lock acquires x with the client package.
func (s *site) lock(opts client.Options) *client.Lease {
	s.t.Helper()
	lease, err := s.client.Lock(s.t.Context(), "x", opts)
	if err != nil {
		s.t.Errorf("Lock: %v", err)
	}
	return lease
}

func (s *site) unlock(lease *client.Lease) {
	s.t.Helper()
	if err := lease.Unlock(s.t.Context()); err != nil {
		s.t.Errorf("Unlock: %v", err)
	}
}

// wantHeld checks whether the node of the agent holds x.
func (s *site) wantHeld(want bool, when string) {
	s.t.Helper()
	lease, err := s.cluster.Node("n01").Mutex("x").TryLock(s.t.Context())
	if err == nil {
		_ = lease.Unlock()
	}
	if held := err != nil; held != want {
		s.t.Errorf("%s: the lock is held: %v, want %v", when, held, want)
	}
}

// rival waits until a node has acquired x, and returns that time.
func (s *site) rival(node string) time.Time {
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*testTTL)
	defer cancel()
	if err := s.cluster.Node(node).Mutex("x").Do(ctx, func(context.Context, *dmutex.Lease) error { return nil }); err != nil {
		s.t.Error(err)
	}
	return time.Now()
}

func inBackground[T any](f func() T) <-chan T {
	result := make(chan T, 1)
	go func() { result <- f() }()
	synctest.Wait()
	return result
}

// These are the processes of a supervised caller, and the fields that report them.
const (
	initPID, callerPID, guardPID, groupPID, orphanPID = 1, 100, 150, 200, 250

	callerField  = `"boot_id":"` + testBoot + `","process":{"pid":100,"start":100}`
	commandField = `"command":{"group":{"pid":200,"start":200},"guard":{"pid":150,"start":150}}`
)

// fakeProcesses is a process table. Each start time equals the process ID, until a test changes it.
// The orphan is a child of the guard, or else of the caller, that has left the command's group.
type fakeProcesses struct {
	starts sync.Map
	exits  map[int]chan struct{}
	checks atomic.Int64 // The number of calls of Alive.
	// If this is set, AwaitExit returns its result at once.
	awaitExit func() error
}

func newFakeProcesses() *fakeProcesses {
	p := &fakeProcesses{exits: make(map[int]chan struct{})}
	for _, pid := range []int{initPID, callerPID, guardPID, groupPID, orphanPID} {
		p.starts.Store(pid, uint64(pid))
		p.exits[pid] = make(chan struct{})
	}
	return p
}

func (p *fakeProcesses) StartTime(pid int) uint64 {
	start, _ := p.starts.Load(pid)
	ticks, _ := start.(uint64)
	return ticks
}

func (p *fakeProcesses) Alive(pid int, start uint64) bool {
	p.checks.Add(1)
	return p.StartTime(pid) == start
}

func (p *fakeProcesses) GroupMember(pid int, start uint64) (int, bool) {
	return pid, p.Alive(pid, start)
}
func (p *fakeProcesses) Child(int) (int, bool) { return orphanPID, p.StartTime(orphanPID) != 0 }

func (p *fakeProcesses) AwaitExit(ctx context.Context, pid int) error {
	if p.awaitExit != nil {
		return p.awaitExit()
	}
	select {
	case <-p.exits[pid]:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *fakeProcesses) kill(pids ...int) {
	for _, pid := range pids {
		p.starts.Delete(pid)
		close(p.exits[pid])
	}
}

// supervised acquires x for a caller that the agent can see, and registers a command.
func (s *site) supervised() *reply {
	s.t.Helper()
	lease := s.want("200", "x/acquire", "{"+callerField+"}")
	s.want("200", "x/watch", lease.with(commandField))
	return lease
}
