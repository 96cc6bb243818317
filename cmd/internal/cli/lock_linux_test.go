package cli

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

const loop = `echo $$; while :; do sleep 0.02; done` // It prints its process ID and keeps running.

func TestLockRunsACommand(t *testing.T) {
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	t.Setenv("DMUTEX_TOKEN", "of an outer lock")
	p := launch(t, api, "lock", "dns/example.com", "--", "sh", "-c", `echo "$DMUTEX_LOCK $DMUTEX_TOKEN"; cat; exit 7`)
	name, token, _ := strings.Cut(p.line(), " ")
	first, err := strconv.ParseUint(token, 10, 64)
	if name != "dns/example.com" || err != nil || first == 0 {
		t.Errorf("the command got lock %q and token %q", name, token)
	}
	if _, err := io.WriteString(p.stdin, "through standard input\n"); err != nil {
		t.Fatal(err)
	}
	_ = p.stdin.Close()
	p.wantLine("through standard input")
	p.want(7)
	if text := p.stderr.String(); text != "" {
		t.Errorf("it wrote %q, want nothing", text)
	}
	p = launch(t, api, "lock", "dns/example.com", "--require-token", "--", "sh", "-c", `echo "$DMUTEX_TOKEN"`)
	if second, err := strconv.ParseUint(p.line(), 10, 64); err != nil || second <= first {
		t.Errorf("the second token is %d (%v), the first was %d", second, err, first)
	}
	p.want(0)
	launch(t, api, "lock", "a", "--try", "--", "true").want(0)
}

func TestBusyLockFailsOrWaitsAsRequested(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev", "--ttl", longTTL)
		holder := launch(t, api, "lock", "a", "--", "sh", "-c", `echo in; cat`)
		holder.wantLine("in")
		for _, args := range [][]string{{"--try"}, {"--wait", "0s"}, {"--wait", "200ms"}} {
			p := launch(t, api, append(append([]string{"lock", "a"}, args...), "--", "echo", "ran")...)
			p.want(exitBusy)
			p.wantMessage("busy")
			if line := p.line(); line != "" {
				t.Errorf("%q: the command ran: %q", args, line)
			}
		}
		waiter := launch(t, api, "lock", "a", "--wait", "20s", "--", "echo", "ran")
		other := launch(t, api, "lock", "b", "--", "echo", "ran")
		other.wantLine("ran")
		other.want(0)
		interrupted := launch(t, api, "lock", "a", "--", "echo", "ran")
		awaitWaiters(t, api, 2)
		time.Sleep(2*time.Second + 100*time.Millisecond)     // The command reports a wait after two seconds.
		if text := interrupted.stderr.String(); text != "" { // Without a terminal, a normal wait is silent.
			t.Errorf("it wrote %q while it waited", text)
		}
		interrupted.signal(syscall.SIGINT)
		interrupted.want(-int(syscall.SIGINT)) // Dying of the signal aborts a calling script.
		_ = holder.stdin.Close()
		holder.want(0)
		waiter.wantLine("ran")
		waiter.want(0)
	})
}

// A shell continues its script after an exit status but not after a fatal signal, so "dmutex lock"
// must die of the same signal as its command.
func TestLockDiesAsItsCommand(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT} {
		p := launch(t, api, "lock", "a", "--try", "--", "sh", "-c", loop)
		p.number()
		p.signal(sig)
		p.want(-int(sig))
	}
	p := launch(t, api, "lock", "a", "--try", "--", "sh", "-c", "trap 'exit 3' TERM; "+loop)
	p.number()
	p.signal(syscall.SIGTERM)
	p.want(3)
}

// refusingJobs returns the address of a proxy for an agent. It answers each attempt of the job
// "job" with an error that has these JSON fields.
func refusingJobs(t testing.TB, api, fields string) string {
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api}))
	mux.HandleFunc("/v1/locks/job/acquire", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "{"+fields+"}", http.StatusConflict)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// This test must produce every exit status that the manual lists.
