//go:build acceptance && linux

package acceptance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

const (
	// holderVariable makes the test binary run runHolder. Its value lists the peers.
	holderVariable = "DMUTEX_TEST_HOLDER"
	// maxLocks is the documented limit of locks that one node holds or waits for.
	maxLocks = 10_000
	// smallQuota is the percentage of a core on which one of three members keeps that many locks.
	smallQuota = 7
	// safeQuota suffices with seven members, and for a garbage collection at the worst time.
	safeQuota = 15
	// collectGarbage is the input that makes the holder start a garbage collection.
	collectGarbage = -1
)

// The tests in this file do not run in parallel with others, which would distort their results.

func TestManyLocksCostLittleCPU(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		const period = 4 * ttl
		_, h := startHolder(t, fleet.Config{Members: fleet.Names(3)})
		var base time.Duration
		for _, locks := range []int{1, 1000, maxLocks} {
			h.wantHeld(locks, locks)
			time.Sleep(ttl) // The holder announces its leases after two seconds.
			before := cpuTime(t, h.Process)
			time.Sleep(period)
			perSecond := (cpuTime(t, h.Process) - before) / (period / time.Second)
			t.Logf("     %d held locks: %.2f %% of a core", locks, 100*perSecond.Seconds())
			if locks == 1 {
				base = perSecond
				continue
			}
			what := fmt.Sprintf("CPU time per second for %d locks, beyond that for one", locks)
			within(t, what, perSecond-base, time.Duration(locks)*15*time.Microsecond)
		}
		h.wantHeld(maxLocks+1, maxLocks)
	})
}

func TestManyLocksSurviveOnASmallQuota(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		c, h := startHolder(t, fleet.Config{Members: fleet.Names(3)})
		h.wantHeld(maxLocks, maxLocks)
		h.awaitGrants(c, "n1", "n2")
		limitCPU(t, h.PID(), smallQuota)
		time.Sleep(4 * ttl)
		h.wantHeld(0, maxLocks)

		t.Log("     n1 crashes and restarts")
		c.kill("n1")
		time.Sleep(ttl)
		c.launch("n1")
		c.awaitReady("n1")
		h.awaitGrants(c, "n1")

		t.Log("     n2 crashes, so every lock depends on a new grant from n1")
		c.kill("n2")
		time.Sleep(3 * ttl)
		h.wantHeld(0, maxLocks)
	})
}

// The remaining four members have no tree quorum for some locks, which then depend on the majority.
func TestManyLocksSurviveWhenSeveralMembersFail(t *testing.T) {
	c, h := startHolder(t, fleet.Config{Members: fleet.Names(7)})
	h.wantHeld(maxLocks, maxLocks)
	h.awaitGrants(c, "n1", "n2", "n3", "n4", "n5", "n6")
	limitCPU(t, h.PID(), safeQuota)
	for _, victims := range [][]string{{"n1", "n2", "n3"}, {"n4", "n5", "n6"}} {
		t.Logf("     %v crash and restart", victims)
		c.kill(victims...)
		time.Sleep(2 * ttl) // The outage outlasts the grants of the victims.
		h.wantHeld(0, maxLocks)
		for _, name := range victims {
			c.launch(name)
		}
		c.awaitReady(victims...)
		h.wantHeld(collectGarbage, maxLocks) // The runtime starts one at least every two minutes.
		h.awaitGrants(c, victims...)
	}
}

// One process holds all leases that an agent allows, with the default TTL.
func TestManyLocksSurviveARestartOfTheirAgent(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3), TTL: proxy.DefaultLeaseTTL})
		locks, err := dmutex.Connect(dmutex.Remote{Addr: c.API("n1")})
		c.must(err)
		leases := make(dmutex.Leases, maxLocks)
		for i := range leases {
			leases[i], err = locks.Mutex(fmt.Sprint(i)).Lock(t.Context())
			c.must(err)
		}
		c.must(c.Shutdown(t.Context(), "n1"))
		c.must(c.Start(t.Context(), "n1"))
		time.Sleep(proxy.DefaultLeaseTTL)
		files, err := os.ReadDir("/proc/self/fd")
		expect(t, err == nil && len(files) < 100, "the process has %d open files (error: %v)", len(files), err)
		lost := slices.DeleteFunc(leases, func(l *dmutex.Lease) bool { return l.Unlock() == nil })
		expect(stall.Timing(t), len(lost) == 0, "%d of %d leases are lost", len(lost), maxLocks)
		c.must(locks.Close(t.Context()))
	})
}

