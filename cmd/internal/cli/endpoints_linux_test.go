package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// startAgentWithSocket starts an agent whose socket has a directory of its own, and returns the socket
// and the port.
func startAgentWithSocket(t *testing.T, args ...string) (socket, port string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "") //nolint:usetesting // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	_, api := startAgent(t, append([]string{"--dev", "--ttl", longTTL, "--api", dir + "/run/api.sock,127.0.0.1:0"}, args...)...)
	socket, port, _ = strings.Cut(api, ",")
	return socket, port
}

func httpGet(t *testing.T, url, token string) (code int, body string) {
	t.Helper()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

// failWithPasswords runs work that fails in each way in which its text reaches the agent.
func failWithPasswords(t *testing.T, socket string) {
	t.Helper()
	server := launch(t, socket, "lock", "server", "--health-interval", "1s", "--health-retries", "3",
		"--health-cmd", "echo hunter1; false", "--", "sleep", "1000")
	locks, err := dmutex.Connect(dmutex.Remote{Addr: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close(t.Context())
	failWith := func(text string) func(context.Context, *dmutex.Lease) error {
		return func(context.Context, *dmutex.Lease) error { return errors.New(text) }
	}
	_, _ = locks.Mutex("job").DoOnce(t.Context(), dmutex.Schedule{Period: "daily", Attempts: 1}, failWith("hunter2"))
	_ = locks.Mutex("section").Do(t.Context(), failWith("hunter3"))
	server.status()
}

func TestPortsShowNoTextOfACallersWork(t *testing.T) {
	t.Parallel()
	monitoring := freeport.Addrs(t, 1)[0]
	socket, port := startAgentWithSocket(t, "--monitoring", monitoring)
	failWithPasswords(t, socket)
	for _, shown := range [][]string{{"hunter1", "events"}, {"hunter2", "events"}, {"hunter2", "jobs"}} {
		poll.Until(t, patience, "the socket shows "+shown[0], func() bool {
			_, out, _ := run(t, shown[1], "--json", "--api", socket)
			return strings.Contains(out, shown[0])
		})
	}
	for _, address := range []string{port, monitoring} {
		for path := range strings.FieldsSeq("/v1/jobs /v1/jobs?name=job /v1/events /v1/status /v1/cluster /v1/cluster?cached " +
			"/v1/cluster?lock=job /v1/locks/job /v1/locks/job/value /v1/values /metrics /readyz /leaderz?lock=job") {
			if _, body := httpGet(t, "http://"+address+path, ""); strings.Contains(body, "hunter") {
				t.Errorf("%s%s shows a password: %s", address, path, body)
			}
		}
	}
	if _, body := httpGet(t, "http://"+port+"/v1/jobs", ""); !strings.Contains(body, `"failed"`) {
		t.Errorf("the port does not show that the job has failed: %s", body)
	}
}

func TestAPITokenShowsTheTextOfACallersWork(t *testing.T) {
	t.Parallel()
	token := keygen.NewSecret()
	socket, port := startAgentWithSocket(t, "--api-token-file", secretFile(t, "token", token))
	failWithPasswords(t, socket)
	for _, path := range []string{"/v1/jobs", "/v1/events"} {
		if _, body := httpGet(t, "http://"+port+path, token); !strings.Contains(body, "hunter2") {
			t.Errorf("%s omits the error: %s", path, body)
		}
	}
}

func TestDeletedSocketReturnsOrTheAgentIsUnhealthy(t *testing.T) {
	t.Parallel()
	socket, port := startAgentWithSocket(t)
	holder := launch(t, socket, "lock", "held", "--", "sh", "-c", "echo held; cat")
	holder.wantLine("held")
	for _, path := range []string{socket, filepath.Dir(socket)} {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
		launch(t, socket, "lock", "a", "--wait", "20s", "--", "true").want(exitOK)
	}
	_ = holder.stdin.Close()
	holder.want(exitOK)

	awaitHealth := func(want int) {
		t.Helper()
		poll.Until(t, patience, "/healthz returns "+http.StatusText(want), func() bool {
			code, _ := httpGet(t, "http://"+port+"/healthz", "")
			_, status := httpGet(t, "http://"+port+"/v1/status", "")
			return code == want && strings.Contains(status, problem.SocketLost) == (want != http.StatusOK)
		})
	}
	obstacle := socket + ".new"
	if err := errors.Join(os.WriteFile(obstacle, nil, 0o600), os.Rename(obstacle, socket)); err != nil {
		t.Fatal(err)
	}
	awaitHealth(http.StatusServiceUnavailable)
	_ = os.Remove(socket)
	awaitHealth(http.StatusOK)
}

func TestPathThatNobodyCanMeanIsRefused(t *testing.T) {
	t.Chdir(t.TempDir())
	member := []string{"agent", "--name", "a", "--peers", "a=127.0.0.1"}
	for _, args := range [][]string{
		append(member, "--state", "volume\r"),
		append(member, "--check", "--state", "volume\r"),
		append(member, "--state", "volume", "--keys", "keys\r"),
		{"agent", "--config", "agent.toml\r"},
		{"agent", "--dev", "--api", "/volume\r/api.sock"},
		{"agent", "--dev", "--api-token-file", "token\r"},
		{"lock", "a", "--api-ca-file", "ca.crt\r"},
		{"keygen", "--keys", "keys\r"},
		{"keygen", "--out", "token\r"},
	} {
		if status, _, stderr := run(t, args...); status != exitUsage || !strings.Contains(stderr, "carriage return") {
			t.Errorf("dmutex %q: status %d, %q", args, status, stderr)
		}
	}
	if files, _ := os.ReadDir("."); len(files) > 0 {
		t.Errorf("the commands have created %v", files)
	}
}
