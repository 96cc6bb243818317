//go:build slow

package cli

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// A suspended waiter that is granted the lock must not block others. When it is continued, it
// acquires the lock again if its wait has not ended.
func TestSuspendedWaiterDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		holder := launch(t, address, "lock", "a", "--", "sh", "-c", `echo in; cat`)
		holder.wantLine("in")
		patient := launch(t, address, "lock", "a", "--", "echo", "ran")
		awaitWaiters(t, address, 1)
		hasty := launch(t, address, "lock", "a", "--wait", "4s", "--", "echo", "ran")
		awaitWaiters(t, address, 2)
		for _, p := range []*process{patient, hasty} {
			p.signal(syscall.SIGSTOP)
			poll.Until(t, patience, "it is stopped", func() bool { return stopped(t, p.cmd.Process.Pid) })
		}
		_ = holder.stdin.Close()
		holder.want(0)
		next := launch(t, address, "lock", "a", "--wait", "20s", "--", "sh", "-c", `echo in; cat`)
		next.wantLine("in")
		for _, p := range []*process{patient, hasty} {
			p.signal(syscall.SIGCONT)
		}
		hasty.want(exitBusy)
		poll.Until(t, patience, "the first asks again", func() bool { return strings.Contains(patient.stderr.String(), "asking again") })
		_ = next.stdin.Close()
		next.want(0)
		patient.wantLine("ran")
		patient.want(0)
	})
}

// Over a slow link, "dmutex lock" either runs its command, or releases the lock and exits.
func TestLockWithALimitEndsOverASlowLink(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		roundTrip time.Duration
		validMS   string // It replaces the validity in each response, as if the agent's links were slow.
		message   string
	}{
		"too slow for a lease":        {time.Second, "$1", "responds too slowly"},
		"too slow to start a command": {300 * time.Millisecond, "1000", "nothing has started under the lock"},
		"a lease that stays short":    {0, "600", "its renewals arrive too late"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				_, address := startAgent(t, "--dev")
				far := launch(t, slowProxy(t, address, test.roundTrip, test.validMS), "lock", "a", "--try", "--grace", "250ms", "--", "true")
				far.want(exitUnavailable)
				if !strings.Contains(far.stderr.String(), test.message) {
					stall.Timing(t).Errorf("the messages lack %q: %s", test.message, &far.stderr)
				}
				launch(t, address, "lock", "a", "--wait", "20s", "--", "true").want(0)
			})
		})
	}
}

// slowProxy returns the address of a proxy that delays the responses of an agent, and hides that
// the agent has the caller's clock.
func slowProxy(t testing.TB, address string, delay time.Duration, validMS string) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	forward.ModifyResponse = func(response *http.Response) error {
		body, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		text := strings.Replace(string(body), "deadline_ns", "hidden", 1)
		text = regexp.MustCompile(`"valid_ms":(\d+)`).ReplaceAllString(text, `"valid_ms":`+validMS)
		response.Body = io.NopCloser(strings.NewReader(text))
		response.Header.Del("Content-Length")
		time.Sleep(delay)
		return err
	}
	proxy := httptest.NewServer(forward)
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

func TestLockGivesUpOnASilentPort(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = l.Close() }()
		began := time.Now()
		p := launch(t, l.Addr().String(), "lock", "a", "--try", "--", "true")
		p.want(exitUnavailable)
		p.wantMessage("within 5s: it is stopped, overloaded or partitioned")
		if took := time.Since(began); took > 15*time.Second {
			stall.Timing(t).Errorf("it took %v", took)
		}
	})
}

// The agent hangs during a wait, before a wait, and during the check for a nested lock.
func TestLimitedWaitEndsThoughTheAgentHangs(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev", "--ttl", "20s")
		outer := launch(t, address, "lock", "a", "--", "sh", "-c", `echo in; read go; exec "$0" lock a --wait 1s -- true`, os.Args[0])
		outer.wantLine("in")
		launched := time.Now()
		waiter := launch(t, address, "lock", "a", "--wait", "1s", "--", "true")
		awaitWaiters(stall.Timing(t), address, 1) // It waits for only a second.
		agent.signal(syscall.SIGSTOP)
		began := time.Now()
		if time.Since(launched) >= time.Second {
			stall.Timing(t).Fatal("the wait may have ended before the agent was stopped")
		}
		_, _ = io.WriteString(outer.stdin, "go\n")
		for name, p := range map[string]*process{
			// It also waits a second for its release.
			"waiter": waiter, "newcomer": launch(t, address, "lock", "a", "--wait", "1s", "--", "true"), "inner": outer,
		} {
			p.want(exitUnavailable)
			if took := time.Since(began); took > 4*time.Second {
				stall.Timing(t).Errorf("%s: the wait of 1s took %v", name, took)
			}
		}
	})
}