func TestExitStatusesOfLock(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev")
		free := freeport.Addrs(t, 2)
		nobody := free[0]
		reader := secretFile(t, "token", "read:*:a-secret-of-a-test")
		_, guarded := startAgent(t, "--dev", "--api", free[1], "--api-token-file", reader)
		_, steady := startAgent(t, "--dev", "--ttl", longTTL)
		holder := launch(t, steady, "lock", "held", "--", "sh", "-c", "echo in; cat")
		holder.wantLine("in")
		ends := launch(t, api, "lock", "lost", "--", "sh", "-c", loop)
		ends.number()
		leader := launch(t, steady, "lock", "leader", "--", "sh", "-c", "echo in; cat")
		leader.wantLine("in")
		launch(t, steady, "unlock", "leader").want(0)
		want := map[int]*process{
			exitSteppedDown: leader,
			0:               launch(t, api, "lock", "a", "--", "true"),
			7:               launch(t, api, "lock", "a", "--", "sh", "-c", "exit 7"),
			143:             launch(t, api, "lock", "a", "--", "sh", "-c", "kill -TERM $$"),
			exitUsage:       launch(t, api, "lock", "a", "--try", "--wait", "1s", "--", "true"),
			exitUnavailable: launch(t, nobody, "lock", "a", "--try", "--", "true"),
			exitBusy:        launch(t, steady, "lock", "held", "--try", "--", "true"),
			exitDenied:      launch(t, guarded, "lock", "a", "--api-token-file", reader, "--", "true"),
			exitOverdue:     launch(t, api, "lock", "hangs", "--max-hold", "100ms", "--", "sleep", "60"),
			exitUnhealthy:   launch(t, steady, "lock", "sick", "--health-cmd", "false", "--health-interval", "100ms", "--", "cat"),
			exitStoreFull:   launch(t, refusingJobs(t, steady, `"code": "store_full"`), "lock", "job", "--once", "ever", "--", "true"),
			exitNoAttempts:  launch(t, refusingJobs(t, steady, `"code": "no_attempts_left"`), "lock", "job", "--once", "ever", "--", "true"),
			// A missing command is reported before the agent is contacted.
			126: launch(t, nobody, "lock", "a", "--", t.TempDir()),
			127: launch(t, nobody, "lock", "a", "--", "no-such-command-here"),
		}
		for status, p := range want {
			p.want(status)
		}
		agent.signal(syscall.SIGKILL)
		want[exitLost] = ends
		ends.want(exitLost)
		for _, row := range documentedStatuses(t) {
			if status, err := strconv.Atoi(row[1]); err == nil && strings.Contains(row[2], "`lock`") && want[status] == nil {
				t.Errorf("nothing here ends with status %d, which the manual lists", status)
			}
		}
	})
}

func TestLocksNeverOverlap(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev", "--ttl", longTTL)
		inside := filepath.Join(t.TempDir(), "inside")
		var all []*process
		for range stall.Runs + 1 {
			p := launch(t, api, "lock", "nightly", "--wait", "25s", "--", "sh", "-c",
				`mkdir "$0" || exit 9; sleep 0.02; rmdir "$0"`, inside)
			all = append(all, p)
		}
		for _, p := range all {
			if p.status() == exitBusy {
				stall.Timing(t).Error("--wait expired before a caller acquired the lock") // The other callers are still checked.
				continue
			}
			p.want(0)
		}
	})
}

func TestLockWithoutACommand(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for name, end := range map[string]func(p *process){
		"standard input": func(p *process) { _ = p.stdin.Close() },
		"signal":         func(p *process) { p.signal(syscall.SIGTERM) },
	} {
		p := launch(t, api, "lock", "a")
		poll.Until(t, patience, "it says that it holds the lock", func() bool { return strings.Contains(p.stderr.String(), "dmutex: holding a, fencing token ") })
		launch(t, api, "lock", "a", "--try", "--", "true").want(exitBusy)
		end(p)
		p.want(0)
		launch(t, api, "lock", "a", "--try", "--", "true").want(0)
		t.Log(name, "ends the hold")
	}
}

func TestLockWithoutAQuorumNamesTheMissingMembers(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		peers := freeport.Addrs(t, 3)
		_, api := startFounder(t, strings.Join(peers, ","), "--listen", peers[0])
		for _, args := range [][]string{{"--try"}, {"--wait", "300ms"}} {
			p := launch(t, api, append(append([]string{"lock", "a"}, args...), "--", "true")...)
			p.want(exitUnavailable)
			p.wantMessage("has not joined a cluster yet")
			p.wantMessage(peers[1])
		}
	})
}

