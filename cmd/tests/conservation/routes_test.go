//go:build linux && !race

package conservation

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// send makes a request such as "GET /healthz", or "POST acquire" for a call of the lock. The
// headers are pairs of names and values. The status is zero if there is no response.
func (o *op) send(via *http.Transport, request string, body any, headers ...string) (code int, text []byte) {
	method, target, _ := strings.Cut(request, " ")
	switch {
	case strings.HasPrefix(target, "/"):
		target = "http://" + o.Addr("agent", simhost.APIPort) + target
	case !strings.HasPrefix(target, "http:"):
		target = "http://" + o.Addr("agent", simhost.APIPort) + "/v1/locks/" + o.name + "/" + target
	}
	if body != nil {
		text, _ = json.Marshal(body)
	}
	r, err := http.NewRequestWithContext(o.ctx, method, target, bytes.NewReader(text))
	o.ok(err)
	r.Header.Set("Authorization", "Bearer "+adminToken)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	response, err := via.RoundTrip(r)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer response.Body.Close()
	text, _ = io.ReadAll(response.Body)
	return response.StatusCode, text
}

// call sends a request that does not wait, and requires a status. A success leaves the connection
// open, so it uses the connection that outlasts the measurements.
func (o *op) call(want int, request string, body any, headers ...string) []byte {
	o.t.Helper()
	if want == http.StatusOK {
		return o.exchange(o.single, want, request, body, headers)
	}
	return o.poll(want, request, body, headers...)
}

// poll is like call, for a request that may wait.
func (o *op) poll(want int, request string, body any, headers ...string) []byte {
	o.t.Helper()
	return o.exchange(o.pooled, want, request, body, headers)
}

func (o *op) exchange(via *http.Transport, want int, request string, body any, headers []string) []byte {
	o.t.Helper()
	code, text := o.send(via, request, body, headers...)
	if code != want {
		o.require(false, fmt.Sprintf("%s: %d %s", request, code, text))
	}
	return text
}

// abandon sends a request that waits, and disconnects.
func (o *op) abandon(request string, body any, headers ...string) {
	o.t.Helper()
	impatient := *o
	impatient.ctx = o.canceled()
	impatient.poll(0, request, body, headers...)
}

func decode[T any](o *op, text []byte) (result T) {
	o.ok(json.Unmarshal(text, &result))
	return result
}

func (o *op) acquire(request wire.AcquireRequest, headers ...string) wire.LeaseResponse {
	o.t.Helper()
	return decode[wire.LeaseResponse](o, o.call(http.StatusOK, "POST acquire", request, headers...))
}

func (o *op) release(lease wire.LeaseResponse) {
	o.t.Helper()
	o.call(http.StatusOK, "POST release", wire.ReleaseRequest{Secret: lease.Secret, Detail: o.name})
}

// under returns the headers of a storage call.
func under(lease wire.LeaseResponse, sequence int) []string {
	return []string{"Lease-Secret", lease.Secret, "Lease-Sequence", strconv.Itoa(sequence)}
}

// secret returns a fresh secret for a request.
func (o *op) secret() string { return "the-secret-of-" + o.name }

func tokenFor(role, prefix string) string {
	scope, _ := access.NewScope(role, prefix)
	return scope.Token("a-secret-of-a-test-for-" + role + prefix)
}

func bearer(token string) []string { return []string{"Authorization", "Bearer " + token} }

func begin(attempts int) wire.BeginRequest {
	return wire.BeginRequest{Period: "ever", Attempts: attempts, Asked: time.Now(), Now: time.Now()}
}

const longWaitMS = 60_000

func routeRows() []row {
	return slices.Concat(leaseRouteRows(), waitRouteRows(), endRouteRows(), storageRouteRows(), queryRouteRows())
}