func TestManyLocksWithASlowMember(t *testing.T) {
	c, h := startHolder(t, fleet.Config{Members: fleet.Names(3), Network: fleet.Relays})
	c.Faults().SetAll(func(from, to string) lab.Link {
		if from == "n1" || to == "n1" {
			return lab.Link{Delay: time.Second / 2}
		}
		return lab.Link{}
	})
	began := time.Now()
	h.wantHeld(maxLocks, maxLocks)
	within(t, "the mean time of a call", time.Since(began)/maxLocks, 10*time.Millisecond)
	time.Sleep(4 * ttl)
	h.wantHeld(0, maxLocks)
	if c.grantsAll("n1") {
		t.Error("the slow member has received more Requests than flow control allows")
	}
	c.Faults().SetAll(func(string, string) lab.Link { return lab.Link{} })
	h.awaitGrants(c, "n1")
}

// lockHolder is a process that embeds the last member and holds many locks.
type lockHolder struct {
	*fleet.Process

	t   testing.TB
	in  io.Writer
	out *bufio.Reader
}

// startHolder starts a cluster whose last member is a lockHolder. The other members are agents.
func startHolder(t testing.TB, cfg fleet.Config) (*cluster, *lockHolder) {
	t.Helper()
	c, last := newCluster(t, cfg), len(cfg.Members)-1
	agents, holder := cfg.Members[:last], cfg.Members[last]
	for _, name := range agents {
		c.launch(name)
	}
	var peers []string
	for _, p := range c.Peers(holder) {
		peers = append(peers, p.Name+"="+p.Addr)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), holderVariable+"="+strings.Join(peers, ","), "DMUTEX_STATE="+c.StateDir(holder), "GOMAXPROCS=1")
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	c.must(errors.Join(inErr, outErr))
	h := &lockHolder{Process: c.daemon("the holder", cmd), t: t, in: in, out: bufio.NewReader(out)}
	c.awaitReady(agents...)
	return c, h
}

// wantHeld makes the holder request locks until it has requested total of them, and checks how many
// it holds afterwards.
func (h *lockHolder) wantHeld(total, want int) {
	h.t.Helper()
	var held int
	fmt.Fprintln(h.in, total)
	if _, err := fmt.Fscanln(h.out, &held); err != nil {
		h.t.Fatalf("the holder does not answer: %v", err)
	}
	reporter := h.t
	if held < want { // Leases were lost.
		reporter = stall.Timing(h.t)
	}
	if held != want {
		reporter.Fatalf("the holder has %d locks, want %d", held, want)
	}
}

// awaitGrants waits until each of the given members has granted all locks. It checks meanwhile that
// the holder loses none.
func (h *lockHolder) awaitGrants(c *cluster, members ...string) {
	h.t.Helper()
	began := time.Now()
	for _, name := range members {
		poll.Until(h.t, 40*ttl, name+" has granted all locks", func() bool {
			time.Sleep(ttl / 3) // Counting the locks costs the holder processor time.
			h.wantHeld(0, maxLocks)
			return c.grantsAll(name)
		})
	}
	h.t.Logf("     %v have granted all locks after %v", members, time.Since(began).Round(time.Second))
}

// grantsAll reports whether the metrics of a member show a grant or a queue for all locks.
func (c *cluster) grantsAll(member string) bool {
	resp, err := c.HTTP(member).Get("http://" + c.API(member) + "/metrics")
	c.must(err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	c.must(err)
	return regexp.MustCompile(fmt.Sprintf(`(?m)^dmutex_locks\b.* %d$`, maxLocks)).Match(metrics)
}

// runHolder is the main function of a lockHolder. For each number on standard input, it requests
// locks up to that total and prints how many it holds.
func runHolder(peers string) int {
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.LeaseTTL = 3 * time.Second
	cfg.Peers, _ = dmutex.ParsePeers(strings.Split(peers, ",")) // Start rejects an empty list.
	cfg.Name, cfg.Slog = fmt.Sprint("n", len(cfg.Peers)), slog.Default()
	cfg.StateDir = os.Getenv("DMUTEX_STATE")
	node, err := dmutex.Start(cfg)
	if err == nil {
		err = node.Init(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// Each call of Lease.Context checks the deadline, which would use up much of the quota.
	var leases []context.Context
	for total := 0; ; {
		if _, err := fmt.Scanln(&total); err != nil {
			return 0
		}
		if total == collectGarbage {
			go runtime.GC()
		}
		for len(leases) < total {
			// Without a long hold, a lease survives only short stalls until it has all grants.
			lease, err := node.Mutex(fmt.Sprint("lock-", len(leases)), dmutex.WithLongHold()).Lock(context.Background())
			if err != nil {
				fmt.Fprintln(os.Stderr, err)
				break
			}
			leases = append(leases, lease.Context())
		}
		held := 0
		for _, lease := range leases {
			if lease.Err() == nil {
				held++
			}
		}
		fmt.Println(held)
	}
}
