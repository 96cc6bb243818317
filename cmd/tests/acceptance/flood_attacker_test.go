//go:build acceptance && linux

package acceptance

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// floodVariable makes the test binary run a flood. A process of its own keeps its goroutines from
// delaying the other caller. The value has the addresses of the API, of the member's port and of
// the monitoring port, and the resource.
const floodVariable = "TEST_FLOOD"

// attack is the state of a running flood.
type attack struct {
	ctx                   context.Context // It is done when the flood ends.
	api, port, monitoring string

	workers sync.WaitGroup
	sent    atomic.Int64 // The number of requests or connections.
	refused atomic.Int64 // The number of responses with the code overloaded.
	invalid atomic.Value // The text of a response which shows that the flood misses its resource.
}

// runFlood returns the exit status 0 if the flood has reached its resource.
func runFlood(order string) int {
	ctx, cancel := context.WithTimeout(context.Background(), floodTime)
	defer cancel()
	fields := strings.SplitN(order, " ", 4)
	a, f := &attack{ctx: ctx, api: fields[0], port: fields[1], monitoring: fields[2]}, floods()[fields[3]]
	f.run(a)
	a.workers.Wait()
	fmt.Printf("%d sent, %d refused, invalid: %v\n", a.sent.Load(), a.refused.Load(), a.invalid.Load())
	if a.sent.Load() == 0 || a.invalid.Load() != nil || f.overloads && a.refused.Load() == 0 {
		return 1
	}
	return 0
}

// flood tries to use up one shared resource, with the weakest credential that reaches it.
type flood struct {
	run       func(*attack) // It starts the workers, and does not block.
	tls       bool          // The API uses TLS.
	socket    bool          // The API has a socket, and no API tokens.
	overloads bool          // The agent must refuse some requests.
	restarts  bool          // The agent restarts after the flood.
}

