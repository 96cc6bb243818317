package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// This file measures the CPU time of each feature through each interface. Each interface runs in a worker
// process (worker_linux.go, worker.py and worker.ts), so that its own time can be added to that of the servers.

const (
	callersSetting = "CPU time of the caller and all servers"
	redlockSetting = "rate in Node.js"
	// minRateTime covers several pauses of a waiter of redlock.
	minRateTime = 2 * time.Second
	titleNode   = "Node.js"
	// maxCommands limits the idle callers of an interface that needs a process for each.
	maxCommands = 100
	// idleSettleTime precedes an idle measurement. A new lease collects further grants, and is logged.
	idleSettleTime = 3 * time.Second
	// idleTime covers the longest poll of any interface.
	idleTime = defaultTTL
	// commandSettleTime replaces idleSettleTime for commands, which lock their memory again after pauses that double.
	commandSettleTime = 13 * time.Second
)

// A cell is one feature in one size, which is a number of concurrent callers.
type cell struct {
	label, feature string
	size           int
}

func busyCells() []cell {
	return []cell{
		{"a free lock", "free", 1},
		{"a free lock, 16 callers", "free", 16},
		{"a handoff, 2 callers", "handoff", 2},
		{"a handoff, 16 callers", "handoff", 16},
		{"an update", "update", 1},
		{"an update, 16 callers", "update", 16},
		{"a job", "job", 1},
		{"a job, 16 callers", "job", 16},
	}
}

func rateCells() []cell {
	return []cell{{"lock and unlock a free lock", "free", 1}, {"8 callers, one lock", "pass", 8}}
}

func redlockTitles() []string { return []string{"redlock", "redlock, tuned"} }

func idleCells() []cell {
	return []cell{
		{"100 idle leases", "hold", 100},
		{"300 idle leases", "hold", 300},
		{"3,000 idle leases", "hold", 3000},
		{"30 idle waiters", "wait", 30},
		{"300 idle waiters", "wait", 300},
		{"20 idle watches", "watch", 20},
		{"200 idle watches", "watch", 200},
	}
}

// A column is one interface of a cluster.
type column struct {
	title   string
	servers *cluster
	line    []string // The command line of its worker.
}

func compareCallers(ctx context.Context, o options, out, progress io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l, err := newLab("", cancel)
	if err != nil {
		return err
	}
	defer l.close()
	if l.program, err = buildProgram(ctx, l.dir); err != nil {
		return err
	}
	columns, err := l.startColumns(ctx, progress)
	var t table
	if err == nil {
		err = measureCallers(ctx, columns, o, &t, progress)
	}
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return err
	}
	rows := func(setting string) []row {
		return slices.DeleteFunc(slices.Clone(t.rows), func(r row) bool { return r.setting != setting })
	}
	full := markdownTable(callersSetting, rows(callersSetting), "embedded", "Connect", "Python", titleNode,
		"plain HTTP", "command", "etcd", "etcdctl") + "\n" +
		markdownTable(redlockSetting, rows(redlockSetting), append([]string{titleNode}, redlockTitles()...)...) +
		fmt.Sprintf("\nRounds: %d. ", o.rounds) + shortFooter()
	if _, err := io.WriteString(out, full); err != nil || !o.update {
		return err
	}
	return replaceResults("README.md", beginCallers, full)
}

// startColumns starts three agents, and three servers each of etcd and Redis if those are installed.
func (l *lab) startColumns(ctx context.Context, progress io.Writer) (columns []column, _ error) {
	systems := []system{{title: titleDmutex, prepare: prepareAgentAPIs}}
	if isInstalled(progress, titleEtcd, []string{"etcd", "etcdctl"}) {
		systems = append(systems, system{title: titleEtcd, prepare: prepareEtcd})
	}
	if isInstalled(progress, "redlock", []string{"redis-server", "npm"}) {
		if _, err := output(command(ctx, "npm", "ci", "--ignore-scripts")); err != nil {
			return nil, err
		}
		systems = append(systems, system{title: "redlock", prepare: prepareRedis})
	}
	set, err := l.startAll(ctx, systems, setting{name: localhost, ttl: defaultTTL})
	if err != nil {
		return nil, err
	}
	add := func(title string, c *cluster, addrs []string) {
		columns = append(columns, column{title, c, append([]string{"", "worker", title, l.program}, addrs...)})
	}
	agents, apis := set[0], set[0].reach[0]
	add("embedded", agents, agents.listen)
	for _, title := range []string{"Connect", "plain HTTP", "command"} {
		add(title, agents, apis)
	}
	if isInstalled(progress, "Python", []string{"python3"}) {
		path := "PYTHONPATH=" + filepath.Join(repository, "dmutex/contrib/python/src")
		line := append([]string{"env", path, "python3", "-B", "worker.py"}, apis...)
		columns = append(columns, column{"Python", agents, line})
	}
	if isInstalled(progress, titleNode, []string{"node"}) {
		columns = append(columns, nodeColumn(titleNode, agents, apis))
	}
	for i, c := range set {
		switch systems[i].title {
		case titleEtcd:
			add("etcd", c, c.listen)
			add("etcdctl", c, c.listen)
		case "redlock":
			for _, title := range redlockTitles() {
				columns = append(columns, nodeColumn(title, c, c.listen))
			}
		}
	}
	return columns, nil
}

