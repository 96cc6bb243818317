package main

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/treequorum/dmutex/dmutex"
)

// A system is one of the lock implementations under comparison, and a column of the table.
type system struct {
	title   string
	servers int
	program string // The server program, or empty for this executable.
	// args returns the arguments of server i. Each server has a port for clients, and may use
	// another for its peers.
	args func(i int, clients, peers ports) []string
	dial func(ctx context.Context, addrs []string) (client, error)
	// dialUpdater is nil if the system does not store values durably.
	dialUpdater func(addrs []string) (updater, error)
}

// ports holds the address on which each server listens, and the address at which others reach it.
// With a delay, the latter belongs to a proxy.
type ports struct{ listen, reach []string }

func allSystems() []system {
	return []system{
		{"dmutex, 3 members", 3, "", memberArgs, dialDmutex, dialDmutexUpdater},
		{"redsync, 1 Redis", 1, "redis-server", redisArgs, dialRedsync, nil},
		{"redsync, 3 Redis", 3, "redis-server", redisArgs, dialRedsync, nil},
		{"redislock, 1 Redis", 1, "redis-server", redisArgs, dialRedislock, nil},
		{"etcd, 3 members", 3, "etcd", etcdArgs, dialEtcd, dialEtcdUpdater},
	}
}

// installed returns the systems that can run here, and prints the names of the missing ones to w.
func installed(w io.Writer) []system {
	return slices.DeleteFunc(allSystems(), func(s system) bool {
		if _, err := exec.LookPath(s.program); s.program == "" || err == nil {
			return false
		}
		fmt.Fprintf(w, "leaving out %q: %s is not on PATH; README.md says how to get it\n", s.title, s.program)
		return true
	})
}

func redisArgs(i int, clients, _ ports) []string {
	host, port, _ := strings.Cut(clients.listen[i], ":")
	return []string{"--bind", host, "--port", port, "--save", "", "--appendonly", "no"}
}

func etcdArgs(i int, clients, peers ports) []string {
	var all []string
	for j, addr := range peers.reach {
		all = append(all, fmt.Sprintf("%d=http://%s", j, addr))
	}
	return []string{
		"--name", strconv.Itoa(i), "--initial-cluster", strings.Join(all, ","), "--logger", "zap", "--log-level", "error",
		"--listen-client-urls", "http://" + clients.listen[i], "--advertise-client-urls", "http://" + clients.reach[i],
		"--listen-peer-urls", "http://" + peers.listen[i], "--initial-advertise-peer-urls", "http://" + peers.reach[i],
	}
}

func memberArgs(i int, clients, _ ports) []string {
	return append([]string{"member", strconv.Itoa(i), clients.listen[i]}, clients.reach...)
}

func runMember(ctx context.Context, name, listen string, addrs []string) error {
	cfg := dmutexConfig(name, addrs)
	cfg.Listen, cfg.StateDir = listen, "dmutex" // Each server runs in its own directory.
	for _, p := range cfg.Peers {
		cfg.Bootstrap = append(cfg.Bootstrap, p.Name)
	}
	node, err := dmutex.Start(cfg)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-node.Done():
	}
	return node.Err()
}
