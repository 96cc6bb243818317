//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// A client holds a lock for a minute while another client waits for it. Meanwhile each of five
// members is killed and restarted in turn, as soon as the previous one has finished its startup
// wait and "dmutex members --ok-to-stop" permits it.
func TestRolling(t *testing.T) {
	const holdFor = time.Minute
	check(t, func(t testing.TB) {
		clients := []string{"client1", "client2"}
		c := &contest{journal: newJournal(t), cluster: startCluster(t, fleet.Config{Members: fleet.Names(5), Others: clients, Flags: func(name string) []string {
			if strings.HasPrefix(name, "client") {
				return []string{"--client"}
			}
			return nil
		}})}
		for _, client := range clients {
			c.cluster.launch(client)
			c.cluster.awaitReady(client)
		}
		begin := time.Now()
		c.holder = c.cluster.hold("client1", "job", c.journal)
		c.waiter = c.cluster.lock("client2", "job", c.journal.worker("waiter", 10)...)
		for i := 0; time.Since(begin) < holdFor-5*time.Second; i++ {
			member := c.cluster.Nodes()[i%5]
			c.cluster.dmutex(member, "members", "--ok-to-stop", "--wait", "10s").want(0)
			c.cluster.kill(member)
			c.cluster.launch(member)
			c.cluster.awaitReady(member)
			t.Logf("ok   restart %d: member %s ready again %.1f s after the start of the lease", i+1, member, time.Since(begin).Seconds())
		}
		time.Sleep(max(0, holdFor-time.Since(begin)))
		c.holder.holds(begin)
		if err := c.holder.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		c.turns()
		count := overlaps(c.journal.entries(t))
		expect(t, count == 0, "overlaps %d", count)
	})
}

// Every node shows the holder and the waiters of a lock. A killed member is marked in the tree, and
// a lock without a quorum lists the missing members.
func TestCommandsShowHoldersAndFailures(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startContest(startSeven(t), contestOptions{waiterTicks: 100_000})
		see := func(agent string, want int, words []string, args ...string) (output string) {
			poll.Until(t, patience, fmt.Sprintf("%q in %v at %s", words, args, agent), func() bool {
				p := c.cluster.dmutex(agent, args...)
				status := p.wait()
				output = p.output()
				for _, word := range words {
					if !strings.Contains(output, word) {
						return false
					}
				}
				return status == want
			})
			return output
		}
		began := time.Now()
		for _, agent := range c.cluster.Nodes() {
			see(agent, 0, []string{"n1 ", "n7 ", fmt.Sprint(c.holder.PID()), fmt.Sprint(c.waiter.PID())}, "locks", "job")
		}
		t.Logf("ok   holder and waiter, with node and pid, seen from each of %d nodes in %.2f s", len(c.cluster.Nodes()), time.Since(began).Seconds())
		killed := time.Now()
		c.cluster.kill("n3")
		see("n1", 0, []string{"n3 [x] down"}, "tree", "job")
		within(t, "kill -9 of a member shows in tree", time.Since(killed), 2*time.Second)
		c.cluster.kill("n2", "n4", "n5", "n6")
		output := see("n1", 69, []string{"cannot be acquired: n2, n3, n4, n5, n6 are missing; it is enough if "}, "locks", "job")
		t.Logf("ok   %s", output[strings.LastIndex(output, "\n")+1:])
	})
}

// An agent that cannot start explains why.
func TestBadConfigurationsAreExplained(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3)})
		var peers []string
		for _, p := range c.Peers("n1") {
			peers = append(peers, p.Name+"="+p.Addr)
		}
		list := strings.Join(peers, ",")
		for _, try := range []struct {
			what, want string
			args       []string
		}{
			{"a port that is taken", c.address("n1"), []string{"--name", "n1", "--peers", list, "--api", "127.0.0.1:0", "--state", t.TempDir()}},
			{"no state directory", "add --state", []string{"--name", "n1", "--peers", list, "--api", "127.0.0.1:0"}},
			{"a state directory in use", "another node", []string{"--name", "n1", "--peers", "n1=127.0.0.1:1", "--api", "127.0.0.1:0", "--state", c.StateDir("n1")}},
			{"an API port that is taken", c.API("n1"), []string{"--dev", "--api", c.API("n1")}},
			{"a list without oneself", "x", []string{"--name", "x", "--peers", list, "--api", "127.0.0.1:0"}},
			{"a name twice", "twice", []string{"--name", "n1", "--peers", list + ",n2=127.0.0.1:1", "--api", "127.0.0.1:0"}},
			{"no peers", "peers", []string{"--name", "n1", "--api", "127.0.0.1:0"}},
			{"an API for everybody", "loopback", []string{"--dev", "--api", "0.0.0.0:0"}},
		} {
			p := c.dmutex("", append([]string{"agent"}, try.args...)...)
			status := p.wait()
			expect(t, status != 0 && strings.Contains(p.output(), try.want), "%s: exit %d: %s", try.what, status, p.output())
		}
	})
}
