package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// site is a server on n01 of a real cluster, in virtual time.
type site struct {
	t        *testing.T
	cluster  *dmutextest.Cluster
	state    string // the folder of n01; empty: none
	spec     specPart
	server   *Server
	listener *pipeListener
}

func atSite(t *testing.T, members int, withState bool, f func(t *testing.T, s *site)) {
	t.Helper()
	if withState && runtime.GOOS != "linux" {
		t.Skip("clean restarts need Linux")
	}
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, spec: readSpec(t)}
		if withState {
			s.state = t.TempDir()
		}
		s.cluster = dmutextest.NewMemory(t, dmutextest.Options{Nodes: members, Config: func(name string) dmutex.Config {
			cfg := dmutex.DefaultLocalConfig()
			cfg.LeaseTTL, cfg.Standalone = testTTL, members == 1
			if name == "n01" {
				cfg.StateDir = s.state
			}
			return cfg
		}})
		s.serve()
		defer s.stop()
		f(t, s)
	})
}

func (s *site) serve() {
	log, node := logrus.New(), s.cluster.Node("n01")
	log.SetOutput(io.Discard)
	server, listener := NewServer(ServerConfig{
		Node: NodeOf(node, &dmutex.Config{}), TTL: testTTL, Drift: 0.1, Log: log, MaxHolds: 3, Suspends: node.Restart().Suspends,
	}), newPipeListener()
	s.server, s.listener = server, listener
	go func() { _ = server.Serve(listener) }()
}

func (s *site) stop() {
	if err := s.server.Shutdown(s.t.Context(), func() error { return s.cluster.Node("n01").Close(s.t.Context()) }); err != nil {
		s.t.Error(err)
	}
	time.Sleep(time.Second) // net/http lingers on a connection with an unread body
}

func (s *site) restart() {
	s.stop()
	if _, err := s.cluster.Restart("n01"); err != nil {
		s.t.Error(err)
	}
	s.serve()
}

// reply is any answer.
type reply struct {
	acquireAnswer
	Error

	outcome  string    // status, code and reason
	deadline time.Time // of a caller whose clock is as slow, against the agent's, as is allowed
}

func (r *reply) body() string { return fmt.Sprintf(`{"secret":%q}`, r.Secret) }

func (s *site) call(ctx context.Context, target, body string) *reply {
	sent, got := time.Now(), &reply{outcome: "no answer"}
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+locksPath+target, strings.NewReader(body))
	response, err := (&http.Transport{DialContext: s.listener.dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return got
	}
	defer func() { _ = response.Body.Close() }()
	err = json.NewDecoder(response.Body).Decode(got)
	got.outcome = strings.TrimSpace(fmt.Sprintf("%d %s %s", response.StatusCode, got.Code, got.Reason))
	got.deadline = sent.Add(time.Duration(got.ValidMS) * time.Millisecond * 11 / 9)
	if err != nil || got.outcome != "200" && !s.spec.lists(r.URL.Path, response.StatusCode, got.Code) {
		s.t.Errorf("%s: openapi.json does not have %s (%v)", target, got.outcome, err)
	}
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

// rival returns when a node got the lock x.
func (s *site) rival(node string) time.Time {
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*testTTL)
	defer cancel()
	if err := s.cluster.Node(node).Do(ctx, "x", func(context.Context) error { return nil }); err != nil {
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

func (s *site) waiter(ctx context.Context) <-chan *reply {
	return inBackground(func() *reply { return s.call(ctx, "x/acquire", `{"wait_ms":60000,"token":true}`) })
}

func TestCallsHoldALock(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		first := s.want("200", "x/acquire", "{\n\"label\": \"backup\",\n\"token\": true, \"ttl_ms\": 60000}\n")
		for _, body := range []string{"", `{"wait_ms":500}`} {
			if busy := s.want("409 busy", "x/acquire", body); busy.Holder != "n01" || busy.Label != "backup" {
				t.Errorf("busy does not name the holder: %+v", busy.Facts)
			}
		}
		s.want("409 not_held unknown", "y/renew", first.body())
		s.want("409 not_held unknown", "x/release", strings.Replace(first.body(), "-60000", "-100", 1))
		ctx, hangUp := context.WithCancel(t.Context())
		s.waiter(ctx)
		next := s.waiter(t.Context())
		s.want("503 overloaded", "y/acquire", "")
		time.Sleep(2 * helloTimeout)
		hangUp()
		s.want("200", "x/renew", first.body())
		s.want("200", "x/release", first.body())
		released := time.Now()
		second := <-next
		if first.Token == 0 || second.Token <= first.Token || time.Since(released) > testTTL/4 {
			t.Errorf("%v after the release of token %d: %s with token %d", time.Since(released), first.Token, second.outcome, second.Token)
		}
		s.want("409 not_held released", "x/release", first.body())
		s.want("409 not_held released", "x/renew", first.body())
		s.want("200", "x/renew", second.body())
		time.Sleep(testTTL + time.Millisecond)
		s.want("409 not_held ttl", "x/release", second.body())
		s.want("409 not_held ttl", "x/renew", second.body())
	})
}

