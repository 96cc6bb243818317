package server

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	beginBody  = `{"period":"hourly","asked":"2000-01-01T00:00:00Z","now":"2000-01-01T00:00:00Z"}`
	finishBody = `{"state":"succeeded","now":"2000-01-01T00:00:00Z"}`
)

// storageCall is a call of the lock x, as a method, the name of the call, and a body.
type storageCall struct{ method, name, body string }

func storageWrites() []storageCall {
	return []storageCall{{"PUT", "value", `{"data":"YQ=="}`}, {"POST", "begin", beginBody}, {"POST", "finish", finishBody}, {"POST", "forget", ""}}
}

func storageCalls() []storageCall {
	return append(storageWrites(), storageCall{"GET", "value", ""})
}

// wantStorage makes a storage call, and checks that its status and its body contain want.
func (c *cluster) wantStorage(want string, call storageCall, secret string, sequence int) {
	c.t.Helper()
	code, text := c.send("", call.method+" "+locksPath+"x/"+call.name, call.body, wire.SecretHeader, secret, wire.SequenceHeader, strconv.Itoa(sequence))
	if got := fmt.Sprint(code, " ", text); !strings.Contains(got, want) {
		c.t.Errorf("%v with the number %d: got %s, want %s", call, sequence, got, want)
	}
}

func TestNoWriteFollowsALaterCall(t *testing.T) {
	const refused = `409 {"code":"out_of_order"`
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		secret, sequence := c.want("200", "x/acquire", `{"ttl_ms":60000}`).Secret, 0
		for _, later := range storageCalls() {
			sequence += 2
			c.wantStorage("200 ", later, secret, sequence)
			if sequence%4 == 0 {
				c.restart()
			}
			c.want("200", "x/renew", `{"secret":"`+secret+`"}`)
			c.wantStorage("200 ", storageCall{"GET", "value", ""}, secret, 1) // A late read changes nothing.
			for _, write := range storageWrites() {
				c.wantStorage(refused, write, secret, sequence-1)
				c.wantStorage(refused, write, secret, sequence)
			}
		}
	})
}

func TestStorageCallsNeedALeaseAndANumber(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		secret := c.want("200", "x/acquire", "{"+ownSecret+"}").Secret
		for _, call := range storageCalls() {
			c.wantStorage("this call needs a lease", call, "", 1)
			c.wantStorage("this call needs the header Lease-Sequence", call, secret, 0)
			c.wantStorage("this secret names only a request", call, "chosen-by-the-caller", 1)
		}
		c.want("400 bad_request", "x/acquire", `{"secret":"`+secret+`"}`)
		c.wantValue("", nil)(c.client.PeekValue(t.Context(), "x"))
	})
}

// A delayed acquire call starts a second lease if the agent has forgotten the first one.
func TestCallsOfOneLeaseDoNotActOnTheNext(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		first := c.want("200", "x/acquire", "{"+ownSecret+"}")
		c.want("200", "x/release", first.body())
		c.restart()
		second := c.want("200", "x/acquire", "{"+ownSecret+"}")
		for _, call := range storageCalls() {
			c.wantStorage(`"reason":"unknown"`, call, first.Secret, 1)
		}
		for _, call := range []string{"x/renew", "x/watch", "x/release"} {
			c.want("409 not_held unknown", call, first.body())
		}
		c.want("200", "x/release", second.body())
	})
}

func TestAcquireThatArrivesAfterItsWithdrawalTakesNothing(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		c.want("409 not_held unknown", "x/release", "{"+ownSecret+"}")
		c.want("409 not_held unknown", "x/acquire", "{"+ownSecret+"}")
		c.wantHeld(false, "after the late call")
	})
}

// delayingConn holds back the request of the next write until the test delivers it.
type delayingConn struct {
	net.Conn

	armed <-chan struct{}
	held  chan<- func()
	holds bool
}

func (c *delayingConn) Write(data []byte) (int, error) {
	if strings.HasPrefix(string(data), "PUT") && len(c.armed) > 0 {
		<-c.armed
		c.holds = true
		text := string(data)
		c.held <- func() { _, _ = c.Conn.Write([]byte(text)) }
		return len(data), nil
	}
	return c.Conn.Write(data)
}

// Close withdraws nothing.
func (c *delayingConn) Close() error {
	if c.holds {
		return c.SetReadDeadline(time.Now())
	}
	return c.Conn.Close()
}

func TestAbandonedWriteOfTheClientNeverFollowsALaterOne(t *testing.T) {
	for _, leased := range []bool{true, false} {
		inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
			armed, held := make(chan struct{}, 1), make(chan func(), 1)
			caller := client.New(client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := c.dial(ctx, network, addr)
				return &delayingConn{Conn: conn, armed: armed, held: held}, err
			}})
			write := func(ctx context.Context, w client.Write) (status.Value, error) {
				return caller.SetValue(ctx, "x", w, 0)
			}
			if leased {
				lease, _ := caller.Lock(t.Context(), "x", client.Options{})
				defer c.unlock(lease)
				write = lease.SetValue
			}
			brief, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			armed <- struct{}{}
			c.wantValue("", context.DeadlineExceeded)(write(brief, client.Write{Data: []byte("step 2")}))
			c.wantValue("step 3", nil)(write(t.Context(), client.Write{Data: []byte("step 3")}))
			(<-held)()
			synctest.Sleep(time.Second)
			c.wantValue("step 3", nil)(caller.PeekValue(t.Context(), "x"))
		})
	}
}
