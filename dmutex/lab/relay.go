package lab

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
)

const (
	maxConns    = 64 // The limit of open connections per relay. Further connections are reset.
	dialTimeout = 5 * time.Second
	acceptPause = 10 * time.Millisecond // The pause after a failed accept.
)

// relay forwards the connections from one node to one member.
type relay struct {
	links         *Links
	from, to      string
	forward, back *testbed.Direction
	tcp           *net.TCPListener
	open          int // The number of open connections, guarded by links.mu.
}

func newRelay(l *Links, from, to string) (*relay, error) {
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("dmutextest: relay from %q to %q: %w", from, to, err)
	}
	return &relay{
		links:   l,
		from:    from,
		to:      to,
		tcp:     tcp,
		forward: l.net.Direction(from, to),
		back:    l.net.Direction(to, from),
	}, nil
}

func (r *relay) close() {
	_ = r.tcp.Close() // This makes accept return.
}

// pause waits briefly, so that a persistent error does not cause a busy loop. It returns false if
// the Links are closed.
func (r *relay) pause() bool {
	timer := time.NewTimer(acceptPause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-r.links.ctx.Done():
		return false
	}
}

// accept accepts connections until the Links are closed.
func (r *relay) accept() {
	for {
		from, err := r.tcp.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			if !r.pause() {
				return
			}
			continue
		}
		c := newConn(r, from)
		if !r.links.add(c) {
			c.reset()
			continue
		}
		r.links.wg.Go(c.serve)
	}
}

