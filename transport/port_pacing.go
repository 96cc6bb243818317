package transport

import (
	"runtime"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// After a restart of a member, all of its clients connect at once. Their handshakes would take all
// CPU time from the established connections, and would all time out together. Clients therefore
// take turns for the expensive part of the handshake. Members never wait.

const (
	// maxTurnWait is how long a client waits for its turn before it is turned away as busy. It
	// leaves most of the handshake's time limit to the handshake.
	maxTurnWait = 2 * time.Second
	// pauseFactor makes the pause after a turn this many times as long as the turn. The second half
	// of a handshake costs about as much as the first, so a third of the time remains for other
	// work.
	pauseFactor = 2
)

// newTurns returns a semaphore for the handshakes of clients.
func newTurns() chan struct{} { return make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)) }

// awaitTurn blocks until a client's handshake may use the CPU, and reports whether that has
// happened in time. The turn lasts until the member's first write, so a slow peer cannot prolong
// it.
func (c *portConn) awaitTurn() bool {
	p := c.port
	select {
	case p.turns <- struct{}{}:
		c.turnBegan.Store(new(time.Now()))
		return !c.isClosed() // Another connection may have displaced it.
	case <-time.After(maxTurnWait):
	case <-p.done:
	}
	if !c.isClosed() {
		p.count(c, &p.stats.TooManyPending)
		turnAway(c, mtls.Busy)
	}
	return false
}

// endTurn ends the turn of a connection, if it has one.
func (c *portConn) endTurn() {
	if began := c.turnBegan.Swap(nil); began != nil {
		time.AfterFunc(min(pauseFactor*time.Since(*began), maxTurnWait/8), func() { <-c.port.turns })
	}
}

// Write ends the connection's turn before it writes.
func (c *portConn) Write(b []byte) (int, error) {
	c.endTurn()
	return c.Conn.Write(b)
}
