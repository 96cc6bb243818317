package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

const (
	idleClients = 1000
	// idleSample is the number of clients that must prove that they still work.
	idleSample = 50
	// idleWindow is the length of the measurement, in multiples of -duration.
	idleWindow = 5
	// restWindow replaces idleWindow for clients that rest. By default it lasts for 16 TTLs, in
	// which such a client sends one round of keep-alives.
	restWindow = 48
	// restGap is the time between the starts of two clients that rest. A new client is active for a
	// few seconds, and one process cannot run all of them in that state on a small machine.
	restGap = 25 * time.Millisecond
)

// measureIdle measures one system at a time, so that they do not compete for the CPU. It needs
// Linux.
func measureIdle(ctx context.Context, set []*cluster, d time.Duration, t *table) error {
	if runtime.GOOS != "linux" {
		return nil
	}
	for _, c := range set {
		window := idleWindow * d
		if c.rests {
			window = restWindow * d
		}
		load, err := c.idleLoad(ctx, window)
		if err != nil {
			return fmt.Errorf("%s, idle clients: %w", c.title, err)
		}
		t.add(localhost, c.title, figure{"CPU of a server with 1,000 idle clients", load, showPercent})
	}
	return nil
}

// idleLoad returns the mean load of the servers during d. Before that, the clients are idle for a
// fifth of d, which by default lets those of dmutex begin to rest.
func (c *cluster) idleLoad(ctx context.Context, d time.Duration) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*d+5*patience)
	defer cancel()
	clients, err := c.startClients(ctx, roleIdle, c.ttl)
	if err != nil {
		return 0, err
	}
	_ = sleep(ctx, d/5) // meanLoad reports the same error.
	load, err := meanLoad(ctx, c.pids, d)
	return load, errors.Join(err, clients.wait())
}

// runIdle connects the clients, prints a line, and waits for the end of its input. The oldest
// clients then acquire a lock again, so that the run fails if they have lost their sessions.
func runIdle(ctx context.Context, s system, v view) error {
	var clients []client
	for i := range idleClients {
		if s.rests {
			time.Sleep(restGap)
		}
		v.local = v.addrs[i%len(v.addrs)] // A client of etcd needs only one connection.
		c, err := s.dial(ctx, v)
		if err != nil {
			return err
		}
		if err := check(ctx, c); err != nil {
			return fmt.Errorf("client %d: %w", i, err)
		}
		clients = append(clients, c)
	}
	fmt.Fprintln(os.Stdout, "connected")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	for _, c := range clients[:idleSample] {
		if err := check(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// check fails unless c can acquire a lock.
func check(ctx context.Context, c client) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return pair(ctx, c, newName(), nil)
}

// meanLoad returns the mean fraction of a core that each of the processes uses during the next d.
func meanLoad(ctx context.Context, pids []int, d time.Duration) (float64, error) {
	start := time.Now()
	before, err := cpuTime(pids)
	if err != nil {
		return 0, err
	}
	if err := sleep(ctx, d); err != nil {
		return 0, err
	}
	after, err := cpuTime(pids)
	return (after - before).Seconds() / time.Since(start).Seconds() / float64(len(pids)), err
}

// cpuTime returns the user and system time that the processes have used. See proc_pid_stat(5).
func cpuTime(pids []int) (sum time.Duration, _ error) {
	const tick = 10 * time.Millisecond
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0, err
		}
		_, afterName, _ := strings.CutLast(string(stat), ")")
		for _, field := range strings.Fields(afterName)[11:13] {
			ticks, err := strconv.Atoi(field)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(ticks) * tick
		}
	}
	return sum, nil
}
