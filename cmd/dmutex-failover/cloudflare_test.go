package main

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// lossyConn drops what is written to it once its route is gone.
type lossyConn struct {
	net.Conn

	isGone *atomic.Bool
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.isGone.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestCloudflareLeavesASilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := httptest.NewTestServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		server.EnableHTTP2 = true
		inMemory := server.Client().Transport.(*http.Transport)
		client := newCloudflareClient()
		transport := client.http.Transport.(*http.Transport)
		defer transport.CloseIdleConnections()
		var isGone *atomic.Bool // It belongs to the latest connection.
		transport.Proxy, transport.TLSClientConfig = nil, inMemory.TLSClientConfig
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := inMemory.DialTLSContext(ctx, network, address)
			isGone = new(atomic.Bool)
			return lossyConn{conn.(*tls.Conn).NetConn(), isGone}, err
		}
		read := func() (protocol string) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://example.com", nil)
			response, err := client.Do(request)
			if err != nil {
				return ""
			}
			defer response.Body.Close()
			return response.Proto
		}
		if protocol := read(); protocol != "HTTP/2.0" {
			t.Fatalf("the first read has used the protocol %q", protocol)
		}
		isGone.Store(true)
		for began := time.Now(); read() == ""; {
			if time.Since(began) >= 10*time.Second {
				t.Fatal("the reads still fail after 10 s")
			}
		}
	})
}
