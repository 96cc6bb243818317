package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// memberUID is a user in the group of the socket.
const memberUID = 54321

// fakeSocket is a simulated port that acts as the API's socket.
type fakeSocket struct {
	*testListener

	uid atomic.Int64 // The user of the next connection.
}

func (l *fakeSocket) Accept() (net.Conn, error) {
	conn, err := l.testListener.Accept()
	if err != nil {
		return nil, err
	}
	return &access.Conn{Conn: conn, UID: int(l.uid.Load())}, nil
}

func (*fakeSocket) Restore() error { return nil }

type dialFunc = func(context.Context, string, string) (net.Conn, error)

func (l *fakeSocket) as(uid int) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		l.uid.Store(int64(uid))
		return l.dial(ctx, network, addr)
	}
}

// addSocket serves a socket beside the agent's port. The function listenPort may be nil.
func (c *cluster) addSocket(listenPort func() (net.Listener, error)) *fakeSocket {
	c.server.cfg.History = func(bool) wire.History { return wire.History{} }
	c.server.cfg.Metrics = http.RedirectHandler("/", http.StatusFound)
	socket := &fakeSocket{testListener: c.listen("n01", apiPort+1)}
	listeners := &Listeners{Socket: socket, listenPort: listenPort}
	if listenPort != nil {
		listeners.endpoints.Port = access.DefaultPort
	}
	go func() { _ = c.server.ServeAll(listeners) }()
	synctest.Sleep(time.Millisecond)
	return socket
}

// admits reports whether a request for a route passes the authorization.
func (c *cluster) admits(dial dialFunc, to route, header ...string) bool {
	c.t.Helper()
	r, _ := http.NewRequest(to.method, "http://localhost"+strings.Replace(to.path, "{name}", "x", 1), nil)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	response, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode != http.StatusUnauthorized && response.StatusCode != http.StatusForbidden
}

// A new route is closed on the port until it is listed here.
func TestPortBesideASocketOnlyShowsTheStatus(t *testing.T) {
	open := []string{
		"GET /", "GET /ui", "GET /healthz", "GET /readyz", "GET /leaderz", "GET /metrics",
		"GET /v1/cluster", "GET /v1/status", "GET /v1/jobs", "GET /v1/events",
	}
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		c.addSocket(nil)
		for _, to := range c.server.routes {
			for _, header := range [][]string{nil, {wire.ValueSecretHeader, "x"}, {"Authorization", "Bearer " + testToken}} {
				request := to.method + " " + to.path
				if got := c.admits(c.dial, to, header...); got != slices.Contains(open, request) {
					t.Errorf("%s with the header %q: admitted is %v", request, header, got)
				}
			}
		}
	})
}

func TestRolesOnTheSocket(t *testing.T) {
	reader := tokensOf("", "1")[0]
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		socket := c.addSocket(nil)
		for _, test := range []struct {
			listed []string
			uid    int
			header []string
			want   access.Role
		}{
			{nil, 0, nil, access.RoleAdmin},
			{nil, os.Geteuid(), nil, access.RoleAdmin},
			{nil, memberUID, nil, access.RoleLock},
			{nil, memberUID, []string{"Authorization", "Bearer " + testToken}, access.RoleLock},
			{[]string{reader}, 0, nil, access.RoleAdmin},
			{[]string{reader}, 0, []string{"Authorization", "Bearer " + reader}, access.RoleRead},
			{[]string{reader}, 0, []string{"Authorization", "Bearer wrong"}, access.RoleNone},
			{[]string{reader}, memberUID, nil, access.RoleNone},
			{[]string{reader}, memberUID, []string{"Authorization", "Bearer " + reader}, access.RoleRead},
		} {
			c.server.SetTokens(test.listed...)
			for _, to := range c.server.routes {
				if got := c.admits(socket.as(test.uid), to, test.header...); got != (to.role <= test.want) {
					t.Errorf("%+v, %s %s: admitted is %v", test, to.method, to.path, got)
				}
			}
			synctest.Sleep(2 * testTTL) // The leases of this round expire.
		}
	})
}

func TestLogNamesTheUserOnTheSocket(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		socket := c.addSocket(nil)
		member, root := client.New(client.Config{Dial: socket.as(memberUID)}), client.New(client.Config{Dial: socket.as(0)})
		defer member.Close()
		defer root.Close()
		lease, err := member.Lock(t.Context(), "x", asJob())
		if err != nil {
			t.Fatal(err)
		}
		defer lease.Abandon()
		synctest.Sleep(time.Second) // The renewals have their connection now.
		err = errors.Join(lease.FinishJob(t.Context(), nil), lease.ForgetJob(t.Context()))
		_, forceErr := root.ForceUnlock(t.Context(), "x", lease.ID(), "somebody")
		if err = errors.Join(err, forceErr); err != nil {
			t.Fatal(err)
		}
		for message, uid := range map[string]int{"has begun": memberUID, "the job succeeded": memberUID, "is due again": memberUID, "forced unlock": 0} {
			if !slices.ContainsFunc(c.log.AllEntries(), func(e *logrus.Entry) bool {
				return strings.Contains(e.Message, message) && e.Data[logging.UIDKey] == fmt.Sprint(uid)
			}) {
				t.Errorf("no line has %q and the user %d", message, uid)
			}
		}
	})
}

func TestPortIsOpenedOnceItIsFree(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		port, free := c.listen("n01", apiPort+2), time.Now().Add(time.Minute)
		c.addSocket(func() (net.Listener, error) {
			if time.Now().Before(free) {
				return nil, syscall.EADDRINUSE
			}
			return port, nil
		})
		for _, want := range []bool{true, false} {
			synctest.Sleep(59 * time.Second)
			warnings := c.nodes.Node("n01").Status().Warnings
			if got := slices.ContainsFunc(warnings, func(p status.Problem) bool { return p.Code == problem.PortTaken }); got != want {
				t.Errorf("the warnings are %v, want %s: %v", warnings, problem.PortTaken, want)
			}
		}
		if !c.admits(port.dial, route{method: http.MethodGet, path: "/v1/status"}) {
			t.Error("the port does not show the status")
		}
	})
}

func TestFloodOfThePortDoesNotDelayTheSocket(t *testing.T) {
	for _, request := range []string{"", "GET /v1/jobs HTTP/1.1\r\nHost: localhost\r\n\r\n"} {
		inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
			socket := c.addSocket(nil)
			for range maxAnonymous + 100 {
				conn, err := c.dial(t.Context(), "tcp", "")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				_, _ = io.WriteString(conn, request)
				synctest.Sleep(time.Microsecond) // The simulated backlog is short.
			}
			member := client.New(client.Config{Dial: socket.as(memberUID)})
			defer member.Close()
			began := time.Now()
			if _, err := member.Job(t.Context(), "x"); err != nil || time.Since(began) > 10*time.Millisecond {
				t.Errorf("after %.12q, a call takes %v and returns %v", request, time.Since(began), err)
			}
		})
	}
}
