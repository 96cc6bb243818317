//go:build slow

package cli

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// The agent fails after it has granted the lock, while the command is being registered.
func TestLockIsAcquiredAgainIfItWasLostBeforeTheCommandStarted(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"stopped": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				agent, address := startAgent(t, "--dev", "--api", freeport.Addrs(t, 1)[0])
				forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
				forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
				fail := sync.OnceFunc(func() {
					_ = agent.cmd.Process.Signal(sig)
					poll.Until(t, patience, "the agent has failed", func() bool { return !runs(agent.cmd.Process.Pid) || stopped(t, agent.cmd.Process.Pid) })
				})
				proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					body, _ := io.ReadAll(r.Body)
					if bytes.Contains(body, []byte(`"command"`)) {
						fail()
					}
					r.Body = io.NopCloser(bytes.NewReader(body))
					forward.ServeHTTP(w, r)
				}))
				t.Cleanup(proxy.Close)
				p := launch(t, proxy.Listener.Addr().String(), "lock", "a", "--", "echo", "ran")
				poll.UntilFinal(t, patience, "lock has noticed the loss", func() bool { return strings.Contains(p.stderr.String(), "lost a") })
				if sig == syscall.SIGSTOP {
					agent.signal(syscall.SIGCONT)
				} else {
					startAgent(t, "--dev", "--api", address)
				}
				p.wantLine("ran")
				p.wantLine("")
				p.want(0)
			})
		})
	}
}

// At host shutdown no successor starts, although the agent has a state directory. The service needs
// longer than the lease TTL to stop (systemd/systemd#20899).
func TestDrainingAgentLetsACommandFinishStopping(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev", "--api", freeport.Addrs(t, 1)[0])
		p := launch(t, address, "lock", "a", "--", "sh", "-c", `trap 'sleep 3; echo clean; exit' TERM; echo in; read x`)
		p.wantLine("in")
		agent.signal(syscall.SIGINT)
		p.wantLine("clean")
		p.want(exitLost)
		p.wantMessage("shutting down")
		agent.want(0)
	})
}

// The command needs longer than the lease TTL to stop, and keeps the lock meanwhile.
func TestCommandThatStepsDownKeepsTheLockUntilItHasExited(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, address := startAgent(t, "--dev")
		done := filepath.Join(t.TempDir(), "done")
		p := launch(t, address, "lock", "a", "b", "--", "sh", "-c", `trap 'sleep 3; touch "$0"; exit' TERM; echo in; read x`, done)
		p.wantLine("in")
		next := launch(t, address, "lock", "b", "--", "test", "-e", done)
		launch(t, address, "unlock", "b", "--as", "ann").want(0)
		p.want(exitSteppedDown)
		p.wantMessage("stepped down from b, at the request of ann")
		next.want(0)
	})
}

// The message names the original cause of the loss, not a later consequence.
func TestLossMessageNamesTheCause(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev")
		p := launch(t, address, "lock", "a", "--", "sh", "-c", loop)
		p.number()
		agent.signal(syscall.SIGSTOP)
		p.want(exitLost)
		p.wantMessage("not renewed: the agent did not answer in time")
		agent.signal(syscall.SIGKILL)

		f := startMembers(t, fleet.Config{Members: fleet.Names(3)})
		p = launch(t, f.API("n3"), "lock", "a", "--wait", "20s", "--", "sh", "-c", loop)
		p.number()
		kill(t, f, "n1", "n2")
		p.want(exitLost)
		p.wantMessage("has not been renewed")
		// The second reason appears if the agent reports the loss before the command has exited.
		if text := p.stderr.String(); !strings.Contains(text, "(not renewed: too few members answered)") && !strings.Contains(text, "(partitioned") {
			t.Errorf("it wrote %q, want the reason", text)
		}
	})
}

// The members respond again after the command has received SIGTERM. The lock counts as lost, and
// the message does not blame the agent.
func TestLateRenewalStillCountsAsALoss(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := startMembers(t, fleet.Config{Members: fleet.Names(3), TTL: 3 * time.Second})
		others := func(do func(name string) error) {
			if err := errors.Join(do("n1"), do("n2")); err != nil {
				t.Fatal(err)
			}
		}
		p := launch(t, f.API("n3"), "lock", "a", "--wait", "20s", "--grace", "375ms", "--", "sh", "-c",
			"trap 'echo told' TERM; echo in; while :; do sleep 0.05; done")
		p.wantLine("in")
		others(f.Stop)
		p.wantLine("told")
		others(f.Continue)
		p.want(exitLost)
		p.wantMessage("lost a (not renewed in time: the members answered too late)")
		poll.Until(t, patience, "the loss among the events", func() bool {
			events, _ := f.On("n3", "events").Output()
			return strings.Contains(string(events), ": given up")
		})
	})
}
