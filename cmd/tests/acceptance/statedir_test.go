//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testseed"
	"github.com/treequorum/dmutex/transport/x/durable"
)

// The states of the checkpoint file.
const (
	noFile    = "no file"
	halfFile  = "an unfinished file"
	wholeFile = "a whole file"
)

func (c *cluster) stateFile(host, name string) string { return filepath.Join(c.StateDir(host), name) }

func (c *cluster) checkpointState(host string) string {
	if _, err := os.Stat(c.stateFile(host, "checkpoint.json.next")); err == nil {
		return halfFile
	}
	switch text, err := os.ReadFile(c.stateFile(host, "checkpoint.json")); {
	case err != nil:
		return noFile
	case json.Valid(text):
		return wholeFile
	}
	return halfFile
}

// editFile modifies a file in place, because the agent would reject a new file as a copy.
func (c *cluster) editFile(host, name string, edit func([]byte) []byte) {
	c.t.Helper()
	path := c.stateFile(host, name)
	text, err := os.ReadFile(path)
	c.must(err)
	c.must(os.WriteFile(path, edit(text), 0o600))
}

// expectStartupWait checks that an agent has just started without a checkpoint, and that its
// explanation contains the words.
func (c *cluster) expectStartupWait(host, words string) {
	c.t.Helper()
	node, err := c.Status(c.t.Context(), host)
	c.must(err)
	expect(c.t, node.Start != status.CleanStart, "start of %s: %q", host, node.Start)
	waits := node.Membership.Role == status.RoleLearner || c.self(host).StartupWait > 0
	expect(c.t, waits && strings.Contains(node.Start, words), "it waits: %t, and should report %q", waits, words)
}

// killer interrupts restarts. The checkpoint is written or read within a millisecond. A random kill
// would rarely hit that window, so some kills wait for it.
type killer struct {
	cluster *cluster

	random            *rand.Rand
	stopFor, startFor time.Duration // The durations of an undisturbed stop and start.
}

// spin polls without sleeping, to catch states that last less than a timer tick.
func spin(atMost time.Duration, until func() bool) {
	for began := time.Now(); time.Since(began) < atMost && !until(); {
	}
}

func (k *killer) upTo(d time.Duration) time.Duration { return time.Duration(k.random.Int64N(int64(d))) }

// inStop kills an agent after SIGTERM, when the delay has passed or the checkpoint has reached one
// of the given states.
func (k *killer) inStop(host string, after time.Duration, aim ...string) string {
	agent, err := k.cluster.Agent(host)
	k.cluster.must(err)
	k.cluster.must(agent.Signal(syscall.SIGTERM))
	spin(after, func() bool { return slices.Contains(aim, k.cluster.checkpointState(host)) })
	k.cluster.must(agent.Kill())
	if agent.Status() == 0 {
		return ""
	}
	return "in the stop"
}

// inStart restarts an agent, and kills the new process a delay after the checkpoint has reached the
// given state.
func (k *killer) inStart(host, aim string, after time.Duration) string {
	k.cluster.stop(host)
	agent, err := k.cluster.Run(k.cluster.AgentCommand(host))
	k.cluster.must(err)
	spin(k.cluster.options.ttl, func() bool { return k.cluster.checkpointState(host) == aim })
	time.Sleep(after)
	k.cluster.must(agent.Kill())
	return "in the start"
}

// strike kills an agent in one of several ways. It returns the phase that it hit, or an empty
// string if the agent had already exited.
func (k *killer) strike(host string, way int) string {
	switch way % 6 {
	case 0:
		return k.inStop(host, k.upTo(k.stopFor>>k.random.IntN(10))) // The checkpoint is written early in a stop.
	case 1:
		return k.inStop(host, k.cluster.options.ttl, halfFile, wholeFile)
	case 2:
		return k.inStop(host, k.cluster.options.ttl, wholeFile)
	case 3:
		return k.inStart(host, wholeFile, k.upTo(k.startFor))
	case 4:
		return k.inStart(host, noFile, k.upTo(k.startFor/4))
	default:
		k.cluster.stop(host)
		k.cluster.editFile(host, "checkpoint.json", func(text []byte) []byte { return text[:k.random.IntN(len(text)-1)] })
		return "by truncating the file"
	}
}