func TestCallsRefuseMistakes(t *testing.T) {
	atSite(t, 1, false, func(t *testing.T, s *site) {
		for _, body := range []string{
			`{"ttl":5000}`, `{"ttl_ms":0}`, `{"ttl_ms":3600001}`, `{"wait_ms":-1}`, `{"wait_ms":86400001}`, `wait_ms=1`, `{}{}`, `{`, `{"secret":"x"}`,
		} {
			s.want("400 bad_request", "x/acquire", body)
			s.want("400 bad_request", "x/renew", body)
		}
		s.want("400 bad_request", "x/release", "")
		s.want("400 bad_request", "x/acquire?wait_ms=1", "")
		s.want("400 invalid_name", "%00/acquire", "")
		s.want("404 bad_request", "a/b/acquire", "")
		s.want("404 bad_request", "/acquire", "")
		s.want("413 bad_request", "x/acquire", strings.Repeat(" ", MaxRequestLine+1))
		raw := (&world{t: t, listener: s.listener}).raw
		if status, _ := raw(strings.TrimSuffix(post("x/acquire", "{}"), "}")); status != http.StatusRequestTimeout {
			t.Errorf("half a body gets %d", status)
		}
		if status, _ := raw(post("x/acquire", "", "Origin: http://example.net")); status != http.StatusForbidden {
			t.Errorf("a web page gets %d", status)
		}
		s.want("200", "%2Fa%2Frenew/acquire", "")
		if _, err := s.cluster.Node("n01").Mutex("/a/renew").TryLock(t.Context()); err == nil {
			t.Error("the name was not read as /a/renew")
		}
		s.server.SetToken("needed")
		s.want("401 unauthorized", "x/acquire", "")
	})
}

func TestCallsKeepTheirPromise(t *testing.T) {
	faults := map[string]func(*site){
		"cut":     func(s *site) { s.cluster.Links().Isolate("n01") },
		"kill":    func(s *site) { s.cluster.Kill("n01"); s.restart() },
		"stop":    (*site).stop,
		"restart": (*site).restart,
	}
	for name, fault := range faults {
		for _, c := range []struct {
			members, ttl int
			state        bool
		}{{3, 500, false}, {3, 9000, false}, {3, 2000, true}, {7, 9000, true}, {1, 9000, true}, {1, 9000, false}} {
			if c.members == 1 && (name == "stop" || name == "kill" && !c.state) { // --dev always has a folder
				continue
			}
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				atSite(t, c.members, c.state, func(t *testing.T, s *site) {
					hold := s.want("200", "x/acquire", fmt.Sprintf(`{"ttl_ms":%d}`, c.ttl))
					time.Sleep(400 * time.Millisecond)
					deadline := s.want("200", "x/renew", hold.body()).deadline
					over := inBackground(func() bool { fault(s); return true })
					if c.members == 1 { // the rival needs the next process
						<-over
					} else {
						defer func() { <-over }()
					}
					if early := deadline.Sub(s.rival(s.cluster.Names()[c.members-1])); early > 0 {
						t.Errorf("another got the lock %v before the deadline", early)
					}
				})
			})
		}
	}
}