// floods returns the flood for each row of the table in SECURITY.md.
func floods() map[string]flood {
	const head = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n"
	return map[string]flood{
		"Connections to a member's port before authentication": {run: func(a *attack) {
			for _, first := range hostile() {
				a.connect(200, a.port, string(first))
			}
		}},
		"Connections to the API before authentication": {run: anonymous(1500, "", head+"\r\n")},
		"New connections to the API that begin with an acquire call or a TLS handshake": {
			run: anonymous(2500, "POST /v1/locks/a/acquire HTTP/1.1\r\n",
				"POST /v1/locks/a/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}"),
		},
		"Headers and bodies": {run: anonymous(600, head+shortLines(3000), head+largestHeader(),
			head+"a: "+strings.Repeat("a", 16<<10), head+"Content-Length: 4000\r\n\r\n{", head+"Transfer-Encoding: chunked\r\n\r\n1\r\n")},
		"Health checks and the status page": {run: anonymous(500, strings.Repeat("GET /ui/app.js HTTP/1.1\r\nHost: localhost\r\n\r\n", 100),
			strings.Repeat("GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n", 100), "GET /leaderz?lock=other/held HTTP/1.1\r\nHost: localhost\r\n\r\n")},
		"The status on the port beside a socket": {socket: true, run: anonymous(500, "",
			"GET /v1/cluster HTTP/1.1\r\nHost: localhost\r\n\r\n", "GET /v1/jobs HTTP/1.1\r\nHost: localhost\r\n\r\n",
			"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n", "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")},
		"The monitoring port": {run: func(a *attack) {
			for _, text := range []string{"", head + largestHeader(), "GET /metrics HTTP/1.0\r\n\r\n", "GET /readyz HTTP/1.0\r\n\r\n"} {
				a.connect(500, a.monitoring, text)
			}
		}},
		"TLS handshakes of the API": {tls: true, run: func(a *attack) {
			anonymous(1000, clientHello(), "\x16\x03\x01\x40\x00\x01\x00\xff\xff"+strings.Repeat("a", 8000))(a)
		}},
		"Connections to the API after authentication": {run: greedy("read", 3200, (*intruder).stayIdle)},
		"Processor time for calls": {run: func(a *attack) {
			a.intrude("read", "a", 1500, get("/v1/status"))
			a.intrude("read", "b", 1500, get("/v1/locks/b/holders"))
			a.intrude("lock", "c", 1500, (*intruder).renewWithoutPause)
		}},
		"Leases and waiters":                        {overloads: true, run: greedy("lock", 8, (*intruder).hoard)},
		"New requests for locks":                    {run: greedy("lock", 500, (*intruder).hoard)},
		"Connections for blocking calls":            {overloads: true, run: greedy("lock", 3000, (*intruder).wait)},
		"Long polls":                                {overloads: true, run: greedy("read", 1500, (*intruder).pollOneLock)},
		"Watched locks":                             {overloads: true, run: greedy("read", 8, get("/v1/locks/NAME/holders"))},
		"Requests for the slots of semaphores":      {overloads: true, run: greedy("lock", 500, (*intruder).waitForSlots)},
		"Inspections and lists of jobs":             {overloads: true, run: greedy("read", 200, get("/v1/cluster?lock=NAME", "/v1/jobs", "/v1/locks/NAME"))},
		"Cached inspections":                        {overloads: true, run: greedy("read", 20, get("/v1/cluster?cached&lock=NAME"))},
		"Peeks and lists of values":                 {run: greedy("read", 200, get("/v1/values?limit=10000", "/v1/locks/NAME/value"))},
		"Updates of values and jobs, and the disks": {run: greedy("lock", 200, (*intruder).write)},
		"Forced unlocks, step-downs and `init`":     {overloads: true, run: greedy("admin", 50, (*intruder).force)},
		"Waits for the exit of a process":           {run: greedy("lock", 8, (*intruder).hoardWithProcess)},
		"The checkpoint":                            {overloads: true, restarts: true, run: greedy("lock", 8, (*intruder).hoard)},
		"Fencing tokens":                            {run: greedy("lock", 50, (*intruder).churn)},
		"The log and the events":                    {run: greedy("lock", 50, (*intruder).giveUp)},
		"Renewals of several leases":                {run: greedy("lock", 100, (*intruder).renewUnknownLeases)},
		"Jobs in an acquire call":                   {run: greedy("lock", 100, (*intruder).failJob)},
		"Scrapes":                                   {run: func(a *attack) { a.intrude("read", "*", 200, get("/metrics", "/v1/events")) }},
	}
}

func shortLines(n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "%x:\n", i)
	}
	return text.String()
}

// largestHeader returns an unfinished header that is just within the limits.
func largestHeader() string { return shortLines(95) + "a: " + strings.Repeat("a", 7<<10) }

// clientHello returns the first message of a TLS handshake. Repeating it costs the peer nothing.
func clientHello() string {
	near, far := net.Pipe()
	defer far.Close()
	go func() { _ = tls.Client(near, &tls.Config{ServerName: "localhost"}).Handshake() }()
	hello := make([]byte, 16<<10)
	n, _ := far.Read(hello)
	return string(hello[:n])
}

// anonymous returns a flood that has n connections to the API for each text.
func anonymous(n int, texts ...string) func(*attack) {
	return func(a *attack) {
		for _, text := range texts {
			a.connect(n, a.api, text)
		}
	}
}

// repeat starts n workers that call f until the flood ends.
func (a *attack) repeat(n int, f func(worker int)) {
	for worker := range n {
		a.workers.Go(func() {
			for a.ctx.Err() == nil {
				f(worker)
			}
		})
	}
}

func (a *attack) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-a.ctx.Done():
	}
}