func TestGraceMustFitTheLease(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev")
		launch(t, api, "lock", "a", "--try", "--grace", (testTTL / 8).String(), "--", "true").want(0)
		launch(t, api, "lock", "a", "--", "sh", "-c", "echo held; read x").wantLine("held")
		for name, test := range map[string]struct{ api, args string }{
			"a busy lock":               {api, "a --try"},
			"an own TTL, no agent":      {"127.0.0.1:1", "a --ttl " + testTTL.String()},
			"a late agent, a busy lock": {withoutFirstStatus(t, api), "a"},
			"a late agent, a free lock": {withoutFirstStatus(t, api), "b"},
		} {
			t.Log(name)
			p := launch(t, test.api, strings.Fields("lock "+test.args+" --grace "+(testTTL/8+1).String()+" -- echo ran")...)
			p.want(exitUsage)
			p.wantMessage("--grace")
		}
	})
}

// An own TTL sets the grace, and must not exceed the members' TTL.
func TestOwnTTL(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, api := startAgent(t, "--dev", "--ttl", longTTL)
		job := launch(t, api, "lock", "a", "--", "sh", "-c", "echo held; read x")
		job.wantLine("held")
		for _, args := range []string{"a", "a --try", "a --shared", "a --limit 2", "a --once daily", "b a"} {
			p := launch(t, api, strings.Fields("lock "+args+" --ttl 61s -- echo ran")...)
			p.want(exitUsage)
			p.wantMessage("setting ttl")
		}
		leader := launch(t, api, "lock", "b", "--ttl", testTTL.String(), "--", "sh", "-c", "trap '' TERM; echo held; read x")
		leader.wantLine("held")
		agent.signal(syscall.SIGKILL)
		leader.want(exitLost)
		job.signal(syscall.SIGTERM) // It does not wait a minute for the agent.
		job.want(-int(syscall.SIGTERM))
	})
}

// withoutFirstStatus returns the address of a proxy that fails the first query for the status.
func withoutFirstStatus(t testing.TB, api string) string {
	t.Helper()
	var failed atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/status" && !failed.Swap(true) {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

// The job needs longer than the lease TTL to clean up, and the next caller waits for that.
func TestJobCleansUpUnderItsLockAtMaxHold(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev")
		mark := filepath.Join(t.TempDir(), "clean")
		const script = `trap 'echo stopping; sleep 3; : > "$0"; exit' TERM; while :; do sleep 600 & wait; done`
		p := launch(t, api, "lock", "a", "--max-hold", "1s", "--", "sh", "-c", script, mark)
		if p.line() != "stopping" {
			stall.Timing(t).Fatal("--max-hold expired before the job was ready")
		}
		next := launch(t, api, "lock", "a", "--", "test", "-e", mark)
		p.want(exitOverdue)
		if next.status() != 0 { // After a stall, the lease is about to be lost.
			stall.Timing(t).Error("the next caller has acquired the lock before the job had cleaned up")
		}
		p = launch(t, api, "lock", "a", "--max-hold", "1s", "--stop-timeout", "1h", "--", "sh", "-c", `trap 'echo stopping' TERM; while :; do sleep 600 & wait; done`)
		if p.line() != "stopping" {
			stall.Timing(t).Fatal("--max-hold expired before the job was ready")
		}
		launch(t, api, "unlock", "--force", "--yes", "a").want(0)
		p.want(exitOverdue)
	})
}

func TestNestedLockIsRefused(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := launch(t, address, "lock", "a", "--", exe, "lock", "a", "--", "echo", "ran")
	p.want(exitUsage)
	p.wantMessage("under the lock a already")
	p = launch(t, address, "lock", "a", "--", exe, "lock", "b", "--", exe, "lock", "a", "--wait", "1s", "--", "echo", "ran")
	p.want(exitUsage)
	p.wantMessage("under the lock a already")
	p = launch(t, address, "lock", "a", "--", exe, "lock", "b", "--", "echo", "ran")
	p.wantLine("ran")
	p.want(0)
	_, other := startAgent(t, "--dev", "--ttl", longTTL) // This agent is another cluster.
	p = launch(t, address, "lock", "a", "--", exe, "lock", "a", "--api", other, "--", "echo", "ran")
	p.wantLine("ran")
	p.want(0)
}

