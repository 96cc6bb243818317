package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// The titles of the columns.
const (
	titleDmutex    = "dmutex"
	titleLongHold  = "dmutex, long hold"
	titleConnect   = "dmutex, Connect"
	titlePlainHTTP = "dmutex, plain HTTP"
	titleRedsync   = "redsync"
	titleEtcd      = "etcd"
	titleBestEtcd  = "etcd, best leader"
	titleConsul    = "Consul"
	titleRedsync1  = "redsync, 1 Redis"
	titleRedislock = "redislock, 1 Redis"
)

// A system is a kind of cluster under comparison. Its functions are nil where they do not apply.
type system struct {
	title  string
	needs  []string // The programs that must be installed.
	single bool     // The system has only one server, and is measured only on localhost.
	rests  bool     // A client without a lock becomes almost silent.
	slots  bool     // The system has semaphores.
	// prepare returns the command lines of the servers. It sets cluster.commands if the system has
	// a program that runs a command under a lock.
	prepare     func(context.Context, *lab, *cluster) ([][]string, error)
	dial        func(context.Context, view) (client, error)
	dialUpdater func(view) (updater, error)
	moveLeader  func(ctx context.Context, addrs []string, to int) error
}

// allSystems lists dmutex twice, because the library needs only members, and the command needs
// agents.
func allSystems() []system {
	redis := []string{"redis-server"}
	return []system{
		{
			title:       titleDmutex,
			rests:       true,
			slots:       true,
			prepare:     prepareMembers,
			dial:        dialDmutex,
			dialUpdater: dialDmutexUpdater,
		},
		{title: titleDmutex, prepare: prepareAgents},
		{title: titleRedsync, needs: redis, prepare: prepareRedis, dial: dialRedsync},
		{
			title:       titleEtcd,
			needs:       []string{"etcd", "etcdctl"},
			prepare:     prepareEtcd,
			dial:        dialEtcd,
			dialUpdater: dialEtcdUpdater,
			moveLeader:  moveEtcdLeader,
		},
		{title: titleRedsync1, needs: redis, single: true, prepare: prepareRedis, dial: dialRedsync},
		{title: titleRedislock, needs: redis, single: true, prepare: prepareRedis, dial: dialRedislock},
	}
}

// installed returns the systems that can run here, and prints the names of the missing ones to w.
func installed(w io.Writer) []system {
	return slices.DeleteFunc(allSystems(), func(s system) bool { return !isInstalled(w, s.title, s.needs) })
}

// isInstalled reports whether all programs of a system are installed. If not, it says so on w.
func isInstalled(w io.Writer, title string, programs []string) bool {
	program := missing(programs...)
	if program != "" {
		fmt.Fprintf(w, "leaving out %q: %s is not on PATH; README.md says how to get it\n", title, program)
	}
	return program == ""
}

// missing returns the first of the programs that is not on PATH, or else the empty string.
func missing(programs ...string) string {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			return program
		}
	}
	return ""
}

func prepareRedis(_ context.Context, _ *lab, c *cluster) (servers [][]string, _ error) {
	for _, addr := range c.listen {
		host, port, _ := strings.Cut(addr, ":")
		servers = append(servers, []string{
			"redis-server", "--bind", host, "--port", port, "--save", "", "--appendonly", "no",
		})
	}
	return servers, nil
}

// prepareEtcd puts one proxy in front of each member's peer port, because all peers use the same
// URL for a member. The proxy recognizes a peer by a header of its Raft connections.
func prepareEtcd(ctx context.Context, l *lab, c *cluster) (servers [][]string, _ error) {
	listen := l.freeAddrs(len(c.listen))
	advertise := listen
	if c.hasSites() {
		advertise = l.freeAddrs(len(listen))
	}
	peers := urls("http", advertise)
	var headers []string
	for _, url := range peers {
		headers = append(headers, "X-Peerurls: "+url)
	}
	for i, addr := range c.listen {
		server := etcdServer(i, addr, "http://"+listen[i], peers)
		if c.hasSites() {
			server = append(server, etcdSiteTimeouts()...)
			roundTrip := byFirstPacket(headers, c.roundTrips[i])
			if err := startProxy(ctx, advertise[i], listen[i], roundTrip, c.lossy); err != nil {
				return nil, err
			}
		}
		servers = append(servers, server)
		c.commands = append(c.commands, []string{
			"etcdctl", "--endpoints", addr, "lock", "--ttl", fmt.Sprint(c.ttl.Seconds()),
		})
	}
	return servers, nil
}