// try interrupts one restart while a job runs and three others wait, and returns the outcome.
func (k *killer) try(way int) (outcome string) {
	list := hosts(5)
	k.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	host, q := list[0], k.cluster.lineUp(fmt.Sprint("job ", way), list[:4]...)
	where := k.strike(host, way)
	left := k.cluster.checkpointState(host)
	k.cluster.launch(host)
	start := k.cluster.self(host).Start
	expect(k.cluster.t, k.cluster.checkpointState(host) != wholeFile && (left == wholeFile || start != status.CleanStart),
		"%s, ended %s, left %s; the next start: %q, which leaves %s", host, cmp.Or(where, "by itself"), left, start, k.cluster.checkpointState(host))
	time.Sleep(k.cluster.options.ttl * 3 / 2) // If the job has lost its lock, the first waiter starts by then.
	statuses, entries := q.end(k.cluster.t)
	expect(k.cluster.t, overlaps(entries) == 0, "%d overlaps", overlaps(entries))
	for _, waiter := range q.programs[1:] {
		waiter.want(0)
	}
	k.cluster.awaitReadyz(host)
	if where == "" {
		return ""
	}
	return fmt.Sprintf("%s, leaving %s: %q, the job exits with %d", where, left, start, statuses[0])
}

// kill -9 at any moment of a restart never causes two holders. An agent never responds while its
// checkpoint could still be used again.
func TestCrashInRestart(t *testing.T) {
	alone(t, func(t testing.TB) {
		seed := cmp.Or(*firstSeed, testseed.New(t))
		t.Logf("     replay: .ci/acceptance -run CrashInRestart -seed %d", seed)
		c := startConfiguredHosts(t, hostOptions{members: hosts(5), ttl: 2 * shortTTL, roundTrip: *roundTrip})
		k := &killer{cluster: c, random: rand.New(rand.NewPCG(seed, 0))}
		k.cluster.jobs.contend(moment, hosts(5)...)
		began := time.Now()
		k.cluster.stop("h1")
		k.stopFor = time.Since(began)
		k.cluster.launch("h1")
		k.startFor = time.Since(began) - k.stopFor
		t.Logf("     left alone, a stop takes %v and a start %v", k.stopFor, k.startFor)
		outcomes := make(map[string]int)
		for way, hits := 0, 0; hits < *kills; way++ {
			outcome := k.try(way)
			if outcomes[outcome]++; strings.HasPrefix(outcome, "in the") {
				hits++
			}
		}
		for _, outcome := range slices.Sorted(maps.Keys(outcomes)) {
			t.Logf("     %2d times %s", outcomes[outcome], cmp.Or(outcome, "too late"))
		}
		k.cluster.jobs.expectSafe()
	})
}

// sh runs a script in the parent of all state directories.
func (c *cluster) sh(script string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "sh", "-ec", script)
	cmd.Dir = filepath.Dir(c.StateDir("h1"))
	if output, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s: %v: %s", script, err, output)
	}
}

// stateFault damages the state directory of h3. Its function stops that agent, and returns the host
// to start next.
type stateFault struct {
	name, words string
	apply       func(c *cluster) string
}

func stateFaults() []stateFault {
	between := func(before, after, next string) func(*cluster) string {
		return func(c *cluster) string {
			c.sh(before)
			c.stop("h3")
			c.sh(after)
			return next
		}
	}
	return []stateFault{
		{"full", "did not stop cleanly", between("! cat /dev/zero >h3/ballast", "", "h3")},
		{"read-only at the stop", "did not stop cleanly", between("mount -o remount,ro h3", "", "h3")},
		{"read-only at the start", "cannot read and remove", between("", "mount -o remount,ro h3", "h3")},
		{"copied to a second host", "a copy", func(c *cluster) string {
			c.publish([]string{"h1", "h2", spare})
			return between("", "cp -a h3 "+spare, spare)(c)
		}},
		{"with a checkpoint that was already used", "a copy", func(c *cluster) string {
			c.launch(between("", "cp -a h3/checkpoint.json backup", "h3")(c))
			c.expectClean("h3")
			c.kill("h3")
			c.sh("cp -a backup h3/checkpoint.json")
			return "h3"
		}},
		{"from before the last boot", "last boot", func(c *cluster) string {
			c.stop("h3")
			c.editFile("h3", "checkpoint.json", func(text []byte) []byte {
				text = bytes.ReplaceAll(text, []byte(runner.BootID()), []byte("00000000-0000-0000-0000-000000000000"))
				_, members, _ := bytes.Cut(text, []byte(","))
				return durable.AddChecksum(append([]byte("{"), members...))
			})
			return "h3"
		}},
	}
}

// newHostsWithSmallDisk creates hosts of which h3 has a disk of 128 KiB, and respects permissions
// even if the test runs as root.
func newHostsWithSmallDisk(t testing.TB, ttl time.Duration) *cluster {
	t.Helper()
	c := newConfiguredHosts(t, hostOptions{ttl: ttl})
	c.options.programs = map[string][]string{"h3": {"setpriv", "--bounding-set=-all", c.Command().Path}}
	c.sh("mkdir h3; mount -t tmpfs -o size=128k,mode=700 tmpfs h3")
	t.Cleanup(func() { c.must(syscall.Unmount(c.StateDir("h3"), syscall.MNT_DETACH)) })
	return c
}

