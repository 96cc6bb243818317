//go:build slow

package docs

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// testClients runs the examples of HTTP.md against a real agent.
func testClients(t *testing.T, bin string) {
	t.Helper()
	agents, err := fleet.New(fleet.Config{Members: fleet.Names(1), Program: []string{filepath.Join(bin, "dmutex")}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = agents.Close() }()
	if err := agents.StartAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := agents.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	for info, needs := range clientNeeds() {
		t.Run(info, func(t *testing.T) {
			for _, command := range needs {
				if _, err := exec.LookPath(strings.Fields(command)[0]); err != nil {
					t.Skipf("this example is not run: %v", err)
				}
			}
			if info == "sh calls" {
				checkCalls(t, info, agents)
				return
			}
			stall.Try(t, func(t testing.TB) { checkClient(t, info, agents) })
		})
	}
}

// runClient runs the blocks of one kind against an address, and returns their output.
func runClient(t testing.TB, info, address string) (string, error) {
	t.Helper()
	var program, stderr strings.Builder
	for _, b := range blocksOf("", read(t, "docs/HTTP.md")) {
		if b.info == info {
			program.WriteString(strings.ReplaceAll(b.text, "127.0.0.1:7980", address))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), scriptTime)
	defer cancel()
	command := strings.Fields(clientNeeds()[info][0])
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(program.String()), &stderr
	out, err := cmd.Output()
	t.Log(stderr.String())
	return string(out), err
}

// checkCalls checks that the responses to the curl commands have the fields that the document
// shows.
func checkCalls(t testing.TB, info string, agents *fleet.Fleet) {
	t.Helper()
	out, err := runClient(t, info, agents.API("n1"))
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	responses := json.NewDecoder(strings.NewReader(out))
	for _, b := range blocksOf("HTTP.md", read(t, "docs/HTTP.md")) {
		if b.info != "text" {
			continue
		}
		var got, shown map[string]any
		if responses.Decode(&got) != nil || json.Unmarshal([]byte(b.text), &shown) != nil {
			t.Fatalf("%v is not among the responses:\n%s", b, out)
		}
		for field, value := range shown {
			if reflect.TypeOf(value) != reflect.TypeOf(got[field]) {
				t.Errorf("%v shows %q, but the response is %v", b, field, got)
			}
		}
	}
}

// checkClient checks that a client completes all steps, but stops if its second renew fails or
// leaves too little time. The client must release the lock in every case.
func checkClient(t testing.TB, info string, agents *fleet.Fleet) {
	t.Helper()
	agent := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: agents.API("n1")})
	for name, c := range map[string]struct {
		second http.HandlerFunc
		steps  int
	}{
		"success": {agent.ServeHTTP, 3},
		"forced": {func(w http.ResponseWriter, r *http.Request) {
			_ = agents.On("n1", "unlock", "--force", "--yes", "nightly").Run() // A failure shows as extra steps.
			agent.ServeHTTP(w, r)
		}, 1},
		"too little time, counted from the request": {func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(100 * time.Millisecond)
			_, _ = io.WriteString(w, `{"valid_ms":290}`)
		}, 1},
	} {
		var calls atomic.Int32
		var released atomic.Bool
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			released.Store(path.Base(r.URL.Path) == "release")
			if calls.Add(1) == 3 {
				c.second(w, r)
				return
			}
			agent.ServeHTTP(w, r)
		}))
		out, err := runClient(t, info, proxy.Listener.Addr().String())
		proxy.Close()
		steps := strings.Count(out, "step ")
		reporter := t
		if steps < c.steps && err != nil { // After a stall, the client rightly gives up early.
			reporter = stall.Timing(t)
		}
		if steps != c.steps || (err == nil) != (c.steps == 3) || !released.Load() {
			reporter.Errorf("%s: want %d steps and a release; released: %v, error: %v, output:\n%s", name, c.steps, released.Load(), err, out)
		}
	}
}