// etcdServer returns the command line of member i, which serves clients at addr and peers at the
// URL listen. The members reach each other at the URLs in peers.
func etcdServer(i int, addr, listen string, peers []string) []string {
	var members []string
	for number, url := range peers {
		members = append(members, fmt.Sprintf("%d=%s", number, url))
	}
	return []string{
		"etcd", "--name", strconv.Itoa(i), "--initial-cluster", strings.Join(members, ","),
		"--logger", "zap", "--log-level", "error",
		"--listen-client-urls", "http://" + addr, "--advertise-client-urls", "http://" + addr,
		"--listen-peer-urls", listen, "--initial-advertise-peer-urls", peers[i],
	}
}

// etcdSiteTimeouts returns the flags for a cluster between sites. They follow
// etcd.io/docs/v3.4/tuning: a round trip, and ten times as much.
func etcdSiteTimeouts() []string {
	return []string{"--heartbeat-interval", "250", "--election-timeout", "2500"}
}

func urls(scheme string, addrs []string) (list []string) {
	for _, addr := range addrs {
		list = append(list, scheme+"://"+addr)
	}
	return list
}

// moveEtcdLeader makes the member at addrs[to] the leader, and waits until that member knows it.
func moveEtcdLeader(ctx context.Context, addrs []string, to int) error {
	for ctx.Err() == nil {
		for _, addr := range addrs {
			conn, err := connectEtcd(view{local: addr})
			if err != nil {
				return err
			}
			status, err := conn.Status(ctx, addrs[to])
			done := err == nil && status.Leader == status.Header.MemberId
			if err == nil && !done {
				// Only the leader accepts this call. It never answers if it has just been replaced.
				attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
				_, _ = conn.MoveLeader(attempt, status.Header.MemberId)
				cancel()
			}
			if err := errors.Join(err, conn.Close()); err != nil || done {
				return err
			}
		}
		_ = sleep(ctx, 100*time.Millisecond) // The loop ends on the same error.
	}
	return ctx.Err()
}

func prepareAgents(_ context.Context, l *lab, c *cluster) (servers [][]string, _ error) {
	for i, api := range l.freeAddrs(len(c.listen)) {
		var peers, names []string
		for _, p := range dmutexConfig("", c.view(i)).Peers {
			peers = append(peers, p.Name+"="+p.Addr)
			names = append(names, p.Name)
		}
		servers = append(servers, []string{
			l.program, "agent", "--name", names[i], "--peers", strings.Join(peers, ","),
			"--state", "state", "--ttl", c.ttl.String(), "--api", api, "--insecure", "--log-level", "error",
		})
		c.commands = append(c.commands, []string{l.program, "lock", "--api", api})
		c.initLine = []string{l.program, "init", "--api", api}
	}
	return servers, nil
}

func prepareMembers(_ context.Context, _ *lab, c *cluster) (servers [][]string, _ error) {
	for i := range c.listen {
		servers = append(servers, append([]string{"", "member", strconv.Itoa(i), c.ttl.String()}, c.reach[i]...))
	}
	return servers, nil
}

func runMember(ctx context.Context, name, ttl string, addrs []string) error {
	node, err := startMember(ctx, name, ttl, dmutex.Insecure(), addrs)
	if err != nil {
		return err
	}
	return awaitEnd(ctx, node)
}

func startMember(
	ctx context.Context,
	name, ttl string,
	credentials dmutex.Credentials,
	addrs []string,
) (*dmutex.Node, error) {
	leaseTTL, err := time.ParseDuration(ttl)
	if err != nil {
		return nil, err
	}
	cfg := dmutexConfig(name, view{addrs: addrs, ttl: leaseTTL})
	cfg.Credentials = credentials
	cfg.StateDir = "state" // Each server runs in its own directory.
	node, err := dmutex.Start(cfg)
	if err != nil {
		return nil, err
	}
	return node, node.Init(ctx) // No server ever restarts.
}

// startupWait returns the time after which a new dmutex member grants locks.
func startupWait(ttl time.Duration) time.Duration { return ttl*11/10 + time.Second }

func awaitEnd(ctx context.Context, node *dmutex.Node) error {
	select {
	case <-ctx.Done():
	case <-node.Done():
	}
	return node.Err()
}
