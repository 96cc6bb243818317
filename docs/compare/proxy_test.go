package main

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProxyDelaysBothWays(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer echo.Close()
	go func() {
		if conn, err := echo.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	addr := (&lab{port: 20000}).freeAddr()
	if err := startProxy(t.Context(), addr, echo.Addr().String(), constant(roundTrip), nil); err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(patience))
	best := patience // Use the best attempt, because a busy machine delays some.
	for range 10 {
		start := time.Now()
		conn.Write([]byte{1})
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		best = min(best, time.Since(start))
	}
	if best < roundTrip || best >= roundTrip*3/2 {
		t.Errorf("a round trip takes %v, want %v", best, roundTrip)
	}
}

func TestFirstPacketSelectsTheRoundTrip(t *testing.T) {
	roundTrip := byFirstPacket([]string{"From: a", "From: b"}, []time.Duration{1, 2})
	for packet, want := range map[string]time.Duration{"GET / From: a": 1, "GET / From: b": 2, "GET /": 0} {
		r := bufio.NewReader(strings.NewReader(packet))
		got := roundTrip(r)
		if rest, _ := io.ReadAll(r); got != want || string(rest) != packet {
			t.Errorf("%q: got %v with %q left to read, want %v and the whole packet", packet, got, rest, want)
		}
	}
}

func TestDelaysDoNotAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, sender := io.Pipe()
		receiver, to := io.Pipe()
		go copyLate(to, from, time.Second)
		start := time.Now()
		for _, s := range []string{"a", "b", "c"} {
			io.WriteString(sender, s)
		}
		sender.Close()
		if got, _ := io.ReadAll(receiver); string(got) != "abc" || time.Since(start) != time.Second {
			t.Errorf("got %q after %v, want abc after 1s", got, time.Since(start))
		}
	})
}