// A second shared lease would wait behind the writer, which waits for the first.
func TestNestedReaderRunsUnderTheEnclosingLease(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	reader := launch(t, address, "lock", "-s", "a", "--", "sh", "-c", `echo held; read line
"$0" lock -s a -- "$0" lock other -- "$0" lock -s a -- sh -c 'echo "$DMUTEX_LOCK $DMUTEX_TOKEN."; exit 3'; echo $?
"$0" lock -s a --max-hold 1ms -- sleep 100; echo $?`, os.Args[0])
	reader.wantLine("held")
	writer := launch(t, address, "lock", "a", "--", "echo", "wrote")
	awaitWaiters(t, address, 1)
	_ = reader.stdin.Close()
	reader.wantLine("a .")
	reader.wantLine("3")
	reader.wantLine(strconv.Itoa(exitOverdue))
	reader.want(0)
	writer.wantLine("wrote")
}

func TestReaderNestsWhileItsCommandIsTerminated(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	reader := launch(t, address, "lock", "-s", "a", "--", "sh", "-c",
		`trap '"$0" lock -s a -- echo cleaned; exit' TERM; sleep 100 & echo held; wait`, os.Args[0])
	reader.wantLine("held")
	launch(t, address, "lock", "a", "--", "true")
	awaitWaiters(t, address, 1)
	launch(t, address, "unlock", "a")
	reader.wantLine("cleaned")
}

func TestReaderNestsWhileItsAgentIsAway(t *testing.T) {
	t.Parallel()
	agent, address := startAgent(t, "--dev", "--ttl", longTTL)
	reader := launch(t, address, "lock", "-s", "a", "--", "sh", "-c", `echo held; read line; "$0" lock -s a --wait 1s -- echo nested`, os.Args[0])
	reader.wantLine("held")
	agent.signal(syscall.SIGSTOP)
	defer agent.signal(syscall.SIGCONT)
	_ = reader.stdin.Close()
	reader.wantLine("nested")
}

func TestOnlyAReaderNestsInAReader(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	for _, test := range []struct{ outer, inner, want string }{
		{"-s a", "a -- true", "add --shared"},
		{"b", "-s b -- true", "could wait for itself"},
		{"-s c", "-s c", "could wait for itself"},
		{"--limit 2 d", "-s d -- true", "could wait for itself"},
		{"-s e", "-s e f -- true", "name only the other locks"},
	} {
		p := launch(t, address, slices.Concat(strings.Fields("lock "+test.outer+" --"), []string{os.Args[0], "lock"}, strings.Fields(test.inner))...)
		p.want(exitUsage)
		p.wantMessage(test.want)
	}
}

// The enclosing command exits by itself, but the nested reader is not a daemon without a lock.
func TestEnclosingLeaseOutlastsANestedReader(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	started := filepath.Join(t.TempDir(), "started")
	reader := launch(t, address, "lock", "-s", "a", "--", "sh", "-c", `exec 3<&0
"$0" lock -s a -- sh -c ': >"$0"; read line; echo finished' "$1" <&3 &
until [ -e "$1" ]; do sleep 0.01; done; echo exiting`, os.Args[0], started)
	reader.wantLine("exiting")
	launch(t, address, "lock", "a", "--wait", "1s", "--", "true").want(exitBusy)
	_ = reader.stdin.Close()
	reader.wantLine("finished")
	reader.want(0)
}

// The release after a command that leaves a process behind is delayed for a moment.
func TestLastBackgroundProcessMayLockAgain(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	p := launch(t, address, "lock", "a", "--", "sh", "-c",
		`setsid sh -c 'while kill -0 $1 2>/dev/null; do sleep 0.01; done; sleep 0.1; "$0" lock a -- echo again' "$0" $$ &`, os.Args[0])
	p.wantLine("again")
}

// A daemon inherits DMUTEX_LOCKS, but may acquire the lock once that lease has ended.
func TestBackgroundProcessMayLockAfterTheLeaseHasEnded(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// Some shells give a background job /dev/null as its input, so the job reads descriptor 3.
	p := launch(t, address, "lock", "a", "--", "sh", "-c", `exec 3<&0; setsid sh -c 'read line; "$0" lock a --try -- echo again' "$0" <&3 & echo held`, exe)
	p.wantLine("held")
	launch(t, address, "lock", "a", "--", "true").want(0) // The first lease has ended.
	_ = p.stdin.Close()
	p.wantLine("again")
	p.want(0)
}

