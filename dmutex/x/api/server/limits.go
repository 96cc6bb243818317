package server

import (
	"time"
)

const (
	// MaxLeases is the default limit on the callers that hold a lock or wait for one.
	MaxLeases = 10_000
	// maxExtraConns is the number of connections that blocking calls may not use, so that short
	// requests are still answered.
	maxExtraConns = 256
	// minPollTime is how long a call must block to count as a poll.
	minPollTime = 3 * time.Millisecond
	// discardTimeout is how long the server reads the rest of a request that it has refused.
	discardTimeout = 50 * time.Millisecond
	// warnEvery is the shortest time between two warnings about the same limit.
	warnEvery = time.Minute
)

// limits divide the resources of a server. Long requests cannot use all connections, so health
// checks and error responses always get through.
type limits struct {
	leases  int // Callers that hold a lock or wait for one.
	conns   int // All connections.
	blocked int // Connections that are reserved for blocking acquisitions and renewals.
}

// limits returns the current limits on leases and connections.
func (s *Server) limits() limits {
	conns := max(1, min(s.cfg.MaxConns(), 2*s.cfg.MaxLeases+maxExtraConns))
	return limits{leases: s.cfg.MaxLeases, conns: conns, blocked: conns - extraConns(conns)}
}

// extraConns returns how many of all connections are reserved for short requests.
func extraConns(conns int) int { return min(maxExtraConns, conns/3) }
