package server

import (
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// sendAndShut sends a request and shuts down the sending side of the connection.
func sendAndShut(t *testing.T, conn net.Conn, request string) {
	t.Helper()
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatal(err)
	}
	if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
}

// The server cannot tell a caller that has shut down its sending side from one that has left.
func TestCallerThatHalfClosesCountsAsGone(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: 20 * time.Millisecond} })
		holder := c.want("200", "taken/acquire", `{"ttl_ms":60000}`)
		c.want("200", "taken/renew", holder.body())
		for _, request := range []string{
			post("x/acquire", `{"ttl_ms":3600000}`),
			post("x/acquire", `{"ttl_ms":3600000,"token":true}`),
			post("x/acquire", `{"ttl_ms":3600000,"secret":"0123456789abcdef","wait_ms":3600000,"poll_ms":1000}`),
			post("taken/acquire", `{"wait_ms":3600000}`),
		} {
			conn, _ := c.dial(t.Context(), "tcp", "")
			sendAndShut(t, conn, request)
			response, _ := io.ReadAll(conn)
			_ = conn.Close()
			if text := string(response); !strings.HasPrefix(text, "HTTP/1.1 500 ") || !strings.Contains(text, "canceled") {
				t.Errorf("%q: got %q, want status 500 for a canceled call", request, text)
			}
			synctest.Sleep(testTTL / 2)
			if node := c.nodes.Node("n01").Status(); node.Waiting != 0 {
				t.Errorf("%q: %d callers wait, want none", request, node.Waiting)
			}
			c.wantHeld(false, "after "+request)
		}
		c.want("200", "taken/release", holder.body())
		wantNothingLeft(t, c.server)
	})
}

// A canceled inspection or action looks as if the other nodes had not answered.
func TestCallerThatHalfClosesGetsNoFalseAnswer(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.nodes.Links().SetAll(func(string, string) lab.Link { return lab.Link{Delay: 20 * time.Millisecond} })
		action := `{"who":"ann","lease_id":"` + c.hold("n02", "x").ID() + `"}`
		own := c.want("200", "own/acquire", `{"ttl_ms":60000}`)
		c.forgetPromises(own.body()) // The harness does not see a release on a raw connection.
		noQuorum := regexp.MustCompile(`"no_quorum":true|:"no_quorum"`)
		get := func(path string) string { return "GET " + path + " HTTP/1.1\r\nHost: 127.0.0.1:7980\r\n\r\n" }
		for _, request := range []string{
			get("/healthz"), get("/readyz"), get("/leaderz?lock=own"), get("/v1/status"),
			get("/v1/cluster"), get("/v1/locks/x"),
			post("own/renew", own.body()), post("own/release", own.body()),
			post("x/step-down", action), post("x/force", action),
		} {
			conn, _ := c.dial(t.Context(), "tcp", "")
			sendAndShut(t, conn, request)
			response, _ := io.ReadAll(conn)
			_ = conn.Close()
			if text := string(response); !strings.HasPrefix(text, "HTTP/1.1 200 ") || noQuorum.MatchString(text) {
				t.Errorf("%q: got %q, want status 200 with a quorum", request, text)
			}
		}
	})
}

func TestCallerThatClosesLeavesTheQueue(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		c.want("200", "x/acquire", "")
		conn, _ := c.dial(t.Context(), "tcp", "")
		_, _ = io.WriteString(conn, post("x/acquire", `{"wait_ms":60000}`))
		synctest.Wait()
		_ = conn.Close()
		synctest.Wait()
		if waiting := c.nodes.Node("n01").Status().Waiting; waiting != 0 {
			t.Errorf("%d callers wait, want none", waiting)
		}
	})
}