// The next step of a workflow would run without the lock.
func TestLockWithoutCommandAndInputIsRefused(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, script := range []string{`"$0" lock a </dev/null`, `"$0" lock a <"$0"`, `"$0" lock a <&-`, `"$0" lock -s a & wait $!`} {
		p := launchCommand(t, api, exec.Command("sh", "-c", script, exe))
		p.want(exitUsage)
		p.wantMessage("dmutex lock NAME -- ")
	}
	holder := launch(t, api, "lock", "a", "--", "sh", "-c", "echo in; cat")
	holder.wantLine("in")
	p := launch(t, api, "lock", "a")
	_ = p.stdin.Close()
	awaitWaiters(t, api, 1)
	_ = holder.stdin.Close()
	p.want(exitUsage)
}

// startGateway starts a reverse proxy under the path /locks. It passes acquire and release to the
// first agent, and all other calls to the last one.
func startGateway(t *testing.T, agents ...string) (address string) {
	proxy := &httputil.ReverseProxy{
		ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			agent := agents[len(agents)-1]
			if call := path.Base(r.In.URL.Path); call == "acquire" || call == "release" {
				agent = agents[0]
			}
			r.SetURL(&url.URL{Scheme: "http", Host: agent})
		},
	}
	gateway := httptest.NewServer(http.StripPrefix("/locks", proxy))
	t.Cleanup(gateway.Close)
	return gateway.URL + "/locks"
}

// startTCPBalancer starts a proxy that passes its first connection to one agent, and each further
// one to the next of the others.
func startTCPBalancer(t *testing.T, first string, others ...string) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for i, agent := 0, first; ; i, agent = i+1, others[i%len(others)] {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			if far, err := net.Dial("tcp", agent); err == nil {
				go func() { _, _ = io.Copy(far, near); _ = far.Close() }()
				go func() { _, _ = io.Copy(near, far); _ = near.Close() }()
			}
		}
	}()
	return listener.Addr().String()
}

func TestLockThroughAGateway(t *testing.T) {
	t.Parallel()
	_, first := startAgent(t, "--dev", "--ttl", longTTL)
	_, second := startFounder(t, "h2="+freeport.Addrs(t, 1)[0], "--name", "h2")
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	launch(t, startGateway(t, first), "lock", "team/a", "--", exe, "value", "team/a", "--set", "v").want(0)

	p := launch(t, startGateway(t, "127.0.0.1:1"), "lock", "a", "--", "true")
	p.want(exitUnavailable)
	p.wantMessage(`a proxy answered with "502 Bad Gateway"`)

	p = launch(t, startGateway(t, first, second), "lock", "a", "--", "echo", "ran")
	if p.wantLine(""); p.status() == 0 || strings.Count(p.stderr.String(), "\n") != 1 {
		t.Errorf("got the status %d and %q, want one error", p.status(), p.stderr.String())
	}
	p.wantMessage("is a load balancer")

	// A balancer of connections shows only when the command needs a second one.
	_, third := startFounder(t, "h3="+freeport.Addrs(t, 1)[0], "--name", "h3")
	p = launch(t, startTCPBalancer(t, first, second, third), "lock", "j", "--once", "ever", "--", "echo", "ran")
	p.wantLine("")
	p.status()
	p.wantMessage("is a load balancer")
	if text := shown(t, first, "jobs", "j"); !strings.Contains(text, "no recorded run") {
		t.Errorf("an attempt was used up: %s", text)
	}
}

func TestUnlockReportsAKilledCommand(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, test := range []struct {
		flags, script string
		killed        bool
	}{
		{"a", "trap '' TERM; echo in; cat", true},
		{"a --once ever", "trap '' TERM; echo in; cat", true},
		{"a", "echo in; cat", false},
		{"a", "trap 'exit 137' TERM; echo in; cat", false},
	} {
		p := launch(t, api, append(strings.Fields("lock --stop-timeout 2100ms "+test.flags), "--", "sh", "-c", test.script)...)
		p.wantLine("in")
		if text := shown(t, api, "unlock", "a"); strings.Contains(text, "SIGKILL") != test.killed {
			t.Errorf("%s: dmutex unlock prints %q", test.script, text)
		}
		if p.want(exitSteppedDown); strings.Contains(p.stderr.String(), "SIGKILL") != test.killed {
			t.Errorf("%s: dmutex lock prints %q", test.script, p.stderr.String())
		}
	}
}
