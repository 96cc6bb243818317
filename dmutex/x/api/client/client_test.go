package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// The tests with a real agent are in dmutex/x/api/server.

func getStatus(sc *scriptedClient) { _, err := sc.Status(sc.ctx); sc.returns(err) }

func TestResponseAboutAnotherNameIsAnError(t *testing.T) {
	play(t, []scenario{
		{"a peek", one, func(sc *scriptedClient) {
			value, err := sc.PeekValue(sc.ctx, "a/../x")
			sc.returns(len(value.Data), err)
		}, `
			0 A GET a%2F..%2Fx/value -> ok lock:"x",data:"NDE="
			0 = 0 bad_request`},
		{"a watch", one, func(sc *scriptedClient) {
			for holders, err := range sc.Watch(sc.ctx, "a/../x") {
				sc.returns(len(holders), err)
			}
		}, `
			0 A GET a%2F..%2Fx/holders... -> ok lock:"x",index:"i",holders:[{host:"h"}]
			0 = 0 bad_request`},
		{"an inspection", one, func(sc *scriptedClient) {
			_, err := sc.InspectLock(sc.ctx, "a/../x")
			sc.returns(err)
		}, `
			0 A GET a%2F..%2Fx -> ok name:"x"
			0 = bad_request`},
	})
}

func TestCallsWithoutALeaseAreSentOnce(t *testing.T) {
	play(t, []scenario{
		{"each call has its route, and escapes names", one, func(sc *scriptedClient) {
			sc.Inspect(sc.ctx, Query{})
			sc.Inspect(sc.ctx, Query{Lock: "a&", Prefix: "b", Limit: 3})
			sc.History(sc.ctx)
			sc.InspectLock(sc.ctx, "a/b c")
			sc.InspectLock(sc.ctx, ".")
			sc.PeekValue(sc.ctx, "..")
			sc.Jobs(sc.ctx, "a&")
			sc.returns(sc.ForceUnlock(sc.ctx, "x", "i", "me"))
			for range 3 {
				job, err := sc.Job(sc.ctx, "a&")
				sc.returns(job.Name, err)
			}
		}, `
			0 A GET /v1/cluster?lock=&prefix= -> ok
			0 A GET /v1/cluster?limit=3&lock=a%26&prefix=b -> ok
			0 A GET /v1/events?limit=1000 -> ok
			0 A GET a%2Fb%20c -> ok
			0 A GET %2E -> ok
			0 A GET %2E%2E/value -> ok
			0 A GET /v1/jobs?after=&limit=10000&match=&prefix=a%26 -> ok
			0 A x/force {who:me,lease_id:i} -> ok lock:"x",host:"h",node:"n",request_id:"r",lease_id:"i"
			0 = {x h n r i} <nil>
			0 A GET /v1/jobs?name=a%26 -> ok jobs:[{name:"h"}]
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
			0 = unreachable(A, the response is not from an agent (200 X, HTTPS server); check the address)
			1 A GET /v1/status -> 400 {}
			1 = unreachable(A, the response is not from an agent (400 X, {}); check the address)
			2 A GET /v1/status -> 500 {"code":"x","message":1}
			2 = unreachable(A, the response is not from an agent...`},
		{"a gateway that cannot reach its agent is named, and counts as no response", two, statusAt(0, 1), `
			0 A GET /readyz -> 502 <html>
			0 B GET /readyz -> 503 {}
			0 B GET /v1/status -> ok
			0 = <nil>
			1 A GET /readyz -> 503 <html>
			1 B GET /readyz -> 504 <html>
			1 = unreachable(A, a proxy answered with 503 X; check the agent behind it)`},
		{"a gateway needs no port, and may have a path", Config{Addr: "http://127.0.0.1/a%2Fb/"}, func(sc *scriptedClient) { sc.InspectLock(sc.ctx, "c/d") }, `
			0 127.0.0.1:80 GET /a%2Fbc%2Fd Host=127.0.0.1 -> ok`},
		{"the first agent that is ready receives the call, and a silent one comes last for 5 s", three, statusAt(0, 5199, 5200), `
			0 A GET /readyz -> silent
			200-5199/4999 B GET /readyz -> 503 {}
			200-5199/4999 C GET /v1/status -> closed
			200-5199/4999 = closed
			5200 A GET /v1/status -> ok
			5200 = <nil>`},
		{"a slow agent keeps its rank if it is ready first", two, statusAt(0, 1000), `
			0 A GET /readyz -> after 300 ok
			200 B GET /readyz -> after 300 ok
			300-1000/700 A GET /v1/status -> ok
			300-1000/700 = <nil>`},
		{"if none is ready, one that has responded is preferred", two, getStatus, `
			0 A dial -> refused
			0 B GET /readyz -> 503 {}
			0 B GET /v1/status -> ok
			0 = <nil>`},
		{"a slow agent still receives the call", two, getStatus, `
			0 A GET /readyz -> silent
			200 B dial -> refused
			1000 A GET /v1/status -> ok
			1000 = <nil>`},
		{"if all are down, the call is not sent", two, getStatus, `
			0 A dial -> refused
			0 B dial -> refused
			0 = unreachable(A, connection refused)`},
		{"a connection is reused until it is idle for 30 s or Close is called", one, func(sc *scriptedClient) { statusAt(0, 1, 40000)(sc); sc.Close() }, `
			0-40000/40000 A dial -> keepalive
			0-1/1 A GET /v1/status -> ok
			0-1/1 = <nil>
			30001 A closed
			40000 A GET /v1/status -> ok
			40000 = <nil>
			40000 A closed`},
		{
			"concurrent calls keep their connections", one, func(sc *scriptedClient) { go getStatus(sc); go getStatus(sc); getStatus(sc) },
			strings.Repeat("0 A dial -> keepalive\n", 3) + strings.Repeat("0 A GET /v1/status -> after 1 ok\n1 = <nil>\n30001 A closed\n", 3),
		},
		{"a response may be large", one, getStatus, "0 = <nil>\n0 A GET /v1/status -> 200 " + strings.Repeat(" ", 1<<17) + "{}"},
		{"a request is repeated if the agent has just closed an idle connection", one, func(sc *scriptedClient) { getStatus(sc); sc.returns(sc.ForceUnlock(sc.ctx, "x", "i", "me")) }, `
			0 A dial -> keepalive
			0 A GET /v1/status -> ok
			0 = <nil>
			0 A x/force ... -> after 1 hangup
			1 A x/force ... -> holder_silent
			1 = ... holder_silent`},
	})
}

