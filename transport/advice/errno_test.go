package advice

import (
	"io"
	"net"
	"syscall"
	"testing"
)

func TestErrorsOfRealSocketsAreRecognized(t *testing.T) {
	want := func(err error, errno syscall.Errno) {
		t.Helper()
		if !Is(err, errno) || Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want only %q", err, errno)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	addr := listener.Addr().String()
	_, err = net.Listen("tcp", addr)
	want(err, syscall.EADDRINUSE)
	_, err = net.Listen("tcp", "192.0.2.1:0")
	want(err, syscall.EADDRNOTAVAIL)

	client, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	server.(*net.TCPConn).SetLinger(0)
	server.Close()
	_, err = io.ReadAll(client)
	want(err, syscall.ECONNRESET)

	_, err = net.Dial("tcp", "127.0.0.1:1")
	want(err, syscall.ECONNREFUSED)
}
