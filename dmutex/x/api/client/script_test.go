package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

// A scenario runs a call against fake agents in virtual time. Its script lists all that must
// happen, and nothing else may happen. Events of the same millisecond may happen in any order. The
// exception is a probe of /readyz, which succeeds unless the script has a line for it. A line is
//
//	TIME EVENT [-> [after DELAY] ANSWER]
//
// Times are milliseconds, and 0-100/50 stands for 0, 50 and 100. In an event, "..." matches any
// text, and s1, s2 and so on stand for random secrets. These are the events and their answers:
//
//	A x/acquire {BODY}  A request to agent A, B or C. It omits POST, /v1/locks/ and quotes.
//	  -> ok FIELDS      Status 200. The answer "lease" is the same with the fields of a long lease.
//	  -> busy FIELDS    An error with this code.
//	  -> 404 TEXT       Any other response. The answer "truncated" lacks its body.
//	  -> silent, hangup No response.
//	A dial              A special connection: refused, silent, hangup, keepalive, tls or no-handshake.
//	A closed            The client closes a connection that the agent has kept alive.
//	lookup NAME         A query to the name server: a list of agents, unknown or silent.
//	cancel              The script cancels the context of the call, with the cause "stop".
//	= RESULTS           The call reports results with [scriptedClient.report]. So do callbacks, by their name.
type scenario struct {
	promise string
	cfg     Config
	call    func(*scriptedClient)
	script  string
}

const addrA, addrB, addrC = access.DefaultPort, "127.0.0.2:7980", "127.0.0.3:7980"

var (
	one   = Config{}
	two   = Config{Addr: addrA + "," + addrB}
	three = Config{Addr: two.Addr + "," + addrC}

	epoch      = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // Virtual time begins here.
	abbreviate = strings.NewReplacer(addrA, "A", addrB, "B", addrC, "C", "POST ", "", "/v1/locks/", "", `""`, `""`, `"`, "")
	secret     = regexp.MustCompile(`[A-Z2-7]{26}`)
	fieldName  = regexp.MustCompile(`(\w+):`)
)

// scriptedClient is the client of a scenario. Its agents and its name server are fakes that follow
// the script.
type scriptedClient struct {
	*Client

	ctx context.Context

	mu      sync.Mutex
	pending []step
	history []string
	secrets []string
	strayed bool // An event was not in the script.
}

type step struct {
	at            time.Duration
	event, answer string
}

func play(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.promise, func(t *testing.T) {
			done := make(chan struct{})
			go watchdog(t.Name(), done)
			defer func() {
				close(done)
				if leak := recover(); leak != nil {
					t.Errorf("a call, a goroutine or a connection has not ended: %v", leak)
				}
			}()
			synctest.Test(t, s.run)
		})
	}
}

