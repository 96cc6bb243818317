package redis

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	maxConnections = 10_000
	patience       = 10 * time.Second // to log in, to finish a command that has begun, and to read a reply
)

// Config is what a door needs of its agent.
type Config struct {
	Node     *dmutex.Node
	TTL      time.Duration        // the cluster's T
	Drift    float64              // and its d
	Clock    func() time.Duration // dmutex.BootNow
	Machine  string               // tells this machine from others
	Password func() string        // what AUTH must say now; empty: nothing
	Log      logrus.FieldLogger
}

// Server is a door. Its methods may be called by several goroutines.
type Server struct {
	store       *store
	scripts     *scripts
	commands    map[string]command
	connections atomic.Int64
}

// NewServer returns a door, with the keys that the node's former process has left.
func NewServer(ctx context.Context, cfg Config) *Server {
	return &Server{store: newStore(ctx, cfg), scripts: newScripts(), commands: allCommands()}
}

func (s *Server) accepts(password string) bool {
	want, got := sha256.Sum256([]byte(s.store.Password())), sha256.Sum256([]byte(password)) // hashes hide the length
	return s.store.Password() == "" || subtle.ConstantTimeCompare(want[:], got[:]) == 1
}

// Serve answers until the listener is closed, and closes all connections then. Keys stay with the node.
func (s *Server) Serve(ctx context.Context, listener net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for id := int64(1); ; id++ {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of files, as a rule
			time.Sleep(100 * time.Millisecond)
		} else if n := s.connections.Add(1); n > maxConnections+maxConnections/100 { // even to say no takes a handshake of TLS
			s.hangUp(conn)
		} else {
			wg.Go(func() { s.serve(ctx, conn, id, n > maxConnections) })
		}
	}
}

func (s *Server) hangUp(conn net.Conn) {
	_ = conn.Close()
	s.connections.Add(-1)
}

func (s *Server) serve(ctx context.Context, conn net.Conn, id int64, tooMany bool) {
	defer s.hangUp(conn)
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	c := &session{Server: s, id: id, client: client{addr: conn.RemoteAddr().String()}, loggedIn: s.accepts("")}
	r, w := bufio.NewReaderSize(conn, bufferBytes), bufio.NewWriterSize(conn, bufferBytes)
	_ = conn.SetDeadline(time.Now().Add(patience))
	if c.over = tooMany; tooMany {
		writeReply(w, replyError("ERR max number of clients reached"), false)
	}
	for w.Flush() == nil && !c.over {
		words, err := c.next(conn, r)
		var reply any
		switch refusal, refused := errors.AsType[replyError](err); {
		case refused:
			reply, c.over = refusal, true
		case err != nil:
			return
		case len(words) == 0:
			continue
		default:
			reply = c.execute(ctx, words)
		}
		_ = conn.SetWriteDeadline(time.Now().Add(patience))
		writeReply(w, reply, c.resp3)
	}
}

// next waits for a command: without a limit only for a client that has logged in.
func (c *session) next(conn net.Conn, r *bufio.Reader) ([]string, error) {
	if c.loggedIn {
		_ = conn.SetReadDeadline(time.Time{})
		if _, err := r.Peek(1); err != nil {
			return nil, err
		}
		_ = conn.SetReadDeadline(time.Now().Add(patience))
	}
	return readCommand(r)
}
