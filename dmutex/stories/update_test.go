package stories

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// editedConn passes each write through a function.
type editedConn struct {
	net.Conn

	edit func([]byte) []byte
}

func (c editedConn) Write(p []byte) (int, error) { return c.Conn.Write(c.edit(p)) }

// An agent of commit 00205182 ignores the header Prefer.
func TestUpdateThroughAnAgentTakesTwoRequests(t *testing.T) {
	for header, want := range map[string]struct{ requests, trips int32 }{"Prefer:": {2, 2}, "Ignore:": {4, 3}} {
		withAgent(t, func(t *testing.T, s *suite) {
			var requests atomic.Int32
			edit := func(p []byte) []byte {
				if bytes.Contains(p, []byte(" HTTP/1.1\r\n")) && !bytes.Contains(p, []byte("/watch ")) {
					requests.Add(1)
				}
				return bytes.Replace(p, []byte("Prefer:"), []byte(header), 1)
			}
			locks := lab.Connect(client.New(client.Config{Token: suiteToken, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := s.agent.dial(ctx, network, addr)
				return editedConn{conn, edit}, err
			}}))
			defer locks.Close(s.ctx)
			s.want(s.own.Mutex("x").Update(s.ctx, valueOf("a")))
			time.Sleep(time.Second)
			began := time.Now()
			s.want(locks.Mutex("x").Update(s.ctx, func(v dmutex.Value) dmutex.Value { return dmutex.Value{Data: append(v.Data, 'b')} }))
			if trips := int32(time.Since(began) / (2 * oneWay)); requests.Load() != want.requests || trips > want.trips {
				t.Errorf("with %s, an update takes %d requests and %d round trips, want %v", header, requests.Load(), trips, want)
			}
			s.wantHeld("x", false)
			if v, err := s.own.Mutex("x").Peek(s.ctx); string(v.Data) != "ab" {
				t.Errorf("with %s, the value is %q: %v", header, v.Data, err)
			}
		})
	}
}