// A caller that renews after a third of valid_ms always has time to spare, from the first answer on.
func TestCallsLeaveTimeToRenew(t *testing.T) {
	for _, members := range []int{3, 7} {
		atSite(t, members, false, func(t *testing.T, s *site) {
			s.cluster.Links().SetAll(func(_, _ string) dmutextest.Link { return dmutextest.Link{Delay: 20 * time.Millisecond} })
			time.Sleep(2 * testTTL)
			hold := s.want("200", "x/acquire", "")
			valid, least := hold.ValidMS, hold.ValidMS
			for i := range 30 {
				if i == 10 {
					s.cluster.Kill("n02")
				}
				time.Sleep(time.Duration(valid) * time.Millisecond / 3)
				valid = s.want("200", "x/renew", hold.body()).ValidMS
				least = min(least, valid)
			}
			t.Logf("%d members: valid_ms is %d at first, %d at least", members, hold.ValidMS, least)
			if least < testTTL.Milliseconds()/2 {
				t.Error("that is less than T/2")
			}
		})
	}
}

func TestCallsSayWhyAHoldEnded(t *testing.T) {
	atSite(t, 3, false, func(t *testing.T, s *site) {
		forced := s.want("200", "x/acquire", "")
		if _, err := s.cluster.Node("n02").ForceUnlock(t.Context(), "x", "the night shift", dmutex.IfHold(forced.Hold)); err != nil {
			t.Fatal(err)
		}
		if got := s.want("409 not_held forced", "x/renew", forced.body()); !strings.Contains(got.Message, "the night shift") {
			t.Errorf("%q does not say who", got.Message)
		}
		for range maxEnded {
			s.want("200", "x/release", s.want("200", "x/acquire", "").body())
		}
		s.want("409 not_held unknown", "x/renew", forced.body())
		cut := s.want("200", "x/acquire", `{"ttl_ms":60000}`)
		s.cluster.Links().Isolate("n01")
		time.Sleep(testTTL)
		s.want("409 not_held cut off", "x/renew", cut.body())
		s.want("503 no_quorum", "x/acquire", "")
	})
}

func TestCallsGiveBackALockWithoutItsToken(t *testing.T) {
	atSite(t, 3, false, func(_ *testing.T, s *site) {
		s.cluster.Kill("n03")
		s.restart() // now no majority remembers the last token
		time.Sleep(2 * testTTL)
		s.want("503 no_quorum", "x/acquire", `{"token":true}`)
		s.want("200", "x/acquire", "")
	})
}

func TestCallsLiveThroughRestarts(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		hold := s.want("200", "x/acquire", `{"ttl_ms":5000}`)
		waiter := s.waiter(t.Context())
		s.restart()
		if got := <-waiter; got.outcome != "503 closed" {
			t.Errorf("the waiter got %s", got.outcome)
		}
		s.want("200", "x/renew", hold.body())
		_ = s.cluster.Node("n01").Close(t.Context())
		s.want("503 closed", "x/renew", hold.body())
		s.want("503 closed", "x/release", hold.body())
		files, _ := filepath.Glob(s.state + "/*")
		for _, file := range files {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), hold.Secret) {
				t.Errorf("the secret is in %s", file)
			}
		}
		s.restart()
		var renews sync.WaitGroup
		for range 20 {
			renews.Go(func() {
				if got := s.call(t.Context(), "x/renew", hold.body()); got.outcome != "200" {
					t.Errorf("one of many renews got %s", got.outcome)
				}
			})
		}
		renews.Wait()
		renewed := time.Now()
		if held := s.rival("n02").Sub(renewed); held.Truncate(time.Second) != 5*time.Second {
			t.Errorf("it ended %v after the last renew, want its ttl", held)
		}
	})
}

func TestCallsEndWithAnAgentWithoutState(t *testing.T) {
	atSite(t, 3, false, func(_ *testing.T, s *site) {
		hold := s.want("200", "x/acquire", "")
		stopped := inBackground(func() bool { s.stop(); return true })
		s.want("503 closed", "x/renew", hold.body())
		s.want("503 closed", "y/acquire", "")
		s.want("200", "x/release", hold.body())
		<-stopped
	})
}
