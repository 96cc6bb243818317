//go:build acceptance && linux

package acceptance

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/x/async"
)

// writeCalls are the system calls of which a write to the state directory consists. A question mark
// tells strace that some architectures lack the call.
const writeCalls = "mkdirat,openat,fchmod,fchown,write,pwrite64,fsync,close,?renameat,renameat2,unlinkat"

// TestCrashAtEachSystemCall kills h3 after the first system call on its state directory, then in a
// new cluster after the second one, and so on. The run covers every kind of write: the founding, a
// token ceiling, the steps of Paxos, a new configuration, a checkpoint, and the creation of
// values.log and an append to it. h3 must then start as the same voter. A majority that needs h3
// must issue a higher token, and find the last acknowledged value or a later one.
func TestCrashAtEachSystemCall(t *testing.T) {
	needsHosts(t)
	if _, err := exec.LookPath("strace"); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	const shards = 3
	for shard := range shards {
		t.Run(fmt.Sprint("shard ", shard), func(t *testing.T) {
			t.Parallel()
			for call, killed := shard+1, true; killed && call <= cmp.Or(*killAtCall, call); call += shards {
				if call == cmp.Or(*killAtCall, call) {
					stall.Try(t, func(t testing.TB) { killed = killAfterCall(t, call) })
				}
			}
		})
	}
}

// killAfterCall reports false if the run had fewer system calls, so that h3 was not killed.
func killAfterCall(t testing.TB, call int) bool {
	t.Logf("     replay: .ci/acceptance -run CrashAtEachSystemCall -call %d", call)
	c := newConfiguredHosts(t, hostOptions{ttl: shortTTL})
	victim := newVictim(c, call)
	c.jobs.contend(moment, "h1", "h2")
	if !victim.liveUntilKilled() {
		expect(t, victim.calls.Load() > 50, "the whole run has %d system calls on the state directory", victim.calls.Load())
		return false
	}
	t.Logf("     killed after call %d: %s", call, *victim.lastCall.Load())
	<-victim.process.Done()
	c.options.programs = nil
	c.launch("h3")
	c.awaitVoters(victim.peers, victim.peers...)
	c.awaitReadyz(victim.peers...)
	version, want := c.membership("h3").Configuration, uint64(len(victim.peers)-2)
	expect(t, version == want, "h3 is a voter of version %d, want %d", version, want)
	before := c.token("h1")
	c.kill("h1")
	expectHigherToken(t, before, c.token("h3"))
	value, err := c.Client("h3").Value(t.Context(), "counter", patience)
	c.must(err)
	found, _ := strconv.ParseInt(string(value.Data), 10, 64)
	written := victim.written.Load()
	expect(t, found == written || found == written+1, "the value is %d, and %d was acknowledged", found, written)
	c.jobs.expectSafe()
	return true
}

// victim is the agent of h3 under strace. strace stops the agent after each system call on the
// state directory, and the victim then either continues it or kills it.
type victim struct {
	cluster *cluster

	process  *fleet.Process
	peers    []string // The peers of h1 and h2.
	killAt   int64
	calls    atomic.Int64
	written  atomic.Int64 // The last value whose write was acknowledged.
	lastCall atomic.Pointer[string]
}

func newVictim(c *cluster, killAt int) *victim {
	v, trace := &victim{cluster: c, peers: hosts(3), killAt: int64(killAt)}, c.path("trace")
	c.must(syscall.Mkfifo(trace, 0o600))
	pipe, err := os.OpenFile(trace, os.O_RDWR, 0) // The pipe stays open from one process to the next.
	c.must(err)
	c.t.Cleanup(func() { _ = pipe.Close() })
	go v.follow(bufio.NewScanner(pipe))
	// strace's own option "when" counts the calls of each thread separately, so it cannot be used.
	strace := []string{"strace", "-D", "-f", "-y", "-qq", "-o", trace, "-e", "trace=" + writeCalls, "-e", "inject=" + writeCalls + ":signal=STOP"}
	// The cache of addresses is left out. A timer drives its calls, which would renumber the others.
	for _, file := range []string{"", "id", "state.json", "state.json.next", "checkpoint.json", "checkpoint.json.next", "values.log", "values.log.next"} {
		strace = append(strace, "-P", c.stateFile("h3", file))
	}
	c.options.programs = map[string][]string{"h3": append(strace, c.Command().Path)}
	return v
}

