// Package freeport finds unused TCP ports for processes that are started later.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

// The range lies below the ephemeral ports. An outgoing connection could otherwise take the port
// of a killed process before that process has restarted.
const (
	lowest   = 10000
	highest  = 32000
	maxTries = 2000
)

// Addrs returns n distinct loopback addresses on which nothing listens. Another process may still
// take one of them before the caller does.
func Addrs(n int) ([]string, error) {
	var addrs []string
	var lastErr error
	for try := 0; len(addrs) < n; try++ {
		if try == maxTries {
			return nil, fmt.Errorf("found only %d of %d free ports between %d and %d: %w",
				len(addrs), n, lowest, highest, lastErr)
		}
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(lowest+rand.IntN(highest-lowest)))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			lastErr = err
			continue
		}
		defer l.Close() // The port stays bound until all are found, so it cannot be chosen twice.
		addrs = append(addrs, addr)
	}
	return addrs, nil
}
