package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// repository is the root of the repository, relative to the directory of this program.
const repository = "../.."

// localServers is the size of a cluster on localhost.
const localServers = 3

// A lab owns the servers of one setting, with their directories and ports.
type lab struct {
	program string // The path of the dmutex program.
	dir     string
	port    int
	fail    context.CancelCauseFunc // Ends the run and stops all servers.
	servers sync.WaitGroup
}

// A cluster is the running servers of one lock system under comparison.
type cluster struct {
	system
	setting
	listen []string // The address of each server.
	pids   []int    // The process ID of each server.
	// reach holds the addresses at which each site reaches the servers. Those of the servers at other
	// sites belong to proxies.
	reach    [][]string
	commands [][]string // For each server, the command line that lacks only a lock and a command.
	initLine []string   // The command line that founds the cluster, if it needs one.
	clients  []client   // One client at each site, or several on localhost.
	updaters []updater  // One updater at each site, if the system has a dialUpdater.
}

// view returns how a caller at a site sees the servers.
func (c *cluster) view(site int) view {
	v := view{addrs: c.reach[site%len(c.reach)], first: site, ttl: c.ttl, callers: goroutines}
	if c.hasSites() {
		v.local = c.listen[site]
	}
	return v
}

// buildProgram builds the dmutex program in dir, and returns its path.
func buildProgram(ctx context.Context, dir string) (string, error) {
	build := command(ctx, "go", "build", "-o", dir, "./cmd/dmutex")
	build.Dir = repository
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // As in a release.
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build dmutex, which works only in docs/compare: %w\n%s", err, out)
	}
	return filepath.Join(dir, "dmutex"), nil
}

// newLab creates a lab with an empty directory.
func newLab(program string, fail context.CancelCauseFunc) (*lab, error) {
	dir, err := os.MkdirTemp("", "dmutex-compare-")
	if err != nil {
		return nil, err
	}
	// Choose ports below the ephemeral range, where an outgoing connection could take a server's
	// port.
	return &lab{program: program, dir: dir, fail: fail, port: 20000 + rand.N(10000)}, nil
}

func (l *lab) close() {
	l.fail(nil)
	l.servers.Wait()
	os.RemoveAll(l.dir)
}

func (l *lab) startAll(ctx context.Context, systems []system, s setting) ([]*cluster, error) {
	var set []*cluster
	servers := make(map[*cluster][][]string)
	for _, system := range systems {
		if system.single && s.hasSites() {
			continue
		}
		c, err := l.newCluster(ctx, system, s)
		if err == nil {
			servers[c], err = c.prepare(ctx, l, c)
		}
		if err != nil {
			return nil, err
		}
		set = append(set, c)
	}
	// Start the servers last, because a forking child briefly inherits the port that freeAddr is
	// probing.
	for c, lines := range servers {
		for _, line := range lines {
			if err := l.serve(ctx, c, line[0], line[1:]); err != nil {
				return nil, fmt.Errorf("%s: %w", c.title, err)
			}
		}
	}
	if err := sleep(ctx, startupWait(s.ttl)); err != nil { // The other servers start meanwhile.
		return nil, err
	}
	for _, c := range set {
		if err := c.found(ctx); err != nil {
			return nil, fmt.Errorf("%s: %w", c.title, err)
		}
		if err := c.connect(ctx); err != nil {
			return nil, fmt.Errorf("%s: %w", c.title, err)
		}
	}
	return set, nil
}

// newCluster chooses the addresses of a system's servers, and starts a proxy from each site to each
// other site.
func (l *lab) newCluster(ctx context.Context, system system, s setting) (*cluster, error) {
	servers := cmp.Or(len(s.roundTrips), localServers)
	if system.single {
		servers = 1
	}
	c := &cluster{system: system, setting: s, listen: l.freeAddrs(servers)}
	for from := range servers {
		reach := slices.Clone(c.listen)
		for to := range s.roundTrips {
			if to == from {
				continue
			}
			reach[to] = l.freeAddr()
			if err := startProxy(ctx, reach[to], c.listen[to], constant(s.roundTrips[from][to]), s.lossy); err != nil {
				return nil, err
			}
		}
		c.reach = append(c.reach, reach)
	}
	return c, nil
}

// connect creates the cluster's clients and uses each of them, so that no measurement pays for a
// new connection.
func (c *cluster) connect(ctx context.Context) error {
	if c.dial == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	c.clients = make([]client, cmp.Or(len(c.roundTrips), fighters))
	if c.dialUpdater != nil {
		c.updaters = make([]updater, max(1, len(c.roundTrips)))
	}
	return together(ctx, len(c.clients), func(ctx context.Context, i int) (err error) {
		if c.clients[i], err = c.dial(ctx, c.view(i)); err != nil {
			return err
		}
		err = pair(ctx, c.clients[i], newName(), nil)
		if err == nil && i == 0 && !c.hasSites() {
			_, err = manyLocks(ctx, c.clients, 200*time.Millisecond)
		}
		if err == nil && i < len(c.updaters) {
			if c.updaters[i], err = c.dialUpdater(c.view(i)); err == nil {
				_, err = c.updaters[i](ctx, newName())
			}
		}
		return err
	})
}

// found runs the command that founds the cluster, if there is one.
func (c *cluster) found(ctx context.Context) error {
	if c.initLine == nil {
		return nil
	}
	if out, err := command(ctx, c.initLine[0], c.initLine[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("found the cluster: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// serve starts a server of c in a new directory. The run fails if that server exits.
func (l *lab) serve(ctx context.Context, c *cluster, program string, args []string) (err error) {
	cmd := command(ctx, program, args...)
	if cmd.Dir, err = os.MkdirTemp(l.dir, ""); err != nil {
		return err
	}
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		return err
	}
	c.pids = append(c.pids, cmd.Process.Pid)
	l.servers.Go(func() {
		err := cmd.Wait()
		l.fail(errors.Join(fmt.Errorf("%s: a server ended: %s", c.title, bytes.TrimSpace(out.Bytes())), err))
	})
	return nil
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

func (l *lab) freeAddrs(n int) []string {
	addrs := make([]string, n)
	for i := range addrs {
		addrs[i] = l.freeAddr()
	}
	return addrs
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
