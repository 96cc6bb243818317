package gocronlock

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

var (
	ticks    = flag.Int("ticks", 0, "the number of ticks of TestProcesses, which are 5 s apart")
	hostArgs = flag.String("host", "", "makes TestProcesses run one host: NAME,DIRECTORY,PEER,PEER,PEER")

	processNames = []string{"n01", "n02", "n03"}
	processWays  = []string{"Locker", "NewJob", "Elector", "PlainLock"}
)

// TestProcesses runs three processes with real sockets and disks. It kills the one that has just
// run the Locker's job, and later the Elector's leader. Each of them is restarted.
func TestProcesses(t *testing.T) {
	switch {
	case *hostArgs != "":
		args := strings.Split(*hostArgs, ",")
		runHost(t, args[0], args[1], args[2:])
		return
	case *ticks < 12:
		t.Skip("this test takes real time: run it with -ticks 60")
	}
	dir, peers := t.TempDir(), freePeers(t)
	processes := map[string]*exec.Cmd{}
	start := func(name string) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestProcesses$", "-test.v", "-host="+name+","+dir+","+peers)
		cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
		must(cmd.StdinPipe()) // The host exits when this pipe closes.
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Wait() })
		processes[name] = cmd
	}
	for _, name := range processNames {
		start(name)
	}
	first, n := tickAt(time.Now())+4, int64(*ticks) // The cluster needs a few seconds to start.
	for i, way := range []string{"Locker", "Elector"} {
		at := first + n*int64(i+1)/3
		sleepUntil(at, interval/2)
		executions := readExecutions(dir, way)
		if len(executions) == 0 {
			t.Fatalf("the job of the %s has never run", way)
		}
		victim := executions[len(executions)-1].node
		t.Logf("killing %s after tick %d", victim, at-first)
		if err := processes[victim].Process.Kill(); err != nil {
			t.Fatal(err)
		}
		sleepUntil(at+n/6, interval/2)
		start(victim)
	}
	sleepUntil(first+n, 0)
	for _, way := range processWays {
		t.Run(way, func(t *testing.T) {
			if err := checkOncePerTick(t, readExecutions(dir, way), first, *ticks); (err != nil) != (way == "PlainLock") {
				t.Errorf("only a plain lock must fail the check: %v", err)
			}
		})
	}
}

func freePeers(t *testing.T) string {
	var peers []string
	for i, addr := range freeport.Addrs(t, len(processNames)) {
		peers = append(peers, processNames[i]+"="+addr)
	}
	return strings.Join(peers, ",")
}

// runHost runs a member and one scheduler for each way, until standard input closes. The schedulers
// of the hosts fire 200 ms apart.
func runHost(t *testing.T, name, dir string, peers []string) {
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.LeaseTTL = 3 * time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = name, must(dmutex.ParsePeers(peers)), filepath.Join(dir, name)
	node := must(dmutex.Start(cfg))
	defer node.Close(context.Background())
	go node.Init(t.Context())
	clock := skewed(time.Duration(slices.Index(processNames, name)) * 200 * time.Millisecond)
	for _, way := range processWays {
		file := must(os.OpenFile(filepath.Join(dir, way), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600))
		defer file.Close()
		defer startScheduler(way, node, config(t), clock, func(context.Context) error {
			_, err := fmt.Fprintln(file, name, tickAt(clock.Now()))
			return err
		})()
	}
	io.Copy(io.Discard, os.Stdin)
}

func readExecutions(dir, way string) (executions []execution) {
	for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(dir, way))))) {
		var e execution
		must(fmt.Sscan(line, &e.node, &e.tick))
		executions = append(executions, e)
	}
	return executions
}
