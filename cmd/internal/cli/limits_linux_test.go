package cli

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// limitOpenFiles changes the soft limit of a running process.
func limitOpenFiles(t testing.TB, p *process, files uint64) {
	t.Helper()
	var limit unix.Rlimit
	if err := unix.Prlimit(p.cmd.Process.Pid, unix.RLIMIT_NOFILE, nil, &limit); err != nil {
		t.Fatal(err)
	}
	limit.Cur = files
	if err := unix.Prlimit(p.cmd.Process.Pid, unix.RLIMIT_NOFILE, &limit, nil); err != nil {
		t.Fatal(err)
	}
}

// openConns opens n connections, sends text on each, and leaves them open until the test ends.
func openConns(t testing.TB, address string, n int, text string) {
	t.Helper()
	for range n {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		_, _ = io.WriteString(conn, text) // The agent may have closed the connection.
	}
}

func TestCallersCannotUseUpTheFileDescriptors(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		address := freeport.Addrs(t, 1)[0]
		agent, _ := startAgent(t, "--dev", "--api", address, "--ttl", "1m")
		limitOpenFiles(t, agent, 100)
		job := launch(t, address, "lock", "a", "--", "sh", "-c", "echo in; cat")
		job.wantLine("in")
		openConns(t, address, 150, "POST /v1/locks/a/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: 17\r\n\r\n"+`{"wait_ms":60000}`)
		client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
		excess := launch(t, address, "lock", "b", "--try", "--", "true")
		excess.want(exitBusy)
		excess.wantMessage("limit of open files")
		for path, want := range map[string]int{"/readyz": http.StatusServiceUnavailable, "/healthz": http.StatusOK} {
			response, err := client.Get(fmt.Sprint("http://", address, path))
			if err != nil || response.StatusCode != want {
				t.Fatalf("%s: got %v, %v; want status %d", path, response, err, want)
			}
			_ = response.Body.Close()
		}
		launch(t, address, "status").want(exitUnavailable)
		poll.Until(t, patience, "the agent logs the limit", func() bool { return strings.Contains(agent.stderr.String(), "limit of open files") })
		_ = job.stdin.Close()
		job.want(0)
		if text := agent.stderr.String(); strings.Contains(text, syscall.EMFILE.Error()) {
			t.Errorf("the agent ran out of file descriptors: %s", text)
		}
	})
}

func TestPeerConnectionsCannotUseUpTheFileDescriptors(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		port := freeport.Addrs(t, 1)[0]
		agent, address := startFounder(t, "a="+port, "--name", "a", "--ttl", "200ms")
		limitOpenFiles(t, agent, 100)
		openConns(t, port, 150, "")
		// The agent accepts connections in order. When it closes this one, it has seen all others.
		last, err := net.Dial("tcp", port)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = last.Close() }()
		_ = last.SetReadDeadline(time.Now().Add(2 * time.Second))
		_, _ = io.Copy(io.Discard, last)
		if _, err := (&option.Agent{Addr: address}).Client().Status(t.Context()); err != nil {
			t.Errorf("got %v, want the agent's status", err)
		}
		if text := agent.stderr.String(); strings.Contains(text, syscall.EMFILE.Error()) {
			t.Errorf("the agent ran out of file descriptors: %s", text)
		}
	})
}

func TestAdviceFollowsFromTheError(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		agent, address := startFounder(t, "a="+freeport.Addrs(t, 1)[0], "--name", "a")
		limitOpenFiles(t, agent, 3)
		openConns(t, address, 1, "")
		poll.Until(t, patience, "the agent logs the failures", func() bool {
			text := agent.stderr.String()
			return strings.Contains(text, "the state directory is not writable") && strings.Contains(text, "cannot accept connections")
		})
		for line := range strings.Lines(agent.stderr.String()) {
			if strings.Contains(line, syscall.EMFILE.Error()) && strings.Count(line, "raise the limit of open files") != 1 {
				t.Errorf("got %s; want the advice to raise the limit of open files, once", line)
			}
		}
	})
}