// dial returns a connection whose calls fail when the flood ends, or nil.
func (a *attack) dial(addr string) net.Conn {
	conn, err := new(net.Dialer).DialContext(a.ctx, "tcp", addr)
	if err != nil {
		a.pause(100 * time.Millisecond)
		return nil
	}
	end, _ := a.ctx.Deadline()
	_ = conn.SetDeadline(end)
	_ = conn.(*net.TCPConn).SetLinger(0) // The flood must not use up the ports of this machine.
	return conn
}

// connect keeps n connections open, each of which sends a text and then waits. The agent and the
// flood share the processors, so a worker pauses before it connects again.
func (a *attack) connect(n int, addr, text string) {
	data := []byte(text)
	a.repeat(n, func(int) {
		if conn := a.dial(addr); conn != nil {
			a.sent.Add(1)
			_, _ = conn.Write(data)
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
			a.pause(250 * time.Millisecond)
		}
	})
}

// intruder is one connection of a greedy caller.
type intruder struct {
	*attack

	token, prefix string
	conn          net.Conn
	reader        *bufio.Reader
}

// greedy returns a flood in which each greedy prefix has n connections that repeat a step.
func greedy(role string, n int, step func(*intruder)) func(*attack) {
	return func(a *attack) {
		for _, prefix := range greedyPrefixes() {
			a.intrude(role, prefix, n, step)
		}
	}
}

func (a *attack) intrude(role, prefix string, n int, step func(*intruder)) {
	intruders := make([]intruder, n)
	for i := range intruders {
		intruders[i] = intruder{attack: a, token: tokenOf(role, prefix), prefix: prefix}
	}
	a.repeat(n, func(worker int) { step(&intruders[worker]) })
}

func (in *intruder) disconnect() {
	if in.conn != nil {
		_ = in.conn.Close()
		in.conn = nil
	}
}

// call makes one request, and returns the secret in the response, if there is one.
func (in *intruder) call(method, path, body string, header ...string) (secret string) {
	if in.conn == nil {
		if in.conn = in.dial(in.api); in.conn == nil {
			return ""
		}
		in.reader = bufio.NewReaderSize(in.conn, 512)
	}
	in.sent.Add(1)
	_, _ = fmt.Fprintf(in.conn, "%s %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n%sContent-Length: %d\r\n\r\n%s",
		method, path, in.token, strings.Join(append(header, ""), "\r\n"), len(body), body)
	response, err := http.ReadResponse(in.reader, nil)
	if err != nil {
		in.disconnect()
		return ""
	}
	text, _ := io.ReadAll(response.Body)
	if response.Close {
		in.disconnect()
	}
	var result struct{ Secret, Code string }
	_ = json.Unmarshal(text, &result) // The metrics are not JSON.
	switch {
	case result.Code == "overloaded":
		in.refused.Add(1)
		in.pause(time.Second)
	case response.StatusCode >= 400 && response.StatusCode < http.StatusRequestTimeout:
		in.invalid.Store(string(text))
	}
	return result.Secret
}

// newName returns a name of the greatest length that has not been used.
func (in *intruder) newName() string { return fmt.Sprintf("%s%0254d", in.prefix, in.sent.Add(1)) }

func (in *intruder) post(name, call, body string) (secret string) {
	return in.call(http.MethodPost, "/v1/locks/"+name+"/"+call, body)
}

// get returns a step that requests one of the paths, in which NAME stands for a new name.
func get(paths ...string) func(*intruder) {
	return func(in *intruder) {
		path := paths[int(in.sent.Load())%len(paths)]
		in.call(http.MethodGet, strings.ReplaceAll(path, "NAME", in.newName()), "")
	}
}

func (in *intruder) stayIdle() {
	in.call(http.MethodGet, "/v1/status", "")
	if in.conn != nil { // The agent has kept the connection, so the next header can be slow.
		_, _ = io.WriteString(in.conn, "GET /v1/status HTTP/1.1\r\n"+largestHeader())
		_, _ = in.reader.Peek(1)
		in.disconnect()
	}
	in.pause(time.Second)
}