// statusAt calls Status at each of the times, or as soon as the previous call has returned.
func statusAt(times ...time.Duration) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		for _, ms := range times {
			sc.sleepUntil(ms)
			getStatus(sc)
		}
	}
}

// watch reports the first n results of Watch.
func watch(n int) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		for holders, err := range sc.Watch(sc.ctx, "x") {
			sc.report("yield", len(holders), err)
			if n--; n == 0 {
				break
			}
		}
		sc.returns()
	}
}

func TestWatchYieldsEachChangeOnce(t *testing.T) {
	play(t, []scenario{
		{"it polls with the last index until the caller stops", one, watch(2), `
			0 A GET x/holders?index=&wait_ms=2000 -> ok index:"a&",holders:[{}]
			0 yield 1 <nil>
			0 A GET x/holders?index=a%26&wait_ms=8000 -> after 2000 ok index:"a&",holders:[{}]
			2000 A GET x/holders?index=a%26&wait_ms=6000 -> after 5 ok index:"b"
			2005 yield 0 <nil>
			2005 =`},
		{"it yields one error for each outage, and ends without one", one, watch(9), `
			0-200/200 A GET x/holders?index=&wait_ms=2000 -> no_quorum
			0 yield 0 no_quorum
			400 A GET x/holders?index=&wait_ms=2000 -> closed
			600 A GET x/holders?index=&wait_ms=2000 -> ok index:"a"
			600 yield 0 <nil>
			600 A GET x/holders?index=a&wait_ms=7400 -> silent
			11000 yield 0 unreachable(A, 10.4s)
			11200 A GET x/holders?index=&wait_ms=2000 -> silent
			12000 cancel
			12000 =`},
		{"its polls of an agent that has others stay short", three, watch(2), `
			0 A GET x/holders?index=&wait_ms=2000 -> after 500 ok index:"a"
			500 yield 0 <nil>
			500 A GET x/holders?index=a&wait_ms=1500 -> ok index:"b"
			500 yield 0 <nil>
			500 =`},
		{"it turns to the next agent, and ends after any other error", three, watch(9), `
			0 A GET x/holders... -> silent
			3000 B GET x/holders... -> bad_request
			3000 yield 0 bad_request
			3000 =`},
		{"an invalid address ends it", Config{Addr: "a"}, watch(9), `
			0 yield 0 the agent's address a must have the form ...
			0 =`},
	})
}