func leaseRouteRows() []row {
	return []row{
		{"POST acquire, POST renew, POST watch, POST release", "success with a scoped token, and after the release", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{Label: o.name, Host: o.name}, bearer(tokenFor("lock", "n"))...)
			o.call(200, "POST renew", wire.RenewRequest{Secret: lease.Secret})
			o.call(200, "POST watch", wire.WatchRequest{Secret: lease.Secret, Token: true, WaitMS: 100})
			o.release(lease)
			o.call(409, "POST renew", wire.RenewRequest{Secret: lease.Secret})
			o.call(409, "POST release", wire.ReleaseRequest{Secret: lease.Secret})
		}},
		{"POST acquire", "a token, and a repeated request", func(o *op) {
			o.acquire(wire.AcquireRequest{Token: true, Secret: o.secret()})
			o.release(o.acquire(wire.AcquireRequest{Token: true, Secret: o.secret()}))
		}},
		{"POST acquire, POST release", "the release overtakes the request", func(o *op) {
			o.call(409, "POST release", wire.ReleaseRequest{Secret: o.secret()})
			o.call(409, "POST acquire", wire.AcquireRequest{Secret: o.secret()})
		}},
		{"POST renew, POST watch", "a lasting lease", func(o *op) {
			o.name = o.held.httpLock
			o.call(200, "POST renew", wire.RenewRequest{Secret: o.held.httpLease.Secret})
			o.call(200, "POST watch", wire.WatchRequest{Secret: o.held.httpLease.Secret, WaitMS: 1})
			o.abandon("POST watch", wire.WatchRequest{Secret: o.held.httpLease.Secret, WaitMS: longWaitMS})
		}},
		{"POST /v1/renew", "a lasting lease, an unknown one, and a caller that leaves", func(o *op) {
			lasting := wire.LeaseKey{Lock: o.held.httpLock, Secret: o.held.httpLease.Secret}
			o.call(200, "POST /v1/renew", wire.RenewAllRequest{Leases: []wire.LeaseKey{lasting, {Lock: o.name, Secret: o.secret()}}})
			lease := o.acquire(wire.AcquireRequest{})
			o.abandon("POST /v1/renew", wire.RenewAllRequest{Leases: []wire.LeaseKey{{Lock: o.name, Secret: lease.Secret}}, WaitMS: longWaitMS})
			o.release(lease)
		}},
		{"GET /leaderz", "a local leader, and none", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{})
			o.call(200, "GET /leaderz?lock="+o.name, nil)
			o.release(lease)
			o.call(503, "GET /leaderz?lock="+o.name, nil)
		}},
	}
}

func waitRouteRows() []row {
	return []row{
		{"POST acquire", "busy, timeout and disconnect", func(o *op) {
			defer o.occupy()()
			o.poll(409, "POST acquire", wire.AcquireRequest{})
			o.poll(409, "POST acquire", wire.AcquireRequest{WaitMS: 100})
			o.abandon("POST acquire", wire.AcquireRequest{WaitMS: longWaitMS})
		}},
		{"POST acquire, POST release", "a poll that is withdrawn, and one whose caller dies", func(o *op) {
			defer o.occupy()()
			o.poll(202, "POST acquire", wire.AcquireRequest{Secret: o.secret(), WaitMS: longWaitMS, PollMS: 100})
			o.call(200, "POST release", wire.ReleaseRequest{Secret: o.secret()})
			o.poll(202, "POST acquire", wire.AcquireRequest{Secret: o.secret() + "2", WaitMS: longWaitMS, PollMS: 100})
			time.Sleep(2 * ttl)
		}},
		{"POST acquire", "the wait ends between two polls", func(o *op) {
			defer o.occupy()()
			request := wire.AcquireRequest{Secret: o.secret(), WaitMS: 1000, PollMS: 100}
			o.poll(202, "POST acquire", request)
			time.Sleep(2 * time.Second)
			o.poll(409, "POST acquire", request)
		}},
		{"GET holders", "an answer, a timeout, a disconnect and a change", func(o *op) {
			poll := "GET holders?index=" + decode[wire.HoldersResponse](o, o.call(200, "GET holders", nil)).Index
			o.poll(200, poll+"&wait_ms=100", nil)
			o.abandon(poll, nil)
			wait := o.meanwhile(func() { o.poll(200, poll, nil) })
			defer o.occupy()()
			wait()
			time.Sleep(ttl) // The agent watches a limited number of locks.
		}},
	}
}

func endRouteRows() []row {
	return []row{
		{"POST acquire, POST renew", "the caller dies", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{TTLMS: 1000})
			time.Sleep(2 * time.Second)
			o.call(409, "POST renew", wire.RenewRequest{Secret: lease.Secret})
		}},
		{"POST force, POST watch", "success", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{})
			wait := o.meanwhile(func() { o.poll(409, "POST watch", wire.WatchRequest{Secret: lease.Secret, WaitMS: longWaitMS}) })
			o.poll(200, "POST force", wire.ForceRequest{Who: o.name, LeaseID: lease.ID})
			wait()
		}},
		{"POST step-down", "no successor, success, and an ended lease", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{})
			o.poll(409, "POST step-down", wire.StepDownRequest{Who: o.name, LeaseID: lease.ID, Successor: o.name})
			o.poll(200, "POST step-down", wire.StepDownRequest{Who: o.name, LeaseID: lease.ID})
			o.release(lease)
			o.poll(409, "POST step-down", wire.StepDownRequest{Who: o.name, LeaseID: lease.ID})
			o.poll(409, "POST force", wire.ForceRequest{Who: o.name, LeaseID: lease.ID})
		}},
	}
}

