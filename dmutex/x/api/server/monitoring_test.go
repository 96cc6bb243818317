package server

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// monitored is the monitoring listener of an agent.
type monitored struct {
	listener  *testListener
	collected atomic.Int64 // How often the metrics were collected.
	slow      atomic.Bool  // Clients do not read the metrics, so writing them times out.
}

func (m *monitored) Accept() (net.Conn, error) {
	conn, err := m.listener.Accept()
	return slowConn{conn, &m.slow}, err
}

func (m *monitored) Close() error   { return m.listener.Close() }
func (m *monitored) Addr() net.Addr { return m.listener.Addr() }

type slowConn struct {
	net.Conn

	slow *atomic.Bool
}

func (c slowConn) Write(data []byte) (int, error) {
	if c.slow.Load() && bytes.Contains(data, []byte("dmutex_leases")) {
		time.Sleep(headerTimeout)
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Write(data)
}

func withMonitoring(t *testing.T, f func(t *testing.T, c *cluster, m *monitored)) {
	t.Helper()
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		synctest.Wait()
		m := &monitored{}
		m.listener = c.listen("n01", apiPort+10)
		c.server.cfg.MaxConns = func() int { return 64 }
		c.server.cfg.Metrics = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			m.collected.Add(1)
			_, _ = w.Write(bytes.Repeat([]byte("dmutex_leases 1\n"), 1000))
		})
		served := make(chan error, 1)
		go func() { served <- c.server.ServeMonitoring(m) }()
		f(t, c, m)
		_ = m.listener.Close()
		if err := <-served; err != nil {
			t.Errorf("ServeMonitoring: %v", err)
		}
	})
}

func TestMonitoringServesOnlyFourPaths(t *testing.T) {
	withMonitoring(t, func(t *testing.T, c *cluster, m *monitored) {
		holder := c.lock(client.Options{})
		for _, tokens := range [][]string{{testToken}, nil} {
			c.server.SetTokens(tokens...)
			for _, to := range c.server.routes {
				path := strings.Replace(to.path, "{name}", "x", 1)
				for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete} {
					want := http.StatusNotFound
					if strings.Contains(" /metrics /healthz /readyz /leaderz ", " "+path+" ") {
						want = map[bool]int{true: http.StatusOK, false: http.StatusMethodNotAllowed}[method == http.MethodGet]
					}
					for _, header := range []string{"Accept: */*", "Authorization: Bearer " + testToken} {
						request := method + " " + path + "?lock=x HTTP/1.1\r\nHost: h1.example.net:7990\r\n" + header + "\r\n\r\n"
						if code, body := m.listener.raw(request); code != want {
							t.Errorf("%s %s: status %d, want %d: %.100s", method, path, code, want, body)
						}
					}
				}
			}
		}
		for request, want := range map[string]int{
			"OPTIONS /leaderz?lock=x HTTP/1.0\r\n\r\n":         200,
			"HEAD /metrics HTTP/1.0\r\n\r\n":                   200,
			get("/leaderz?lock=y"):                             503,
			get("/metrics", "Origin: http://example.com"):      403,
			get("/healthz/../v1/status"):                       404,
			get("/healthz", "X: "+strings.Repeat("x", 32<<10)): 431,
		} {
			if code, _ := m.listener.raw(request); code != want {
				t.Errorf("%.50q: status %d, want %d", request, code, want)
			}
		}
		c.unlock(holder)
	})
}

func TestFloodsOnMonitoringDisturbNeitherTheAPINorHealthChecks(t *testing.T) {
	const healthz = "GET /healthz HTTP/1.1\r\nHost: h1\r\n"
	for name, request := range map[string]string{
		"silent":            "",
		"unfinished header": healthz,
		"unfinished body":   healthz + "Content-Length: 100\r\n\r\n",
		"unfinished chunks": healthz + "Transfer-Encoding: chunked\r\n\r\n",
		"unread metrics":    get("/metrics"),
	} {
		t.Run(name, func(t *testing.T) {
			withMonitoring(t, func(t *testing.T, c *cluster, m *monitored) {
				holder := c.lock(client.Options{})
				m.slow.Store(true)
				var flood sync.WaitGroup
				for range 3 * c.server.monitoringConns() {
					flood.Go(func() {
						conn, err := m.listener.dial(t.Context(), "", "")
						if err != nil {
							t.Error(err)
							return
						}
						defer conn.Close()
						_, _ = io.WriteString(conn, request)
						time.Sleep(3 * testTTL)
					})
				}
				synctest.Sleep(idleGrace / 2)
				c.wantStatusQuickly()
				began := time.Now()
				if code, _ := m.listener.raw(get("/leaderz?lock=x")); code != http.StatusOK || time.Since(began) > 2*time.Second {
					t.Errorf("/leaderz has status %d after %v", code, time.Since(began))
				}
				flood.Wait()
				c.unlock(holder)
			})
		})
	}
}

func TestMonitoringLimitsItsConnections(t *testing.T) {
	withMonitoring(t, func(t *testing.T, c *cluster, m *monitored) {
		for range c.server.monitoringConns() {
			conn, err := m.listener.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		began := time.Now()
		if m.listener.raw(get("/healthz")); time.Since(began) < idleGrace/2 {
			t.Error("a connection beyond the limit was served before another one had ended")
		}
	})
}

// A client could otherwise occupy its connection with requests whose responses it never reads.
func TestMonitoringServesOneRequestOnEachConnection(t *testing.T) {
	withMonitoring(t, func(t *testing.T, _ *cluster, m *monitored) {
		conn, err := m.listener.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, strings.Repeat("GET /healthz HTTP/1.1\r\nHost: h1\r\n\r\n", 3))
		if text, _ := io.ReadAll(conn); bytes.Count(text, []byte("200 OK")) != 1 {
			t.Errorf("got %q, want one response", text)
		}
	})
}

func TestMonitoringCollectsOnceASecond(t *testing.T) {
	withMonitoring(t, func(t *testing.T, _ *cluster, m *monitored) {
		began := time.Now()
		for time.Since(began) < 5*metricsAge/2 {
			m.listener.raw(get("/metrics"))
			synctest.Sleep(metricsAge / 10)
		}
		if got := m.collected.Load(); got != 3 {
			t.Errorf("the metrics were collected %d times in %v, want 3", got, time.Since(began))
		}
	})
}