func TestEachCallEndsWithItsContext(t *testing.T) {
	second := func(_ any, err error) error { return err }
	const hangs = "\n10 cancel\n0 A ... -> silent\n10 = stop"
	const withdraws, releases = hangs + "\n10 A x/release {secret:s1} -> ok", "\n10 A x/release {secret:L} -> ok"
	const holds, dials = acquired + hangs, "\n10 cancel\n0 A dial -> silent\n10 = context canceled"
	var scenarios []scenario
	for name, test := range map[string]struct {
		script string
		call   func(context.Context, *Client) error
	}{
		"Inspect":     {hangs, func(ctx context.Context, c *Client) error { return second(c.Inspect(ctx, Query{})) }},
		"InspectLock": {hangs, func(ctx context.Context, c *Client) error { return second(c.InspectLock(ctx, "x")) }},
		"History":     {hangs, func(ctx context.Context, c *Client) error { return second(c.History(ctx)) }},
		"ForceUnlock": {hangs, func(ctx context.Context, c *Client) error { return second(c.ForceUnlock(ctx, "x", "i", "me")) }},
		"PeekValue":   {hangs, func(ctx context.Context, c *Client) error { return second(c.PeekValue(ctx, "x")) }},
		"Job":         {hangs, func(ctx context.Context, c *Client) error { return second(c.Job(ctx, "x")) }},
		"Jobs":        {hangs, func(ctx context.Context, c *Client) error { return second(c.Jobs(ctx, "x")) }},
		"TryLock":     {withdraws, func(ctx context.Context, c *Client) error { return second(c.TryLock(ctx, "x", Options{})) }},
		"TryLockAll": {withdraws, func(ctx context.Context, c *Client) error {
			return second(c.TryLockAll(ctx, map[string]Options{"x": {}}))
		}},
		"Value":     {holds + releases, func(ctx context.Context, c *Client) error { return second(c.Value(ctx, "x", 0)) }},
		"SetValue":  {holds + releases, func(ctx context.Context, c *Client) error { return second(c.SetValue(ctx, "x", Write{}, 0)) }},
		"ForgetJob": {holds + releases, func(ctx context.Context, c *Client) error { return c.ForgetJob(ctx, "x", 0) }},
	} {
		scenarios = append(scenarios, scenario{name, one, func(sc *scriptedClient) { sc.returns(test.call(sc.ctx, sc.Client)) }, test.script})
		if strings.HasPrefix(test.script, acquired) {
			scenarios = append(scenarios, scenario{name + " in the queue", one, scenarios[len(scenarios)-1].call, withdraws})
		}
	}
	for name, test := range map[string]struct {
		script string
		call   func(context.Context, *Lease) error
	}{
		"Token":     {holds, func(ctx context.Context, l *Lease) error { return second(l.Token(ctx)) }},
		"ForgetJob": {holds, func(ctx context.Context, l *Lease) error { return l.ForgetJob(ctx) }},
		"Monitor":   {acquired + dials, func(ctx context.Context, l *Lease) error { return second(l.Monitor(ctx)) }},
		"GiveUp":    {holds + "\n0 ended: ...", func(ctx context.Context, l *Lease) error { return l.GiveUp(ctx, nil) }},
		"Unlock":    {holds + "\n0 ended: ...", func(ctx context.Context, l *Lease) error { return Leases{l}.Unlock(ctx) }},
	} {
		scenarios = append(scenarios, scenario{name, one, hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.returns(test.call(sc.ctx, l)) }), test.script})
	}
	play(t, append(scenarios,
		scenario{"a probe", two, getStatus, hangs},
		scenario{"Resolve", Config{Addr: "n:1"}, func(sc *scriptedClient) { sc.returns(second(sc.Resolve(sc.ctx))) }, "0 lookup n -> silent\n10 cancel\n10 = stop"},
		scenario{"a repeated acquire", two, tryLock, "0 A x/acquire ... -> hangup" + strings.Replace(withdraws, "A ...", "A x/acquire ...", 1)},
		scenario{"the pause after an invalid lease", one, tryLock, "0 A ... -> lease valid_ms:0\n10 cancel\n10 A ... -> ok\n10 = stop"},
		scenario{"the pause of Watch", one, watch(9), "0 A ... -> closed\n0 yield 0 closed\n10 cancel\n10 ="},
		scenario{"the lookup of Watch", Config{Addr: "n:1"}, watch(9), "0 lookup n -> silent\n10 cancel\n10 ="},
	))
}