func storageRouteRows() []row {
	return []row{
		{"PUT value, GET value", "success, mismatch, out of order, and deletion", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{})
			o.poll(200, "PUT value", wire.WriteRequest{Data: []byte(o.name)}, under(lease, 1)...)
			o.call(200, "GET value", nil, under(lease, 2)...)
			o.call(200, "GET value", nil)
			o.call(409, "PUT value", wire.WriteRequest{Data: []byte("a"), IfData: []byte("b")}, under(lease, 3)...)
			o.call(409, "PUT value", wire.WriteRequest{Data: []byte("a")}, under(lease, 1)...)
			o.poll(200, "PUT value", wire.WriteRequest{Data: []byte{}}, under(lease, 4)...)
			o.release(lease)
		}},
		{"POST begin, POST finish, POST forget", "a failure, no attempts left, a success and a skip", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{})
			o.poll(200, "POST begin", begin(1), under(lease, 1)...)
			o.poll(200, "POST finish", wire.ResultOf(errWork, time.Now()), under(lease, 2)...)
			o.release(lease)
			lease = o.acquire(wire.AcquireRequest{})
			o.poll(409, "POST begin", begin(1), under(lease, 1)...)
			o.poll(200, "POST forget", nil, under(lease, 2)...)
			o.poll(400, "POST finish", wire.ResultOf(nil, time.Now()), under(lease, 3)...)
			o.release(lease)
		}},
		{"POST pause, POST resume, POST /v1/drain", "a pause and its end, and the end of a drain", func(o *op) {
			o.poll(200, "POST pause", nil)
			o.poll(200, "POST resume", nil)
			o.poll(200, "POST /v1/drain", wire.DrainRequest{ForMS: new(int64)})
		}},
	}
}

func queryRouteRows() []row {
	get := func(route, query string, want int) row {
		return row{"GET " + route, fmt.Sprintf("%d for %q", want, query), func(o *op) {
			o.call(want, "GET "+strings.ReplaceAll(route+query, "{name}", o.name), nil)
		}}
	}
	return []row{
		get("/v1/locks/{name}", "", 200),
		get("/v1/values", "?prefix={name}", 200),
		get("/v1/jobs", "?prefix={name}", 200),
		get("/v1/jobs", "?name={name}", 200),
		get("/v1/cluster", "?prefix={name}", 200),
		{"GET /v1/cluster", "cached", func(o *op) {
			defer o.takeTurn()()
			o.call(200, "GET /v1/cluster?cached&lock="+o.name, nil)
			time.Sleep(time.Second / 2) // The cache has few entries.
		}},
		get("/v1/status", "", 200),
		get("/metrics", "", 200),
		get("/healthz", "", 200),
		get("/readyz", "", 200),
		get("/ui", "", 200),
		get("/", "", 302),
		get("/leaderz", "", 400),
		get("/v1/values", "?limit={name}", 400),
		get("/v1/jobs", "?limit={name}", 400),
		get("/v1/cluster", "?limit={name}", 400),
	}
}

// refusalRows returns the requests that the agent refuses before they reach a lock.
func refusalRows() []row {
	rows := []row{
		{"POST acquire", "unauthorized, not permitted, and from a web page", func(o *op) {
			o.call(401, "POST acquire", nil, bearer(o.secret())...)
			o.call(403, "POST force", nil, bearer(tokenFor("lock", "n"))...)
			o.call(403, "POST acquire", nil, "Origin", "http://"+o.name+".example")
		}},
		{"POST acquire", "a bad path, method, query, name and size", func(o *op) {
			o.call(404, "GET /"+o.name, nil)
			o.call(404, "POST "+o.name, nil)
			o.call(405, "GET acquire", nil)
			o.call(400, "GET holders?"+o.name, nil)
			o.call(400, "POST acquire", wire.AcquireRequest{Limit: -1})
			o.call(413, "POST acquire", strings.Repeat(o.name, 600))
			o.name += "%00"
			o.call(400, "POST acquire", nil)
			o.call(400, "GET holders", nil)
		}},
		{"POST renew, PUT value, GET value", "an unknown lease", func(o *op) {
			o.call(409, "POST renew", wire.RenewRequest{Secret: o.secret()})
			o.call(409, "GET value", nil, under(wire.LeaseResponse{Secret: o.secret()}, 1)...)
			o.call(409, "PUT value", wire.WriteRequest{Data: []byte{}}, "Value-Secret", o.secret())
		}},
		{"POST acquire", "a malformed body", func(o *op) { o.call(400, "POST acquire", o.name) }},
	}
	for _, route := range []string{
		"POST renew", "POST watch", "POST release", "POST begin", "POST finish", "POST forget", "POST force", "POST step-down",
		"PUT value",
	} {
		rows = append(rows, row{route, "an empty body", func(o *op) { o.call(400, route, nil) }})
	}
	return rows
}

