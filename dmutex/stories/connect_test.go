package stories

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestConnectNamesTheInvalidField(t *testing.T) {
	for field, r := range map[string]dmutex.Remote{"Addr": {Addr: "no port"}, "Host": {Host: "\n"}} {
		_, err := dmutex.Connect(r)
		if e, ok := errors.AsType[*dmutex.FieldError](err); !ok || e.Field != field || !strings.Contains(err.Error(), "Remote."+field) {
			t.Errorf("got %v, want an error about %s", err, field)
		}
	}
}

// No name server knows the name of the agent.
func TestConnectPassesHostNamesToDial(t *testing.T) {
	n, err := dmutex.Start(dmutex.Config{Name: "a", Role: dmutex.RoleStandalone, StateDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	handler, err := dmutexhttp.NewHandler(n, dmutexhttp.Options{Tokens: []string{suiteToken}})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(handler)
	defer server.Close()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != "up.invalid:443" {
			return nil, errors.New("the proxy cannot reach " + addr)
		}
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	locks, err := dmutex.Connect(dmutex.Remote{Addr: "http://down.invalid:443,http://up.invalid:443", Token: suiteToken + "\n", Dial: dial})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(locks.Mutex("x").Do(t.Context(), nothing), locks.Close(t.Context())); err != nil {
		t.Error(err)
	}
}

func TestWrongTokenIsNotRetried(t *testing.T) {
	withAgent(t, func(t *testing.T, s *suite) {
		locks := s.connect("wrong-" + suiteToken)
		s.want(locks.WaitReady(s.ctx), dmutex.ErrNotPermitted)
		s.want(locks.Mutex("x").Lead(s.ctx, nothing), dmutex.ErrNotPermitted)
		locks = lab.Connect(client.New(client.Config{TokenFile: t.TempDir() + "/absent", Dial: s.agent.dial}))
		s.want(locks.Mutex("x").Lead(s.ctx, nothing), dmutex.ErrNotPermitted, fs.ErrNotExist)
	})
}

func TestCallsWithoutAnAgent(t *testing.T) {
	testsize.LeaveToCI(t)
	withAgent(t, func(t *testing.T, s *suite) {
		m := s.own.Mutex("x")
		unlocked := s.lock(m)
		lost := s.lock(s.own.Mutex("y"))
		s.agent.stop()
		s.want(unlocked.Unlock())
		s.want(lost.Update(s.ctx, valueOf("v")), dmutex.ErrNoAgent)
		s.want(second(m.Peek(s.ctx)), dmutex.ErrNoAgent)
		s.want(m.TryDo(s.ctx, nothing), dmutex.ErrNoAgent)
		s.want(s.connect(suiteToken).Mutex("x").Do(context.Background(), nothing), dmutex.ErrNoAgent)
		began := time.Now()
		_, err := s.connect(suiteToken).Mutex("x").DoOnce(context.Background(), dmutex.Schedule{Period: "ever"}, nothing)
		if s.want(err, dmutex.ErrNoAgent); time.Since(began).Round(time.Second) != 5*time.Minute {
			t.Errorf("a job has waited for a wrong address for %v", time.Since(began))
		}
		s.want(m.Do(s.within(time.Minute), nothing), dmutex.ErrNoAgent, context.DeadlineExceeded)
		s.want(s.own.WaitReady(s.within(time.Second)), dmutex.ErrNoAgent, context.DeadlineExceeded)
		s.wantLoss(lost.Unlock(), lost, status.ReasonExpired)

		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(time.Minute, cancel)
		diagnoses := make(chan string, 1)
		progress := func(w status.Waiting) {
			select {
			case diagnoses <- w.Diagnosis:
			default:
			}
		}
		s.want(s.connect(suiteToken).Mutex("x", dmutex.WithProgress(progress)).Lead(ctx, nothing), context.Canceled)
		if got := <-diagnoses; !strings.Contains(got, "no agent answers") {
			t.Errorf("the progress is %q, want the missing agent", got)
		}
	})
}

// The caller of an agent relies on its lease until the deadline, even if the agent has restarted.
func TestStandaloneNodeKeepsItsPromisesAcrossARestart(t *testing.T) {
	for name, stop := range map[string]func(*suite){
		"a crash": func(s *suite) { s.Kill("n01") },
		"Close":   func(s *suite) { s.want(s.Node("n01").Close(s.within(time.Second)), context.DeadlineExceeded) },
	} {
		for _, forgets := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := &suite{t: t, Cluster: dmutextest.NewMemory(t, dmutextest.Options{
						Nodes: 1, NoStateDirs: forgets,
						Config: func(string) dmutex.Config { return dmutex.Config{Role: dmutex.RoleStandalone} },
					})}
					s.ctx = s.within(time.Hour)
					s.serveAgent()
					lease, err := s.connect(suiteToken).Mutex("x").Lock(s.ctx)
					if forgets && errors.Is(err, dmutex.ErrInvalid) && strings.Contains(err.Error(), "StateDir") {
						s.want(s.Node("n01").Mutex("x").Do(s.ctx, nothing))
						return
					}
					s.want(err)
					s.agent.stop()
					stop(s)
					s.want(second(s.Restart("n01")))
					s.want(s.lock(s.Node("n01").Mutex("x")).Unlock())
					if left := lease.Remaining(); left > 0 {
						t.Errorf("the lock had two holders, and the first relies on it for %v more", left)
					}
				})
			})
		}
	}
}

func TestUnlockAfterCloseLeavesNoConnection(t *testing.T) {
	withAgent(t, func(t *testing.T, s *suite) {
		lost := s.lock(s.own.Mutex("x"))
		s.want(s.other.Mutex("x").ForceUnlock(s.ctx, dmutex.UnlockRequest{By: "ann"}))
		s.want(s.own.Close(s.ctx))
		s.wantLoss(lost.Unlock(), lost, status.ReasonForced)
		synctest.Wait()
		if open := s.agent.open.Load(); open != 0 {
			t.Errorf("%d connections are still open", open)
		}
	})
}
