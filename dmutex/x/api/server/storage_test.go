package server

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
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
func (s *site) wantStorage(want string, call storageCall, secret string, sequence int) {
	s.t.Helper()
	code, text := s.send("", call.method+" "+locksPath+"x/"+call.name, call.body, wire.SecretHeader, secret, wire.SequenceHeader, strconv.Itoa(sequence))
	if got := fmt.Sprint(code, " ", text); !strings.Contains(got, want) {
		s.t.Errorf("%v with the number %d: got %s, want %s", call, sequence, got, want)
	}
}

func TestNoWriteFollowsALaterCall(t *testing.T) {
	const refused = `409 {"code":"out_of_order"`
	atSite(t, 3, true, func(t *testing.T, s *site) {
		secret, sequence := s.want("200", "x/acquire", `{"ttl_ms":60000}`).Secret, 0
		for _, later := range storageCalls() {
			sequence += 2
			s.wantStorage("200 ", later, secret, sequence)
			if sequence%4 == 0 {
				s.restart()
			}
			s.want("200", "x/renew", `{"secret":"`+secret+`"}`)
			s.wantStorage("200 ", storageCall{"GET", "value", ""}, secret, 1) // A late read changes nothing.
			for _, write := range storageWrites() {
				s.wantStorage(refused, write, secret, sequence-1)
				s.wantStorage(refused, write, secret, sequence)
			}
		}
	})
}

func TestStorageCallsNeedALeaseAndANumber(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		secret := s.want("200", "x/acquire", "{"+ownSecret+"}").Secret
		for _, call := range storageCalls() {
			s.wantStorage("this call needs a lease", call, "", 1)
			s.wantStorage("this call needs the header Lease-Sequence", call, secret, 0)
			s.wantStorage("this secret names only a request", call, "chosen-by-the-caller", 1)
		}
		s.want("400 bad_request", "x/acquire", `{"secret":"`+secret+`"}`)
		s.wantValue("", nil)(s.client.PeekValue(t.Context(), "x"))
	})
}

// A delayed acquire call starts a second lease if the agent has forgotten the first one.
func TestCallsOfOneLeaseDoNotActOnTheNext(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		first := s.want("200", "x/acquire", "{"+ownSecret+"}")
		s.want("200", "x/release", first.body())
		s.restart()
		second := s.want("200", "x/acquire", "{"+ownSecret+"}")
		for _, call := range storageCalls() {
			s.wantStorage(`"reason":"unknown"`, call, first.Secret, 1)
		}
		for _, call := range []string{"x/renew", "x/watch", "x/release"} {
			s.want("409 not_held unknown", call, first.body())
		}
		s.want("200", "x/release", second.body())
	})
}

func TestAcquireThatArrivesAfterItsWithdrawalTakesNothing(t *testing.T) {
	atSite(t, 3, true, func(_ *testing.T, s *site) {
		s.want("409 not_held unknown", "x/release", "{"+ownSecret+"}")
		s.want("409 not_held unknown", "x/acquire", "{"+ownSecret+"}")
		s.wantHeld(false, "after the late call")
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
		atSite(t, 3, true, func(t *testing.T, s *site) {
			armed, held := make(chan struct{}, 1), make(chan func(), 1)
			c := client.New(client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := s.dial(ctx, network, addr)
				return &delayingConn{Conn: conn, armed: armed, held: held}, err
			}})
			write := func(ctx context.Context, w client.Write) (status.Value, error) { return c.SetValue(ctx, "x", w, 0) }
			if leased {
				lease, _ := c.Lock(t.Context(), "x", client.Options{})
				defer s.unlock(lease)
				write = lease.SetValue
			}
			brief, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			armed <- struct{}{}
			s.wantValue("", context.DeadlineExceeded)(write(brief, client.Write{Data: []byte("step 2")}))
			s.wantValue("step 3", nil)(write(t.Context(), client.Write{Data: []byte("step 3")}))
			(<-held)()
			sleep(time.Second)
			s.wantValue("step 3", nil)(c.PeekValue(t.Context(), "x"))
		})
	}
}
