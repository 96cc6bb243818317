// Package freeport reserves loopback ports for programs that listen on them later.
//
// Nobody else is given a reserved port, even while nothing listens on it. The kernel assigns only
// higher ports to other sockets. Other users of this package, in any process, skip the port because
// the reservation listens on a second port, the guard, whose number follows from the first.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"testing"
	"time"
)

const (
	lowest    = 10000
	count     = 11000 // The guard of a port is higher by this number, and still below the ephemeral ports.
	maxTries  = 2000
	probeTime = time.Second
)

// Reservation holds ports until Release or the end of the process. The zero value holds none. It is
// not safe for concurrent use.
type Reservation struct{ guards []net.Listener }

// Addrs reserves n further ports on which nothing listens, and returns their addresses.
func (r *Reservation) Addrs(n int) ([]string, error) {
	var addrs []string
	for try := 0; len(addrs) < n; try++ {
		if try == maxTries {
			return nil, fmt.Errorf("found only %d of %d free ports between %d and %d",
				len(addrs), n, lowest, lowest+count)
		}
		if port := lowest + rand.IntN(count); r.reserve(port) {
			addrs = append(addrs, address(port))
		}
	}
	return addrs, nil
}

// reserve reports whether it has reserved a port. It dials the port instead of listening on it,
// because a child process that starts at that moment would keep the listener open for a while.
func (r *Reservation) reserve(port int) bool {
	guard, err := net.Listen("tcp", address(port+count))
	if err != nil {
		return false
	}
	if conn, err := net.DialTimeout("tcp", address(port), probeTime); err == nil {
		_ = conn.Close() // Nothing was written.
		guard.Close()
		return false
	}
	r.guards = append(r.guards, guard)
	return true
}

// Release gives up all ports.
func (r *Reservation) Release() {
	for _, guard := range r.guards {
		guard.Close()
	}
	r.guards = nil
}

// Addrs reserves n ports until the test ends, and returns their addresses.
func Addrs(t testing.TB, n int) []string {
	t.Helper()
	var r Reservation
	t.Cleanup(r.Release)
	addrs, err := r.Addrs(n)
	if err != nil {
		t.Fatal(err)
	}
	return addrs
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