// After a crash, a member with a full disk grants locks, but it accepts no tokens. The agent is its
// client.
func TestCommandFailsAtOnceIfNoTokenCanBeRecorded(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		cluster := startEmbeddedMember(t, lab.Options{})
		cluster.SetDiskFull("n01", true)
		cluster.Kill("n01")
		if _, err := cluster.Restart("n01"); err != nil {
			t.Fatal(err)
		}
		address := startClientOf(t, cluster)
		p := launch(t, address, "lock", "a", "--require-token=false", "--wait", "20s", "--", "sh", "-c", `echo "token:$DMUTEX_TOKEN"`)
		p.wantLine("token:")
		p.want(0)
		if text := p.stderr.String(); text != "" { // Cron would mail any output.
			t.Errorf("it wrote %q though the command may need no token", text)
		}
		if text := atTerminal(t, address, "lock", "a", "--require-token=false", "--", "true"); !strings.Contains(text, "no fencing token for a, so DMUTEX_TOKEN is empty: a majority") {
			t.Errorf("at a terminal it wrote %q, want that there is no token", text)
		}
		for _, how := range [][]string{nil, {"--try"}, {"--wait", "1h"}, {"--require-token"}} {
			p := launch(t, address, append(append([]string{"lock", "a"}, how...), "--", "echo", "ran")...)
			p.want(exitUnavailable)
			p.wantMessage("n01: ")
			p.wantMessage("pass --require-token=false")
			if line := p.line(); line != "" {
				t.Errorf("%q: the command ran: %q", how, line)
			}
		}
		launch(t, address, "lock", "a", "--try", "--require-token=false", "--", "true").want(0) // The lock was released.
	})
}

// The agent may start at the same time as "dmutex lock". With --try, the wait is only as long as a
// restart takes.
func TestLockWaitsForTheAgentToListen(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := freeport.Addrs(t, 1)[0]
		began := time.Now()
		p := launch(t, address, "lock", "a", "--try", "--", "true")
		p.want(exitUnavailable)
		p = launch(t, address, "lock", "a", "--wait", "0s", "--", "true")
		p.want(exitUnavailable)
		switch took := time.Since(began); {
		case took < 2*time.Second:
			t.Errorf("both gave up after %v, want a second each", took)
		case took > 4*time.Second:
			stall.Timing(t).Errorf("both took %v, want a second each", took)
		}
		began = time.Now()
		launch(t, address, "lock", "a", "--wait", "3s", "--", "true").want(exitUnavailable)
		if took := time.Since(began); took < 3*time.Second {
			t.Errorf("it gave up after %v, want 3s", took)
		}
		p = launch(t, address, "lock", "a", "--wait", "25s", "--", "true")
		poll.Until(t, patience, "it says what it waits for", func() bool {
			return strings.Contains(p.stderr.String(), "waiting for a: no agent answers at "+address)
		})
		q := launch(t, address, "lock", "a", "--", "true")
		startAgent(t, "--dev", "--api", address)
		p.want(0)
		q.want(0)
	})
}

// A waiter starts its guard in advance. The command must run whatever happens to that guard, and a
// long wait must not occupy it.
func TestWaiterDoesNotDependOnItsPreparedGuard(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "stopped": syscall.SIGSTOP, "expired": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				_, api := startAgent(t, "--dev", "--ttl", longTTL)
				holder := holdWith(t, api, "a", "up")
				holder.wantLine("up")
				waiter := launch(t, api, "lock", "a", "--", "echo", "ran")
				awaitWaiters(t, api, 1)
				guard, prepared := runner.Processes{}.Child(waiter.cmd.Process.Pid)
				switch {
				case !prepared || guard < 0:
					stall.Timing(t).Fatal("the waiter has no guard") // A prepared guard soon expires.
				case sig == 0:
					poll.UntilFinal(t, patience, "the guard is gone", func() bool { return !runs(guard) })
				default:
					_ = syscall.Kill(guard, sig)
					poll.Until(t, patience, "the guard has the signal", func() bool { return !runs(guard) || stopped(t, guard) })
				}
				_ = holder.stdin.Close()
				waiter.wantLine("ran")
				waiter.want(0)
			})
		})
	}
}