func TestZeroConfigUsesTheNetwork(t *testing.T) {
	if c := New(Config{Addr: addrA}); c.agents.lookup == nil || c.agents.addresses[0].connect == nil {
		t.Error("Lookup or Dial has no default")
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	for want, err := range map[string]error{
		"dmutex: lock is busy":               &status.Error{Message: "lock is busy"},
		"no agent answers at a within 1s: ":  &UnreachableError{Addr: "a", Timeout: time.Second},
		"no agent answers at a: reset":       &UnreachableError{Addr: "a", Err: errors.New("reset")},
		"cannot connect to the agent at a: ": &UnreachableError{Addr: "a", Err: ErrTLS},
	} {
		if !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}

func TestPasswordInAnAddressIsRefusedAndNotShown(t *testing.T) {
	for _, addr := range []string{"https://me:hunter2@h1:7980", "me:hunter2@h1:7980", "h1:7980,http://me:hunter2,x@h2:7980"} {
		_, err := New(Config{Addr: addr}).Resolve(t.Context())
		if err == nil || !strings.Contains(err.Error(), "API token") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want advice without the password", addr, err)
		}
	}
}

// A process that is suspended during its first call may see the timeout before the response.
func TestSuspendedCallerDoesNotBlameTheAgent(t *testing.T) {
	for name, c := range map[string]struct {
		call        func(*Client, context.Context, string, Options) (*Lease, error)
		wait        time.Duration
		suspensions int32
	}{
		"no limit": {(*Client).Lock, 0, 1}, "the wait has ended": {(*Client).Lock, time.Second, 1},
		"a try": {(*Client).TryLock, 0, 1}, "a limit holds on a crowded host": {(*Client).Lock, time.Second, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var suspended atomic.Int64
			var dials atomic.Int32
			client := New(Config{
				Clock: func() time.Duration { return time.Since(began) + time.Duration(suspended.Load()) },
				Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
					if dials.Add(1) <= c.suspensions {
						suspended.Add(int64(time.Minute))
					}
					<-ctx.Done()
					return nil, ctx.Err()
				},
			})
			retries := 0
			_, err := c.call(client, t.Context(), "a", Options{MaxWait: c.wait, OnRetry: func(error) { retries++ }})
			if retries != 1 {
				t.Errorf("%s: got %v after %d retries, want one retry", name, err, retries)
			}
			time.Sleep(time.Minute) // The abandoned dials end.
		})
	}
}
