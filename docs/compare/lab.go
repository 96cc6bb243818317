package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"sync"
	"time"
)

// A lab owns the servers of a run, with their directories and ports.
type lab struct {
	dir     string
	port    int
	fail    context.CancelCauseFunc // Ends the run and stops all servers.
	servers sync.WaitGroup
}

// A cluster is the running servers of one lock system under comparison.
type cluster struct {
	system
	delay   time.Duration
	ports   ports // The ports for clients.
	peers   ports
	clients []client
	updater updater // Nil if the system has no dialUpdater.
}

func newLab(fail context.CancelCauseFunc) (*lab, error) {
	dir, err := os.MkdirTemp("", "dmutex-compare-")
	// Choose ports below the ephemeral range, where an outgoing connection could take a server's
	// port.
	return &lab{dir: dir, fail: fail, port: 20000 + rand.N(10000)}, err
}

func (l *lab) close() {
	l.fail(nil)
	l.servers.Wait()
	os.RemoveAll(l.dir)
}

func (l *lab) startAll(ctx context.Context, systems []system, delay time.Duration) ([]*cluster, error) {
	var set []*cluster
	for _, s := range systems {
		clients, err1 := l.ports(ctx, s.servers, delay)
		peers, err2 := l.ports(ctx, s.servers, delay)
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		set = append(set, &cluster{system: s, delay: delay, ports: clients, peers: peers})
	}
	// Start the servers last, because a forking child briefly inherits the port that freeAddr is
	// probing.
	for _, c := range set {
		for i := range c.servers {
			l.servers.Go(func() { l.fail(fmt.Errorf("%s: %w", c.title, l.serve(ctx, c.program, c.args(i, c.ports, c.peers)))) })
		}
	}
	// A new dmutex member grants no locks for 1.1 TTLs. The other servers start meanwhile.
	if err := sleep(ctx, ttl*3/2); err != nil {
		return nil, err
	}
	for _, c := range set {
		if err := c.connect(ctx); err != nil {
			return nil, fmt.Errorf("%s: %w", c.title, err)
		}
	}
	return set, nil
}

// connect creates the cluster's clients and uses each of them once, so that no measurement pays for
// a new connection.
func (c *cluster) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	c.clients = make([]client, fighters)
	err := together(ctx, fighters, func(ctx context.Context, i int) (err error) {
		if c.clients[i], err = c.dial(ctx, c.ports.reach); err != nil {
			return err
		}
		return pair(ctx, c.clients[i], newName(), nil)
	})
	if err == nil {
		_, err = manyLocks(ctx, c.clients, 200*time.Millisecond)
	}
	if err == nil && c.dialUpdater != nil {
		if c.updater, err = c.dialUpdater(c.ports.reach); err == nil {
			_, err = c.updater(ctx, newName())
		}
	}
	return err
}

// serve runs a server in a new directory, and returns the reason for its exit.
func (l *lab) serve(ctx context.Context, program string, args []string) (err error) {
	cmd := command(ctx, program, args...)
	if cmd.Dir, err = os.MkdirTemp(l.dir, ""); err != nil {
		return err
	}
	out, err := cmd.CombinedOutput()
	return errors.Join(fmt.Errorf("a server ended: %s", bytes.TrimSpace(out)), err)
}

// command prepares a child process that is killed when ctx is done. An empty program name selects
// this executable.
func command(ctx context.Context, program string, args ...string) *exec.Cmd {
	if program == "" {
		program, _ = os.Executable() // If this fails, Start reports an error.
	}
	cmd := exec.CommandContext(ctx, program, args...)
	dieWithParent(cmd)
	return cmd
}

func (l *lab) ports(ctx context.Context, n int, delay time.Duration) (p ports, err error) {
	for range n {
		addr := l.freeAddr()
		reach := addr
		if delay > 0 {
			reach = l.freeAddr()
			err = errors.Join(err, startProxy(ctx, reach, addr, delay))
		}
		p.listen, p.reach = append(p.listen, addr), append(p.reach, reach)
	}
	return p, err
}

// freeAddr returns a free address. If it finds none, it returns the last one that it tried, and the
// listener then reports the error.
func (l *lab) freeAddr() (addr string) {
	for range 100 {
		l.port++
		addr = fmt.Sprintf("127.0.0.1:%d", l.port)
		if ln, err := net.Listen("tcp", addr); err == nil {
			ln.Close()
			break
		}
	}
	return addr
}
