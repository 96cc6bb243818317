package dmutex

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// versions is a cluster whose nodes are restarted with a later version, one by one. Each
// reaches the others through relays of its own, which make its messages look so.
type versions struct {
	t     testing.TB
	peers []Peer // where members listen

	mu    sync.Mutex
	later map[string]bool // runs with a later version
	down  map[string]bool // is being restarted, so that its connections end
}

// relay lets one node reach another one. It ends with the test.
func (v *versions) relay(from string, to Peer) Peer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		v.t.Fatal(err)
	}
	var wg sync.WaitGroup
	v.t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { v.pass(conn, from, to) })
		}
	})
	return Peer{Name: to.Name, Addr: l.Addr().String()}
}

// pass passes one connection on, both ways, until either end closes it.
func (v *versions) pass(conn net.Conn, from string, to Peer) {
	defer conn.Close()
	target, err := net.Dial("tcp", to.Addr)
	if err != nil {
		return
	}
	defer target.Close()
	in, out := bufio.NewReader(conn), bufio.NewReader(target)
	preamble, err := in.Peek(4)
	if err != nil || string(preamble[:3]) != "DMX" {
		go func() { _, _ = io.Copy(conn, out); conn.Close() }()
		_, _ = io.Copy(target, in)
		return
	}
	if _, err := io.CopyN(target, in, 4); err != nil {
		return
	}
	go func() { v.frames(conn, out, to.Name); conn.Close() }()
	v.frames(target, in, from)
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.down[from] && !v.down[to.Name] {
		v.t.Errorf("the connection from %s to %s was closed", from, to.Name)
	}
}

// frames passes what a node says on as its version would say it.
func (v *versions) frames(dst io.Writer, src *bufio.Reader, who string) {
	v.mu.Lock()
	new := v.later[who]
	v.mu.Unlock()
	if new {
		_ = copyAsLaterVersion(dst, src)
		return
	}
	_, _ = io.Copy(dst, src)
}

func (v *versions) set(states map[string]bool, name string, state bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	states[name] = state
}

// start starts a member, or a client, which is closed with the test at the latest.
func (v *versions) start(name string) *Node {
	cfg := DefaultLocalConfig()
	cfg.Name, cfg.LeaseTTL, cfg.Client = name, 3*time.Second, true
	for _, p := range v.peers {
		if p.Name == name {
			cfg.Client = false
		} else {
			p = v.relay(name, p)
		}
		cfg.Peers = append(cfg.Peers, p)
	}
	n, err := Start(cfg)
	if err != nil {
		v.t.Fatal(err)
	}
	v.t.Cleanup(func() {
		v.set(v.down, name, true)
		_ = n.Close(context.Background())
	})
	return n
}

// A later version has one more type of messages, and more fields in all others. Members are
// restarted with it one by one while locks are used.
func TestVersionsMix(t *testing.T) {
	t.Parallel()
	v := &versions{t: t, peers: freePeers(t, 3), later: map[string]bool{}, down: map[string]bool{"client": true}}
	nodes := make(map[string]*Node)
	for _, p := range v.peers {
		v.down[p.Name] = true
		nodes[p.Name] = v.start(p.Name)
	}
	ready := func() {
		for name, n := range nodes {
			eventually(t, name+" to be ready", func() bool {
				for _, m := range n.Status().Members {
					if m.State != status.StateUp || m.Vote != "tree" {
						return false
					}
				}
				return n.Ready() == nil
			})
			v.set(v.down, name, false)
		}
	}
	nodes["client"] = v.start("client")
	ready()
	held, err := nodes["client"].Mutex("held", WithLongHold()).Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	passed, stop := load(t, nodes["client"])
	for _, p := range v.peers {
		v.set(v.down, p.Name, true)
		if err := nodes[p.Name].Close(context.Background()); err != nil {
			t.Error(err)
		}
		v.set(v.later, p.Name, true)
		nodes[p.Name] = v.start(p.Name)
		ready()
		before := passed.Load()
		eventually(t, "locks to go on", func() bool { return passed.Load() > before+10 })
	}
	stop()
	if err := held.Unlock(); err != nil {
		t.Errorf("the lock that was held all the time: %v", err)
	}
	for name, n := range nodes {
		if s := snapshot(n).Transport; s.Unknown == 0 || s.DecodeErrors > 0 {
			t.Errorf("%s dropped %d messages of unknown types and %d that it could not read, want some and none", name, s.Unknown, s.DecodeErrors)
		}
	}
}

// load locks and unlocks until stop is called, or the test ends, and loses nothing.
func load(t testing.TB, n *Node) (passed *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	passed = new(atomic.Int64)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				err := n.Do(ctx, "load", func(context.Context) error { return nil })
				if err != nil && ctx.Err() == nil {
					t.Error(err)
				}
				passed.Add(1)
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return passed, stop
}