// agentRows returns what happens to an agent besides the calls of its API.
func agentRows() []row {
	connect := func(o *op, port uint16, text string) net.Conn {
		conn, err := o.hosts["guest"].Dial(o.ctx, "tcp", o.Addr("agent", port))
		o.ok(err)
		o.ok(errOf(io.WriteString(conn, text)))
		return conn
	}
	unauthenticated := func(what string, port uint16) row {
		return row{what, "garbage, and silence", func(o *op) {
			for _, text := range []string{strings.Repeat(o.name+"\r\n", 8), ""} {
				conn := connect(o, port, text)
				_, _ = io.Copy(io.Discard, conn) // The agent may reset the connection.
				o.ok(conn.Close())
			}
		}}
	}
	return []row{
		unauthenticated("the port of the API", simhost.APIPort),
		unauthenticated("the port of the members", dmutex.DefaultPort),
		{"the port for monitoring", "success, and a bad path", func(o *op) {
			o.poll(200, "GET http://"+o.Addr("agent", simhost.MonitoringPort)+"/readyz", nil)
			o.poll(404, "GET http://"+o.Addr("agent", simhost.MonitoringPort)+"/"+o.name, nil)
		}},
		{"a reload", "an API token is added, used and removed", func(o *op) {
			defer o.takeTurn()()
			token := tokenFor("lock", o.name)
			reload := func(tokens ...string) {
				o.setTokens(tokens...)
				o.hosts["agent"].Signal(syscall.SIGHUP)
				time.Sleep(moment)
			}
			reload(token)
			o.acquire(wire.AcquireRequest{}, bearer(token)...)
			reload()
		}},
	}
}

func routeFaultRows() []row {
	return []row{
		{"POST watch, POST acquire, PUT value, POST begin", "loss, and no quorum", func(o *op) {
			lease := o.acquire(wire.AcquireRequest{TTLMS: longWaitMS})
			o.isolate("agent")
			o.abandon("PUT value", wire.WriteRequest{Data: []byte{}}, under(lease, 1)...)
			o.poll(503, "POST begin", begin(1), under(lease, 2)...) // Its time limit ends before the lease.
			o.poll(409, "POST begin", begin(1), under(lease, 3)...)
			o.poll(409, "POST watch", wire.WatchRequest{Secret: lease.Secret, WaitMS: longWaitMS})
			o.poll(503, "POST acquire", wire.AcquireRequest{WaitMS: 100})
			o.poll(503, "POST acquire", wire.AcquireRequest{})
		}},
		{"POST acquire", "no token without a quorum", func(o *op) {
			o.acquire(wire.AcquireRequest{Secret: o.secret()})
			o.isolate("agent")
			o.poll(503, "POST acquire", wire.AcquireRequest{Secret: o.secret(), Token: true})
		}},
		{"GET holders, GET value, GET /v1/values, GET /v1/jobs, GET /v1/cluster, GET /readyz", "no quorum", func(o *op) {
			o.isolate("agent")
			time.Sleep(2 * ttl)
			for _, target := range []string{"holders", "value", "/v1/values", "/v1/jobs", "/readyz"} {
				o.poll(503, "GET "+target, nil)
			}
			o.abandon("GET /v1/cluster?lock="+o.name, nil)
		}},
		{"POST force, POST step-down", "the holder is silent", func(o *op) {
			lease := o.lock()
			o.isolate("member")
			o.abandon("POST force", wire.ForceRequest{Who: o.name, LeaseID: lease.ID()})
			code, text := o.send(o.pooled, "POST step-down", wire.StepDownRequest{Who: o.name, LeaseID: lease.ID()})
			o.require(code >= 409, string(text)) // The first calls time out, and the others find no room or no lease.
			_ = lease.Unlock()
		}},
	}
}

func first[A, B any](a A, _ B) A { return a }
