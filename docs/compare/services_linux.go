package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// A service is a system that runs jobs under locks, with its default settings.
type service struct {
	title    string
	needs    []string      // The programs that must be installed.
	parallel int           // How many trials may run at once without overloading two cores.
	renewal  time.Duration // The time between two renewals of a lock.
	failover time.Duration // How long after a fault a job may still be killed or replaced.
	// prepare sets host.restartLine, and returns the further flags for the first start.
	prepare func(ctx context.Context, hosts []*host) ([]string, error)
	// initLine, if set, is the command line that founds the cluster once all servers run.
	initLine []string
	// probe fails until the cluster is complete. It reports whether the host's server is the leader.
	probe func(ctx context.Context, h *host, hosts []*host) (bool, error)
	// lock returns the command line that lacks only the command to run under the lock.
	lock func(name string) []string
}

// allServices takes the path of the dmutex program.
func allServices(program string) []service {
	agents := dmutexAgents(program)
	return []service{
		{
			title:    titleDmutex,
			parallel: 26,
			renewal:  time.Second,
			failover: 25 * time.Second,
			prepare:  agents.prepare,
			initLine: []string{program, "init"},
			probe:    agents.probe,
			lock:     func(name string) []string { return []string{program, "lock", name, "--"} },
		},
		{
			title:    titleEtcd,
			needs:    []string{"etcd", "etcdctl"},
			parallel: 18,
			renewal:  10 * time.Second / 3,
			failover: 25 * time.Second,
			prepare:  prepareEtcdHosts,
			probe:    probeEtcd,
			lock:     func(name string) []string { return []string{"etcdctl", "lock", name, "--"} },
		},
		{
			// Consul ends a session after up to twice its TTL of 15 s, and then delays the lock for 15 s.
			title:    titleConsul,
			needs:    []string{"consul"},
			parallel: 18,
			renewal:  15 * time.Second / 2,
			failover: 55 * time.Second,
			prepare:  prepareConsul,
			probe:    probeConsul,
			lock:     func(name string) []string { return []string{"consul", "lock", "-shell=false", name} },
		},
	}
}

// list formats the name and the address of each host, and joins the results with commas.
func list(hosts []*host, format string) string {
	var items []string
	for _, h := range hosts {
		items = append(items, strings.NewReplacer("NAME", h.name, "ADDR", h.addr).Replace(format))
	}
	return strings.Join(items, ",")
}

// dmutexAgents is the path of the dmutex program.
type dmutexAgents string

// prepare sets the agents up as docs/START.md does, with a secret and state directories.
func (program dmutexAgents) prepare(ctx context.Context, hosts []*host) ([]string, error) {
	keys := filepath.Join(filepath.Dir(hosts[0].dir), "keys")
	for _, h := range hosts {
		h.restartLine = []string{
			string(program), "agent", "--peers", list(hosts, "NAME=ADDR:7970"),
			"--keys", filepath.Join(keys, "member"), "--state", "state",
		}
	}
	_, err := hosts[0].query(ctx, string(program), "keygen", "--keys", keys)
	return nil, err
}

// probe calls the first host the leader, because dmutex has none.
func (program dmutexAgents) probe(ctx context.Context, h *host, hosts []*host) (bool, error) {
	_, err := h.query(ctx, string(program), "members", "--wait-for", list(hosts, "NAME"), "--wait", patience.String())
	return h == hosts[0], err
}

func prepareEtcdHosts(_ context.Context, hosts []*host) ([]string, error) {
	for _, h := range hosts {
		url := "http://" + h.addr + ":2380"
		h.restartLine = []string{
			"etcd", "--name", h.name, "--listen-peer-urls", url, "--initial-advertise-peer-urls", url,
		}
	}
	return []string{"--initial-cluster", list(hosts, "NAME=http://ADDR:2380")}, nil
}

func probeEtcd(ctx context.Context, h *host, _ []*host) (bool, error) {
	status, err := h.query(ctx, "etcdctl", "endpoint", "status")
	return strings.Contains(status, ", true, "), err // The other boolean column is "is learner".
}

func prepareConsul(_ context.Context, hosts []*host) ([]string, error) {
	for _, h := range hosts {
		h.restartLine = []string{
			"consul", "agent", "-server", "-bootstrap-expect", fmt.Sprint(len(hosts)),
			"-node", h.name, "-bind", h.addr, "-data-dir", "state",
		}
		for _, peer := range hosts {
			h.restartLine = append(h.restartLine, "-retry-join", peer.addr)
		}
	}
	return nil, nil
}

func probeConsul(ctx context.Context, h *host, hosts []*host) (bool, error) {
	info, err := h.query(ctx, "consul", "info")
	if err == nil && strings.Count(info, "Suffrage:Voter") < len(hosts) {
		err = errors.New("not all servers are voters")
	}
	return strings.Contains(info, "leader = true"), err
}