func nodeColumn(title string, servers *cluster, addrs []string) column {
	return column{title, servers, append([]string{"node", "worker.ts", title}, addrs...)}
}

// has reports whether a cell is in the column's tables.
func (col column) has(c cell) bool {
	return col.title == titleNode || slices.Contains(rateCells(), c) == slices.Contains(redlockTitles(), col.title)
}

// measureCallers measures all cells in interleaved rounds.
func measureCallers(ctx context.Context, columns []column, o options, t *table, progress io.Writer) error {
	cells := slices.Repeat(slices.Concat(busyCells(), rateCells(), idleCells()), o.rounds)
	for _, c := range cells {
		for _, i := range rand.Perm(len(columns)) {
			if !columns[i].has(c) {
				continue
			}
			if err := columns[i].measure(ctx, c, o.duration, t); err != nil {
				return fmt.Errorf("%s, %s: %w", columns[i].title, c.label, err)
			}
		}
		if r := t.find(callersSetting, c.label); r != nil {
			fmt.Fprint(progress, markdownTable("so far", []row{*r}, slices.Sorted(maps.Keys(r.values))...))
		}
	}
	return nil
}

// measure starts a worker, which prepares the cell and prints "ready", or "-" if it lacks the feature. After
// a line of input, a busy worker works for d, and prints the number of its operations.
func (col column) measure(ctx context.Context, c cell, d time.Duration, t *table) error {
	isRate := slices.Contains(rateCells(), c)
	if isRate {
		d = max(d, minRateTime)
	}
	ctx, cancel := context.WithTimeout(ctx, 3*patience+d)
	defer cancel()
	line := append(slices.Clone(col.line), c.feature, strconv.Itoa(c.size), fmt.Sprint(d.Seconds()))
	p, err := startProcess(ctx, line...)
	if err != nil || p.line != "ready" {
		return cmp.Or(err, waitIfStarted(p))
	}
	isIdle := slices.Contains(idleCells(), c)
	if isIdle {
		settle := idleSettleTime
		if col.title == "command" || col.title == "etcdctl" {
			settle = commandSettleTime
		}
		_ = sleep(ctx, settle) // The next call reports the same error.
	}
	pids := append(processTree(p.cmd.Process.Pid), col.servers.pids...)
	before, began := preciseCPU(pids), time.Now()
	if isIdle {
		err = sleep(ctx, idleTime)
		load := (preciseCPU(pids) - before) / time.Since(began).Seconds()
		t.add(callersSetting, col.title, figure{c.label, load, showPercent})
		return errors.Join(err, p.wait())
	}
	var operations, ofChildren float64
	if _, err = io.WriteString(p.stdin, "\n"); err == nil {
		_, err = fmt.Fscanln(bufio.NewReader(p.stdout), &operations, &ofChildren)
	}
	if isRate {
		t.add(redlockSetting, col.title, figure{c.label, operations / d.Seconds(), showRate})
	} else {
		used := preciseCPU(pids) - before + ofChildren
		t.add(callersSetting, col.title, figure{c.label, used / operations, showTime})
	}
	return errors.Join(err, p.wait())
}

func waitIfStarted(p *process) error {
	if p == nil {
		return nil
	}
	return p.wait()
}

// processTree returns a process and its descendants.
func processTree(pid int) []int {
	pids := []int{pid}
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // The pattern is valid.
	for _, file := range files {
		children, _ := os.ReadFile(file) // The thread may have exited.
		for child := range strings.FieldsSeq(string(children)) {
			if id, err := strconv.Atoi(child); err == nil {
				pids = append(pids, processTree(id)...)
			}
		}
	}
	return pids
}

// preciseCPU returns the seconds of CPU time of the processes. See clock_getcpuclockid(3).
func preciseCPU(pids []int) (seconds float64) {
	for _, pid := range pids {
		var used unix.Timespec
		_ = unix.ClockGettime(int32(^pid<<3|2), &used) // A worker that has died fails its cell.
		seconds += time.Duration(used.Nano()).Seconds()
	}
	return seconds
}
