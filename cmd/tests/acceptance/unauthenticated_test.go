//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// Many unauthenticated peers send invalid data to one member at once. The member disconnects them,
// uses little memory, and keeps serving locks.
func TestUnauthenticatedPeersAreDisconnected(t *testing.T) {
	const memoryBound = 16 << 20
	check(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
		memory := func() int {
			usage, err := c.Usage(t.Context(), "n1")
			if err != nil {
				t.Fatal(err)
			}
			return int(usage.Bytes)
		}
		c.lockAll("busy", "before")
		before := memory()
		conns := openHostileConnections(t, c.address("n1"))
		c.lockAll("busy", "during the attack")
		grown := memory() - before
		expect(t, grown < memoryBound, "memory grew by %d KiB, bound %d KiB", grown>>10, memoryBound>>10)
		open, opened := 0, time.Now()
		for _, conn := range conns {
			if stillOpen(conn, opened.Add(patience)) {
				open++
			}
		}
		expect(t, open == 0, "%d connections, %d still open at the end", len(conns), open)
		within(t, "all closed after the last was opened", time.Since(opened), 8*time.Second)
		c.lockAll("busy", "after")
	})
}

// lockAll acquires a lock through each member.
func (c *cluster) lockAll(name, when string) {
	c.t.Helper()
	for _, member := range c.Nodes() {
		begin := time.Now()
		status := c.lock(member, name, "--", "true").wait()
		expect(fleet.Reporter(c.t, status), status == 0, "lock through %s %s: exit %d after %.3f s", member, when, status, time.Since(begin).Seconds())
	}
}

// openHostileConnections opens connections of each hostile kind, and closes them when the test
// ends.
func openHostileConnections(t testing.TB, addr string) []net.Conn {
	t.Helper()
	var conns []net.Conn
	for _, first := range hostile() {
		for range 20 {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatalf("the member no longer accepts connections: %v", err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			conns = append(conns, conn)
			if err := conn.SetWriteDeadline(time.Now().Add(2 * time.Second)); err != nil {
				t.Fatal(err)
			}
			_, _ = conn.Write(first) // The member may already have closed the connection.
		}
	}
	return conns
}

// hostile returns the first bytes of each kind of hostile connection.
func hostile() [][]byte {
	frame := func(payload []byte) []byte {
		out := binary.BigEndian.AppendUint16([]byte("DMX\x01"), uint16(len(payload)))
		out = binary.BigEndian.AppendUint16(out, ^uint16(len(payload)))
		out = binary.BigEndian.AppendUint32(out, crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli)))
		return append(out, payload...)
	}
	huge := append([]byte("DMX\x01"), binary.BigEndian.AppendUint32(nil, 100<<20)...)
	return [][]byte{
		{},                                       // silence
		[]byte("DMX"),                            // half a preamble
		append(huge, make([]byte, 1<<20)...),     // an invalid length of 100 MB
		frame([]byte("\xdd\xff\xff\xff\xff")),    // an array of 2^32 items
		frame([]byte("\xdf\xff\xff\xff\xff")),    // a map of 2^32 items
		frame([]byte("\xc6\xff\xff\xff\xff")),    // 4 GiB of bytes
		frame(bytes.Repeat([]byte{0x91}, 60000)), // nesting
		frame([]byte{0xc1}),                      // a byte that msgpack never uses
		bytes.Repeat([]byte("garbage "), 8192),   // no protocol at all
		[]byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
		append([]byte{9}, bytes.Repeat([]byte{0xff}, 4096)...),
	}
}

// stillOpen reports whether the peer keeps the connection open until the given time.
func stillOpen(conn net.Conn, until time.Time) bool {
	_ = conn.SetReadDeadline(until)
	buf := make([]byte, 4096)
	for {
		if _, err := conn.Read(buf); err != nil {
			return errors.Is(err, os.ErrDeadlineExceeded)
		}
	}
}

// With TLS, a peer without a valid certificate acquires nothing. Locks keep working while the
// certificates are renewed.
func TestTLS(t *testing.T) {
	check(t, func(t testing.TB) {
		dir, foreign := filepath.Join(t.TempDir(), "keys"), filepath.Join(t.TempDir(), "keys")
		c := newCluster(t, fleet.Config{Members: fleet.Names(3), Others: []string{"x", "bare"}, Flags: func(name string) []string {
			switch name {
			case "x":
				return []string{"--client", "--keys", filepath.Join(foreign, "client")}
			case "bare":
				return []string{"--client", "--insecure"}
			}
			return []string{"--keys", filepath.Join(dir, "member")}
		}})
		c.dmutex("", "keygen", "--keys", dir).want(0)
		c.dmutex("", "keygen", "--keys", foreign).want(0)
		c.startAll()
		begin := time.Now()
		holder := c.hold("n1", "held", newJournal(t))
		for _, outsider := range []string{"x", "bare"} { // x has another secret, and bare has none.
			c.launch(outsider)
			c.lock(outsider, "other", "--wait", "2s", "--", "true").want(69)
			c.kill(outsider)
		}
		open := c.dmutex("", "agent", "--name", "n1", "--peers", "n1="+c.address("n1"), "--listen", "0.0.0.0:0", "--api", "127.0.0.1:0")
		open.want(64)
		expect(t, strings.Contains(open.output(), "--insecure"), "an agent without keys on all addresses explains what is missing")
		openHostileConnections(t, c.address("n1"))
		c.lockAll("other", "during the attack")
		holder.holds(begin)
		if err := holder.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		holder.wait()
	})
}
