package advice

import (
	"net"
	"syscall"
	"testing"
)

func TestErrorsOfRealSocketsAreRecognized(t *testing.T) {
	want := func(err error, errnos ...syscall.Errno) {
		t.Helper()
		if !Is(err, errnos...) || Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want only %q", err, errnos)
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
	for err == nil {
		_, err = client.Write([]byte("x"))
	}
	want(err, syscall.ECONNRESET, syscall.EPIPE)

	_, err = net.Dial("tcp", "127.0.0.1:1")
	want(err, syscall.ECONNREFUSED)
}