// keep acquires a lock for an hour. The fields are added to the request.
func (in *intruder) keep(name, fields string) (secret string) {
	secret = in.post(name, "acquire", `{"ttl_ms":3600000,"label":"`+strings.Repeat("a", 128)+`"`+fields+`}`)
	if secret != "" {
		in.post(name, "renew", `{"secret":"`+secret+`"}`)
	}
	return secret
}

func (in *intruder) hoard() { in.keep(in.newName(), "") }

func (in *intruder) renewWithoutPause() {
	name := in.newName()
	for secret := in.keep(name, ""); secret != "" && in.ctx.Err() == nil; {
		in.post(name, "renew", `{"secret":"`+secret+`"}`)
	}
}

func (in *intruder) hoardWithProcess() {
	var processes runner.Processes
	self, _ := json.Marshal(wire.Process{PID: os.Getpid(), Start: processes.StartTime(os.Getpid()), Namespace: processes.Namespace()})
	in.keep(in.newName(), fmt.Sprintf(`,"boot_id":%q,"process":%s`, runner.BootID(), self))
}

// wait holds one lock, or waits in its queue.
func (in *intruder) wait() { in.keep(in.prefix, `,"wait_ms":3600000`) }

// waitForSlots waits for a semaphore of which no slot can be granted.
func (in *intruder) waitForSlots() {
	name := in.newName()
	in.keep(name, "")
	in.post(name, "acquire", `{"limit":256,"wait_ms":3600000}`)
}

func (in *intruder) pollOneLock() {
	const noHolders = "e3b0c44298fc1c149afbf4c8"
	in.call(http.MethodGet, "/v1/locks/"+in.prefix+"/holders?index="+noHolders, "")
}

func (in *intruder) force() {
	in.post(in.newName(), "force", `{"who":"intruder","lease_id":"n2.18f4813aca9cd223.a8585c2ef816b91f.1.1"}`)
}

func (in *intruder) write() {
	name := in.newName()
	secret := in.keep(name, "")
	body := `{"data":"` + base64.StdEncoding.EncodeToString(make([]byte, 1024)) + `"}`
	for sequence := 1; secret != "" && in.ctx.Err() == nil; sequence++ {
		in.call(http.MethodPut, "/v1/locks/"+name+"/value", body, "Lease-Secret: "+secret, "Lease-Sequence: "+strconv.Itoa(sequence))
	}
}

func (in *intruder) acquireAndRelease(acquire, detail string) {
	name := in.newName()
	if secret := in.post(name, "acquire", acquire); secret != "" {
		in.post(name, "release", fmt.Sprintf(`{"secret":%q,"detail":%q,"gave_up":%t}`, secret, detail, detail != ""))
	}
}

func (in *intruder) churn() { in.acquireAndRelease(`{"token":true}`, "") }

// giveUp causes a warning in the log and in the events.
func (in *intruder) giveUp() { in.acquireAndRelease("{}", strings.Repeat("a", 256)) }

// renewUnknownLeases sends the largest list.
func (in *intruder) renewUnknownLeases() {
	key := fmt.Sprintf(`{"lock":%q,"secret":"0123456789abcdef"},`, in.newName())
	in.call(http.MethodPost, wire.RenewAllPath, `{"leases":[`+strings.TrimSuffix(strings.Repeat(key, wire.MaxRenewed), ",")+`]}`)
}

// failJob makes attempts of one job, and tries to begin it while one of them runs.
func (in *intruder) failJob() {
	name := in.newName()
	for in.ctx.Err() == nil {
		now := time.Now().Format(time.RFC3339Nano)
		job := fmt.Sprintf(`{"job":{"period":"daily","attempts":1000000,"retry_delay_ms":0,"asked":%q,"now":%[1]q}}`, now)
		if secret := in.post(name, "acquire", job); secret != "" {
			in.post(name, "acquire", job)
			in.post(name, "release", `{"secret":"`+secret+`"}`)
		}
	}
}