// follow reads the output of strace, in which each line begins with a thread ID.
func (v *victim) follow(trace *bufio.Scanner) {
	for trace.Scan() {
		id, event, _ := strings.Cut(trace.Text(), " ")
		thread, _ := strconv.Atoi(id)
		switch event = strings.TrimSpace(event); {
		case v.isKilled():
		case strings.HasPrefix(event, "--- SIGSTOP"):
			if v.calls.Add(1) == v.killAt {
				killWithTracer(thread)
			} else {
				_ = syscall.Kill(thread, syscall.SIGCONT)
			}
		case strings.Contains(event, v.cluster.StateDir("h3")):
			v.lastCall.Store(new(strings.ReplaceAll(event, v.cluster.StateDir("h3"), "STATE")))
		}
	}
}

// killWithTracer kills the process of a thread, and then strace. If strace survived, it could wait
// forever for the main thread while it keeps the other threads from exiting.
func killWithTracer(thread int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread))
	_ = syscall.Kill(thread, syscall.SIGKILL)
	_, field, _ := strings.Cut(string(status), "TracerPid:")
	var tracer int
	if _, err := fmt.Sscan(field, &tracer); err == nil && tracer > 0 {
		_ = syscall.Kill(tracer, syscall.SIGKILL)
	}
}

func (v *victim) isKilled() bool { return v.calls.Load() >= v.killAt }

// liveUntilKilled takes h3 through a founding, writes of a value, the addition of h4, a clean
// restart and further writes. It returns true as soon as h3 is killed.
func (v *victim) liveUntilKilled() bool {
	v.cluster.found(hosts(3), "h1", "h2")
	v.cluster.configure(hosts(3), "h3")
	v.run()
	if v.killedBefore("the first locks", func() bool { return v.isReady(1) && v.cluster.jobs.holds("h1") > 4 }) || v.killedDuringWrites() {
		return true
	}
	v.peers = hosts(4)
	v.cluster.start(v.peers, "h4")
	v.cluster.reload(v.peers, "h1")
	v.cluster.reload(v.peers, "h2")
	if v.killedBefore("the addition of h4", func() bool { return v.isReady(2) }) {
		return true
	}
	v.cluster.must(v.process.Signal(syscall.SIGTERM))
	if v.killedBefore("the stop", func() bool { return async.IsClosed(v.process.Done()) }) {
		return true
	}
	v.run()
	return v.killedBefore("the restart", func() bool { return v.isReady(2) }) || v.killedDuringWrites()
}

// killedDuringWrites increments a value twice at h1. A partition keeps the writes from h2, so that
// each one needs the log of h3. The partition remains if h3 is killed.
func (v *victim) killedDuringWrites() bool {
	v.cluster.partition([]string{"h1"}, []string{"h2"})
	v.cluster.awaitPartition("h1", "h2")
	ctx, cancel := context.WithCancel(v.cluster.t.Context())
	goal, stopped := v.written.Load()+2, make(chan struct{})
	go func() {
		defer close(stopped)
		for ; v.written.Load() < goal && ctx.Err() == nil; time.Sleep(moment) {
			next := strconv.AppendInt(nil, v.written.Load()+1, 10)
			if _, err := v.cluster.Client("h1").SetValue(ctx, "counter", client.Write{Data: next}, 0); err == nil {
				v.written.Add(1)
			}
		}
	}()
	defer func() { cancel(); <-stopped }()
	if v.killedBefore("the writes", func() bool { return v.written.Load() == goal }) {
		return true
	}
	v.cluster.Faults().Heal()
	return false
}

func (v *victim) run() { v.process = v.cluster.daemon("h3", v.cluster.AgentCommand("h3")) }

func (v *victim) isReady(version uint64) bool {
	node, err := v.cluster.Status(v.cluster.t.Context(), "h3")
	return err == nil && node.Ready && node.Membership.Configuration == version
}

// killedBefore waits until h3 is killed or done returns true, and reports whether h3 was killed.
func (v *victim) killedBefore(what string, done func() bool) bool {
	v.cluster.await(what, func() (string, bool) { return v.process.Stderr(), v.isKilled() || done() })
	return v.isKilled()
}