// dial connects to the member's current address.
func (r *relay) dial() (*net.TCPConn, error) {
	to := r.links.target(r.to)
	if to == "" {
		return nil, fmt.Errorf("dmutextest: %q is not running", r.to)
	}
	d := net.Dialer{Timeout: dialTimeout}
	c, err := d.DialContext(r.links.ctx, "tcp", to)
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// conn is one connection through a relay. It has two sockets and one pipe for each direction.
type conn struct {
	relay   *relay
	forward *pipe // Carries the data that relay.from sends.
	back    *pipe
	done    chan struct{} // Closed when both sockets are closed.

	mu     sync.Mutex
	closed bool
	socks  []*net.TCPConn
	ends   int // The number of directions that were closed gracefully.
}

func newConn(r *relay, from *net.TCPConn) *conn {
	c := &conn{relay: r, done: make(chan struct{}), socks: []*net.TCPConn{from}}
	c.forward = newPipe(c, r.forward)
	c.back = newPipe(c, r.back)
	c.forward.src = from
	c.back.dst = from
	c.forward.other = c.back
	c.back.other = c.forward
	return c
}

// serve forwards the connection until it is closed. It starts reading from the dialer immediately,
// to notice if the dialer gives up during a partition.
func (c *conn) serve() {
	defer c.relay.links.remove(c)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(c.forward.read)
	if !c.awaitPath() {
		c.reset()
		return
	}
	wg.Go(c.back.write)
	to, err := c.relay.dial()
	if err != nil {
		c.back.put(chunk{end: endReset})
		<-c.done
		return
	}
	if !c.adopt(to) {
		_ = to.Close() // The connection was closed during the dial.
		return
	}
	c.back.src = to
	c.forward.dst = to
	wg.Go(c.back.read)
	c.forward.write()
}

// awaitPath waits until neither direction is partitioned, because a TCP handshake needs both. It
// returns false if the connection is closed first.
func (c *conn) awaitPath() bool {
	for {
		forward, changedForward := c.relay.forward.Current()
		back, changedBack := c.relay.back.Current()
		if !forward.Blocked() && !back.Blocked() {
			return true
		}
		select {
		case <-changedForward:
		case <-changedBack:
		case <-c.forward.ended:
			return false
		case <-c.done:
			return false
		}
	}
}

// adopt registers the second socket. It returns false if the connection is already closed.
func (c *conn) adopt(to *net.TCPConn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.socks = append(c.socks, to)
	return true
}

// reset closes both sockets with a TCP reset.
func (c *conn) reset() { c.close(true) }

// ended records that one direction was closed gracefully. The second call closes the connection.
func (c *conn) ended() {
	c.mu.Lock()
	c.ends++
	both := c.ends == 2
	c.mu.Unlock()
	if both {
		c.close(false)
	}
}

func (c *conn) close(reset bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed = true
	for _, s := range c.socks {
		if reset {
			_ = s.SetLinger(0) // An error means that the socket is already closed.
		}
		_ = s.Close()
	}
	close(c.done)
}

const (
	chunkBytes = 16 << 10
	maxHeld    = 256 << 10 // The limit of buffered bytes in one direction of a connection.
)

// end describes how one direction of a connection ends. A higher value is more abrupt.
type end uint8

const (
	endNone end = iota
	endClose
	endReset
)

// chunk is a piece of TCP data in transit, or the closing or reset of the connection.
type chunk struct {
	data        []byte
	due         time.Time
	linkChanged <-chan struct{} // Closed when the Link that determined due has changed.
	end         end
}

// pipe is one direction of a connection. Its reader queues chunks, and its writer delivers each
// chunk when it is due.
type pipe struct {
	conn     *conn
	dir      *testbed.Direction
	other    *pipe // The opposite direction.
	src, dst *net.TCPConn
	ended    chan struct{} // Closed when src has ended.
	ready    chan struct{} // Signaled when there is something to write.
	room     chan struct{} // Signaled when buffer space has become free.

	mu    sync.Mutex
	queue []chunk
	held  int // The number of bytes that were read but not yet written.
}

func newPipe(c *conn, d *testbed.Direction) *pipe {
	return &pipe{
		conn:  c,
		dir:   d,
		ended: make(chan struct{}),
		ready: make(chan struct{}, 1),
		room:  make(chan struct{}, 1),
	}
}

// read queues the data from src until src ends.
func (p *pipe) read() {
	buf := make([]byte, chunkBytes)
	for {
		n, err := p.src.Read(buf)
		if n > 0 {
			data := bytes.Clone(buf[:n])
			due, linkChanged := p.dir.Chunk(data, time.Now())
			p.put(chunk{data: data, due: due, linkChanged: linkChanged})
			if !p.awaitRoom() {
				return
			}
		}
		if err != nil {
			how := endReset
			if errors.Is(err, io.EOF) {
				how = endClose
			}
			p.put(chunk{end: how})
			close(p.ended)
			return
		}
	}
}

// send writes to dst. If the write fails, the sender receives a reset.
func (p *pipe) send(data []byte) {
	p.dir.Delivered(len(data)) // Count first, so that the receiver never sees uncounted data.
	if _, err := p.dst.Write(data); err != nil {
		p.other.put(chunk{end: endReset})
	}
}

func (p *pipe) put(c chunk) {
	p.mu.Lock()
	// Queue a close or a reset only once.
	if n := len(p.queue); c.end == endNone || n == 0 || p.queue[n-1].end < c.end {
		p.queue = append(p.queue, c)
		p.held += len(c.data)
	}
	p.mu.Unlock()
	signal(p.ready)
}

// signal sends on a channel of capacity one without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// awaitRoom waits until the buffer has room, and returns false if the connection is closed first.
// Meanwhile src is not read, which applies back-pressure to the sender.
func (p *pipe) awaitRoom() bool {
	for {
		p.mu.Lock()
		full := p.held >= maxHeld
		p.mu.Unlock()
		if !full {
			return true
		}
		select {
		case <-p.room:
		case <-p.conn.done:
			return false
		}
	}
}

// write delivers each queued chunk when it is due, until the connection is closed.
func (p *pipe) write() {
	for {
		c, ok := p.next()
		if !ok || !p.hold(c) {
			return
		}
		switch c.end {
		case endReset:
			p.conn.reset()
			return
		case endClose:
			_ = p.dst.CloseWrite() // An error means that the socket is already closed.
			p.conn.ended()
		case endNone:
			p.send(c.data)
		}
		p.written(c)
	}
}

// next waits for the first chunk of the queue and removes it.
func (p *pipe) next() (chunk, bool) {
	for {
		p.mu.Lock()
		if len(p.queue) > 0 {
			c := p.queue[0]
			p.queue = p.queue[1:]
			p.mu.Unlock()
			return c, true
		}
		p.mu.Unlock()
		select {
		case <-p.ready:
		case <-p.conn.done:
			return chunk{}, false
		}
	}
}

// hold waits until the chunk is due and the direction is not partitioned. If the Link has changed
// since the chunk was read, the chunk waits no longer than new data would.
func (p *pipe) hold(c chunk) bool {
	due := c.due
	for {
		link, changed := p.dir.Current()
		now := time.Now()
		if latest := now.Add(link.Delay + link.Jitter); changed != c.linkChanged && link.Loss == 0 &&
			link.BytesPerSecond == 0 && due.After(latest) {
			due = latest
		}
		wait := due.Sub(now)
		if wait <= 0 && !link.Blocked() {
			return true
		}
		timer := time.NewTimer(max(wait, 0))
		timeout := timer.C
		if wait <= 0 {
			timeout = nil // Only the partition holds the chunk back.
		}
		select {
		case <-timeout:
		case <-changed:
		case <-p.conn.done:
			timer.Stop()
			return false
		}
		timer.Stop()
	}
}

// written frees the buffer space of a delivered chunk.
func (p *pipe) written(c chunk) {
	p.mu.Lock()
	p.held -= len(c.data)
	p.mu.Unlock()
	signal(p.room)
}
