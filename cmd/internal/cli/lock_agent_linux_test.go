package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/dmutex/dmutextest/still"
)

// The agent fails after it has granted the lock, while the command is being registered.
func TestLockIsAcquiredAgainIfItWasLostBeforeTheCommandStarted(t *testing.T) {
	for name, sig := range map[string]syscall.Signal{"stopped": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			still.Try(t, func(t testing.TB) {
				agent, address := startAgent(t, "--dev", "--api", freeAddresses(t, 1)[0])
				forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
				forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
				fail := sync.OnceFunc(func() {
					_ = agent.cmd.Process.Signal(sig)
					eventually(t, "the agent has failed", func() bool { return !runs(agent.cmd.Process.Pid) || stopped(t, agent.cmd.Process.Pid) })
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
				eventually(t, "lock has noticed the loss", func() bool { return strings.Contains(p.stderr.String(), "lost a") })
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
	still.Try(t, func(t testing.TB) {
		agent, address := startAgent(t, "--dev", "--api", freeAddresses(t, 1)[0])
		p := launch(t, address, "lock", "a", "--", "sh", "-c", `trap 'sleep 3; echo clean; exit' TERM; echo in; read x`)
		p.wantLine("in")
		agent.signal(syscall.SIGINT)
		p.wantLine("clean")
		p.want(exitLost)
		p.wantMessage("shutting down")
		agent.want(0)
	})
}