// An agent that cannot trust its checkpoint reports that, and performs the startup wait.
func TestBadStateDirectory(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for _, m := range stateFaults() {
		t.Run(m.name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c := newHostsWithSmallDisk(t, ttl)
				c.found(hosts(3), hosts(3)...)
				c.awaitReadyz(hosts(3)...)
				q := c.lineUp("job", "h3", "h1")
				next := m.apply(c)
				c.start(hosts(3), next)
				c.expectStartupWait(next, m.words)
				c.lock(next, "next", "--wait", "30s", "--", "true").want(0)
				poll.Until(t, patience, "the waiter's turn", func() bool { return q.journal.has("1", 0) })
				q.programs[0].want(70)
				_, entries := q.end(t)
				expect(t, overlaps(entries) == 0, "%d overlaps", overlaps(entries))
			})
		})
	}
}

// expectRefusal checks that the agent of h3 does not start, and that its message contains the
// advice.
func (c *cluster) expectRefusal(advice string) {
	c.t.Helper()
	p := c.dmutex("h3", append([]string{"agent"}, c.flags("h3")...)...)
	status := p.wait()
	want := 64
	if advice == "space" { // A service manager must keep trying until the disk has room.
		want = 1
	}
	expect(c.t, status == want && strings.Contains(p.output(), advice), "exit status %d: %s", status, p.output())
}

// An agent refuses a state directory that it cannot use, and its advice works.
func TestUnusableStateDirectory(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	edit := func(change func([]byte) []byte) func(*cluster) {
		return func(c *cluster) { c.editFile("h3", "state.json", change) }
	}
	script := func(text string) func(*cluster) { return func(c *cluster) { c.sh(text) } }
	const remove = "mkdir damaged; mv h3/* damaged"
	for name, test := range map[string]struct {
		damage      func(*cluster)
		advice, fix string
	}{
		"truncated":       {edit(func(text []byte) []byte { return text[:len(text)/2] }), "move the files", remove},
		"empty file":      {edit(func([]byte) []byte { return nil }), "move the files", remove},
		"flipped bit":     {edit(flipBitOfCeiling), "move the files", remove},
		"of another node": {script("cp h2/state.json h3"), "give each node its own directory", remove},
		"of another user": {script("chown -R 65534 h3"), "permission", "chown -R 0 h3"},
		"empty and full":  {script("rm h3/*; ! cat /dev/zero >h3/ballast"), "space", "rm h3/ballast"},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				c := newHostsWithSmallDisk(t, shortTTL)
				c.found(hosts(3), hosts(3)...)
				c.jobs.contend(moment, hosts(3)...)
				c.awaitReadyz(hosts(3)...)
				before := c.token("h3")
				c.kill("h3")
				test.damage(c)
				c.expectRefusal(test.advice)
				c.sh(test.fix)
				c.launch("h3")
				c.awaitReadyz("h3")
				c.kill("h1") // From now on each token needs h3.
				expectHigherToken(t, before, c.token("h3"))
				c.jobs.expectSafe()
			})
		})
	}
}

// flipBitOfCeiling changes one digit of the token ceiling, so that the file is still valid JSON.
func flipBitOfCeiling(text []byte) []byte {
	text[regexp.MustCompile(`(?i)"ceiling": \d{3}`).FindIndex(text)[1]] ^= 1
	return text
}

// A member with a full disk keeps granting locks, and warns. It misses a change of the voters, and
// catches up when its disk has room again.
func TestFullDisk(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c, list := newHostsWithSmallDisk(t, shortTTL), hosts(4)
		c.found(hosts(3), hosts(3)...)
		c.jobs.contend(moment, "h1", "h2")
		c.awaitReadyz(hosts(3)...)
		before := c.token("h1")
		c.sh("! cat /dev/zero >h3/ballast")
		c.awaitMembers("h3", "no space left")
		c.kill("h2") // From now on each token needs h3.
		expectHigherToken(t, before, c.token("h1"))

		c.start(list, "h2", "h4")
		c.reload(list, "h1")
		c.awaitVoters(list, "h1", "h2", "h4")
		c.awaitMembers("h1", "Warning: h3 is stuck at an older configuration")
		before = c.token("h1")
		c.sh("rm h3/ballast")
		c.awaitVoters(list, "h3")
		c.awaitReadyz(list...)
		c.kill("h2")
		expectHigherToken(t, before, c.token("h3"))
		c.jobs.expectSafe()
	})
}