// watchdog ends a scenario that stops virtual time. It counts ticks, so a stall does not trigger
// it.
func watchdog(name string, done <-chan struct{}) {
	for range 500 {
		select {
		case <-done:
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
	panic(name + " is in a busy loop or waits for a mutex")
}

func (s scenario) run(t *testing.T) {
	ctx, cancel := context.WithCancelCause(context.WithValue(t.Context(), epoch, "inherited"))
	defer cancel(nil)
	sc := &scriptedClient{ctx: ctx, pending: parseScript(s.script)}
	if i := slices.IndexFunc(sc.pending, func(s step) bool { return s.event == "cancel" }); i >= 0 {
		time.AfterFunc(sc.pending[i].at, func() { sc.report("cancel"); cancel(errors.New("stop")) })
	}
	s.cfg.Dial, s.cfg.Lookup = sc.dial, sc.lookup
	sc.Client = New(s.cfg)
	sc.preferInOrder()
	go s.call(sc)
	time.Sleep(10 * time.Minute)
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if len(sc.pending) > 0 {
		t.Errorf("missing: %d %s", sc.pending[0].at.Milliseconds(), sc.pending[0].event)
	}
	if sc.strayed || t.Failed() {
		t.Errorf("these events happened:\n%s", strings.Join(sc.history[:min(len(sc.history), 60)], "\n"))
	}
}

// preferInOrder gives the client a seed with which it prefers A to B, and B to C.
func (sc *scriptedClient) preferInOrder() {
	byWeight := func(a, b string) int {
		return bytes.Compare(sc.agents.weight(agent{address: new(address), ipPort: a}), sc.agents.weight(agent{address: new(address), ipPort: b}))
	}
	for !slices.IsSortedFunc([]string{addrA, addrB, addrC}, byWeight) {
		sc.agents.seed += "."
	}
	sc.agents.collect()
}

func parseScript(script string) (steps []step) {
	for line := range strings.Lines(strings.TrimSpace(script)) {
		times, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		event, answer, _ := strings.Cut(rest, " -> ")
		var first, last, every time.Duration
		fmt.Sscanf(times, "%d-%d/%d", &first, &last, &every)
		for at := first; at <= max(first, last); at += max(every, 1) {
			steps = append(steps, step{at * time.Millisecond, event, answer})
		}
	}
	return steps
}

func (s step) matches(event string) bool {
	prefix, suffix, wild := strings.Cut(s.event, "...")
	return s.at == time.Since(epoch) && (s.event == event || wild && strings.HasPrefix(event, prefix) && strings.HasSuffix(event, suffix))
}

// happen records an event, and returns its answer after the scripted delay. The answer to an
// unexpected event is silence, so that a client that repeats it lets virtual time advance.
func (sc *scriptedClient) happen(event string) (verb, rest string) {
	sc.mu.Lock()
	event = secret.ReplaceAllStringFunc(abbreviate.Replace(event), func(s string) string {
		if !slices.Contains(sc.secrets, s) {
			sc.secrets = append(sc.secrets, s)
		}
		return fmt.Sprint("s", slices.Index(sc.secrets, s)+1)
	})
	answer, line := "silent", fmt.Sprint(time.Since(epoch).Milliseconds(), " ", event)
	if i := slices.IndexFunc(sc.pending, func(s step) bool { return s.matches(event) }); i >= 0 {
		answer = sc.pending[i].answer
		sc.pending = slices.Delete(sc.pending, i, i+1)
	} else if strings.Contains(event, "GET /readyz") {
		answer = "ok"
	} else {
		sc.strayed = true
		line += "   <- UNEXPECTED"
	}
	sc.history = append(sc.history, line)
	sc.mu.Unlock()
	var delay time.Duration
	if _, err := fmt.Sscanf(answer, "after %d", &delay); err == nil {
		time.Sleep(delay * time.Millisecond)
		answer = strings.SplitN(answer, " ", 3)[2]
	}
	verb, rest, _ = strings.Cut(answer, " ")
	return verb, rest
}

// report records values as an event.
func (sc *scriptedClient) report(values ...any) {
	for i, v := range values {
		if err, ok := v.(error); ok {
			values[i] = describe(err)
		}
	}
	sc.happen(strings.TrimSpace(fmt.Sprintln(values...)))
}

func (sc *scriptedClient) returns(values ...any) { sc.report(append([]any{"="}, values...)...) }

// describe returns what a program can find out about an error.
func describe(err error) string {
	text := err.Error()
	if e, ok := errors.AsType[*UnreachableError](err); ok {
		text = fmt.Sprintf("unreachable(%s, %v)", e.Addr, cmp.Or[any](e.Err, e.Timeout))
	} else if e, ok := errors.AsType[*status.Error](err); ok {
		text = strings.TrimSpace(fmt.Sprint(string(status.CodeOf(err)), " ", e.Reason, " ", strings.Join(e.Missing, ",")))
		if e.Message == "" {
			text += " without a message"
		}
	}
	for name, target := range map[string]error{"ErrBusy": status.CodeBusy, "ErrLost": status.CodeLost, "ErrMismatch": status.CodeValueMismatch, "ErrTLS": ErrTLS, "ErrTooSlow": ErrTooSlow} {
		if errors.Is(err, target) {
			text += " " + name
		}
	}
	return text
}

func (sc *scriptedClient) lookup(ctx context.Context, _, host string) (ips []netip.Addr, err error) {
	verb, rest := sc.happen("lookup " + host)
	switch verb {
	case "silent":
		<-ctx.Done()
	case "unknown":
		return []netip.Addr{{}}, errors.New("no such host")
	}
	for name := range strings.FieldsSeq(verb + " " + rest) {
		if len(name) == 1 { // The resolver of package net also returns IPv4 addresses in this form.
			ips = append(ips, netip.MustParseAddr(fmt.Sprint("::ffff:127.0.0.", name[0]-'A'+1)))
		}
	}
	return ips, ctx.Err()
}

func (sc *scriptedClient) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	agent, kind := abbreviate.Replace(addr), ""
	sc.mu.Lock()
	next := slices.IndexFunc(sc.pending, func(s step) bool { return s.at == time.Since(epoch) && strings.HasPrefix(s.event, agent+" ") })
	special := next >= 0 && sc.pending[next].event == agent+" dial"
	sc.mu.Unlock()
	if special {
		kind, _ = sc.happen(agent + " dial")
	}
	switch kind {
	case "refused":
		return nil, syscall.ECONNREFUSED
	case "silent":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	here, there := net.Pipe()
	if kind == "hangup" {
		return here, there.Close()
	}
	go sc.serve(there, addr, kind)
	return here, nil
}

// serve answers the requests of a connection. It returns only after one side has hung up.
func (sc *scriptedClient) serve(conn net.Conn, addr, kind string) {
	defer conn.Close()
	if kind == "tls" {
		conn = serveTLS(conn)
	}
	in := bufio.NewReader(conn)
	if first, _ := in.Peek(1); string(first) == "\x16" { // A TLS handshake begins with this byte.
		go io.WriteString(conn, responseText(cmp.Or(kind, "400"), "", ""))
		io.Copy(io.Discard, in)
	}
	for {
		request, err := http.ReadRequest(in)
		if err != nil {
			break
		}
		verb, rest := sc.happen(addr + " " + requestText(request, addr))
		if verb == "hangup" {
			return
		}
		go io.WriteString(conn, responseText(verb, rest, kind))
	}
	if kind == "keepalive" {
		sc.happen(addr + " closed")
	}
}

// serveTLS adds TLS and a send buffer to conn. A failing handshake writes in both directions at
// once.
func serveTLS(conn net.Conn) net.Conn {
	near, far := net.Pipe()
	go func() { io.Copy(conn, far); far.Close() }()
	go func() { io.Copy(far, conn); far.Close() }()
	return tls.Server(near, &tls.Config{Certificates: []tls.Certificate{certificate}, NextProtos: []string{"http/1.1"}})
}

func requestText(r *http.Request, addr string) string {
	text := r.Method + " " + r.RequestURI
	if r.Host != addr {
		r.Header.Set("Host", r.Host)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if name != "User-Agent" && name != "Content-Length" {
			text += " " + name + "=" + r.Header.Get(name)
		}
	}
	body, _ := io.ReadAll(r.Body)
	own, _ := os.Hostname() // The scripts omit the default host.
	return strings.TrimSpace(text + " " + strings.Replace(string(body), `"host":"`+own+`",`, "", 1))
}

func responseText(verb, rest, kind string) string {
	object := func(fields string) string {
		return "{" + fieldName.ReplaceAllString(strings.Trim(fields+","+rest, ","), `"$1":`) + "}"
	}
	status, body := http.StatusConflict, object(`code:"`+verb+`",message:"m",a_future_field:1`)
	switch verb {
	case "silent", "no-handshake":
		return ""
	case "truncated":
		return "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{}"
	case "ok":
		status, body = http.StatusOK, object("")
	case "lease":
		status, body = http.StatusOK, object(`secret:"L",valid_ms:60000,ttl_ms:64000,extension_ms:0`)
	case "waiting":
		status = http.StatusAccepted
	}
	if n, err := strconv.Atoi(verb); err == nil {
		status, body = n, rest
	}
	connection := map[bool]string{true: "keep-alive", false: "close"}[kind == "keepalive"]
	return fmt.Sprintf("HTTP/1.1 %d X\r\nConnection: %s\r\nContent-Length: %d\r\n\r\n%s", status, connection, len(body), body)
}
