package client

import (
	"errors"
	"go/build"
	"strings"
	"testing"
	"time"
)

// The tests with a real agent are in cmd/internal/api.

func TestImportsOnlyTheStandardLibrary(t *testing.T) {
	const status = "github.com/treequorum/dmutex/dmutex/status"
	for dirs := []string{"."}; len(dirs) > 0; dirs = dirs[1:] {
		pkg, err := build.ImportDir(dirs[0], 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range pkg.Imports {
			if first, _, _ := strings.Cut(path, "/"); path == status {
				dirs = append(dirs, "../status")
			} else if strings.Contains(first, ".") {
				t.Errorf("package %s imports %s", pkg.Name, path)
			}
		}
	}
}

func getStatus(w *world) { _, err := w.Status(w.ctx); w.returns(err) }

func TestCallsWithoutALeaseAreSentOnce(t *testing.T) {
	play(t, []scenario{
		{"each call has its route, and escapes names", one, func(w *world) {
			w.Inspect(w.ctx, Query{})
			w.Inspect(w.ctx, Query{Lock: "a&", Prefix: "b", Limit: 3})
			w.History(w.ctx)
			w.InspectLock(w.ctx, "a/b c")
			w.InspectLock(w.ctx, ".")
			w.PeekValue(w.ctx, "..")
			w.Jobs(w.ctx, "a&")
			w.returns(w.ForceUnlock(w.ctx, "x", "i", "me"))
			for range 3 {
				job, err := w.Job(w.ctx, "a&")
				w.returns(job.Host, err)
			}
		}, `
			0 A GET /v1/cluster?lock=&prefix= -> ok
			0 A GET /v1/cluster?limit=3&lock=a%26&prefix=b -> ok
			0 A GET /v1/events?limit=1000 -> ok
			0 A GET a%2Fb%20c -> ok
			0 A GET %2E -> ok
			0 A GET %2E%2E/value -> ok
			0 A GET /v1/jobs?limit=10000&prefix=a%26 -> ok
			0 A x/force {who:me,lease_id:i} -> ok lock:"x",node:"n",request_id:"r",lease_id:"i"
			0 = {x n r i} <nil>
			0 A GET /v1/jobs?name=a%26 -> ok jobs:[{host:"h"}]
			0 = h <nil>
			0 A GET /v1/jobs?name=a%26 -> ok
			0 =  <nil>
			0 A GET /v1/jobs?name=a%26 -> not_held
			0 =  not_held`},
		{"a call takes eight seconds at most, and a dial five", one, statusAt(0, 0), `
			0 A GET /v1/status -> silent
			8000 = unreachable(A, 8s)
			8000 A dial -> silent
			13000 = unreachable(A, context deadline exceeded)`},
		{"another server is not an agent", one, statusAt(0, 1, 2), `
			0 A GET /v1/status -> 200 HTTPS server
			0 = unreachable(A, the server is not an agent of this version: 200 X HTTPS server)
			1 A GET /v1/status -> 400 {}
			1 = unreachable(A, the server is not an agent of this version: 400 X {})
			2 A GET /v1/status -> 500 {"code":"x","message":1}
			2 = unreachable(A, the server is not an agent...`},
		{"the first agent that is ready receives this call and the next", three, statusAt(0, 2000), `
			0 A GET /readyz -> silent
			1000 B GET /readyz -> 503 {}
			1000-2000/1000 C GET /readyz -> ok
			1000-2000/1000 C GET /v1/status -> closed
			1000-2000/1000 = closed`},
		{"if none is ready, one that has responded is preferred", two, getStatus, `
			0 A dial -> refused
			0 B GET /readyz -> 503 {}
			0 B GET /v1/status -> ok
			0 = <nil>`},
		{"a slow agent still receives the call", two, getStatus, `
			0 A GET /readyz -> silent
			1000 B dial -> refused
			1000 A GET /v1/status -> ok
			1000 = <nil>`},
		{"if all are down, the call is not sent", two, getStatus, `
			0 A dial -> refused
			0 B dial -> refused
			0 = unreachable(A, connection refused)`},
		{"a connection is reused until it is idle for 30 s or Close is called", one, func(w *world) { statusAt(0, 1, 40000)(w); w.Close() }, `
			0-40000/40000 A dial -> keepalive
			0-1/1 A GET /v1/status -> ok
			0-1/1 = <nil>
			30001 A closed
			40000 A GET /v1/status -> ok
			40000 = <nil>
			40000 A closed`},
		{"a request is repeated if the agent has just closed an idle connection", one, func(w *world) { getStatus(w); w.returns(w.ForceUnlock(w.ctx, "x", "i", "me")) }, `
			0 A dial -> keepalive
			0 A GET /v1/status -> ok
			0 = <nil>
			0 A x/force ... -> after 1 hangup
			1 A x/force ... -> holder_silent
			1 = ... holder_silent`},
	})
}

// statusAt calls Status at each of the times, or as soon as the previous call has returned.
func statusAt(times ...time.Duration) func(*world) {
	return func(w *world) {
		for _, ms := range times {
			w.sleepUntil(ms)
			getStatus(w)
		}
	}
}

// watch reports the first n results of Watch.
func watch(n int) func(*world) {
	return func(w *world) {
		for holders, err := range w.Watch(w.ctx, "x") {
			w.report("yield", len(holders), err)
			if n--; n == 0 {
				break
			}
		}
		w.returns()
	}
}

func TestWatchYieldsEachChangeOnce(t *testing.T) {
	play(t, []scenario{
		{"it polls with the last index until the caller stops", one, watch(2), `
			0 A GET x/holders?index=&wait_ms=2000 -> ok index:"a&",holders:[{}]
			0 yield 1 <nil>
			0 A GET x/holders?index=a%26&wait_ms=2000 -> after 2000 ok index:"a&",holders:[{}]
			2000 A GET x/holders?index=a%26&wait_ms=2000 -> after 5 ok index:"b"
			2005 yield 0 <nil>
			2005 =`},
		{"it yields one error for each outage, and ends without one", one, watch(9), `
			0-200/200 A GET x/holders?index=&wait_ms=2000 -> no_quorum
			0 yield 0 no_quorum
			400 A GET x/holders?index=&wait_ms=2000 -> closed
			600 A GET x/holders?index=&wait_ms=2000 -> ok index:"a"
			600 yield 0 <nil>
			600 A GET x/holders?index=a&wait_ms=2000 -> silent
			5600 yield 0 unreachable(A, 5s)
			5800 A GET x/holders?index=&wait_ms=2000 -> silent
			6000 cancel
			6000 =`},
		{"it turns to the next agent, and ends after any other error", three, watch(9), `
			0 A GET x/holders... -> silent
			3000 B GET x/holders... -> invalid_name
			3000 yield 0 invalid_name
			3000 =`},
	})
}

func TestErrorsNameTheirCause(t *testing.T) {
	for want, err := range map[string]error{
		"lock is busy":                       &Error{Message: "dmutex: lock is busy"},
		"no agent answers at a within 1s: ":  &UnreachableError{Addr: "a", Timeout: time.Second},
		"no agent answers at a: reset":       &UnreachableError{Addr: "a", Err: errors.New("reset")},
		"cannot connect to the agent at a: ": &UnreachableError{Addr: "a", Err: ErrTLS},
	} {
		if !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}
