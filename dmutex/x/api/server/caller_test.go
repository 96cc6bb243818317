package server

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// A process of another machine or PID namespace may have the ID and the start time of a process
// that the agent sees. The exit of that other process must not release the lock.
func TestOnlyALocalCallerIsWatched(t *testing.T) {
	const local = "192.0.2.1:7980"
	for name, test := range map[string]struct {
		from, namespace      string
		watched, sharesClock bool
	}{
		"loopback":                {"127.0.0.1:1", `,"namespace":7`, true, true},
		"the agent's own address": {"192.0.2.1:1", `,"namespace":7`, true, true},
		"a sidecar":               {"127.0.0.1:1", `,"namespace":8`, false, true},
		"no namespace":            {"127.0.0.1:1", "", false, true},
		"a clone of the machine":  {"192.0.2.2:1", `,"namespace":7`, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
				c.server.cfg.PIDNamespace = 7
				ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(local)))
				body := "{" + strings.TrimSuffix(callerField, "}") + test.namespace + "}}"
				r, w := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/v1/locks/x/acquire", strings.NewReader(body)), httptest.NewRecorder()
				r.RemoteAddr = test.from
				c.server.Handler().ServeHTTP(w, r)
				var lease wire.LeaseResponse
				if err := json.Unmarshal(w.Body.Bytes(), &lease); err != nil || w.Code != 200 || (lease.DeadlineNS != 0) != test.sharesClock {
					t.Errorf("got %d %s, want a reading of the agent's clock: %v", w.Code, w.Body, test.sharesClock)
				}
				c.processes.kill(callerPID)
				synctest.Sleep(testTTL / 4)
				c.wantHeld(!test.watched, "after the exit of the process that the agent sees")
			})
		})
	}
}

func TestEachCallHasAHost(t *testing.T) {
	local := net.TCPAddrFromAddrPort(netip.MustParseAddrPort("192.0.2.1:7980"))
	for _, test := range []struct{ from, body, want string }{
		{"127.0.0.1:1", `{}`, `"host":"n01"`},
		{"192.0.2.1:1", `{}`, `"host":"n01"`},
		{"192.0.2.2:1", `{}`, `"host":"192.0.2.2"`},
		{"[2001:db8::2]:1", `{"host":""}`, `"host":"2001:db8::2"`},
		{"127.0.0.1:1", `{"host":"web"}`, `"host":"web"`},
		{"192.0.2.2:1", `{"host":"web"}`, `"host":"web"`},
		{"192.0.2.2:1", `{"host":"a\nb"}`, "control or invisible character"},
		{"192.0.2.2:1", `{"host":"` + strings.Repeat("h", 129) + `"}`, "host has 129 bytes"},
	} {
		inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
			ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, local)
			var last string
			for range 2 { // The response to the second call describes the holder.
				r, w := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/v1/locks/x/acquire", strings.NewReader(test.body)), httptest.NewRecorder()
				r.RemoteAddr = test.from
				c.server.Handler().ServeHTTP(w, r)
				last = w.Body.String()
			}
			if !strings.Contains(last, test.want) {
				t.Errorf("%s from %s: got %s, want %s", test.body, test.from, last, test.want)
			}
		})
	}
}
