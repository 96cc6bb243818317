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

func (s *site) stateFile(host, name string) string { return filepath.Join(s.StateDir(host), name) }

func (s *site) checkpointState(host string) string {
	if _, err := os.Stat(s.stateFile(host, "checkpoint.json.next")); err == nil {
		return halfFile
	}
	switch text, err := os.ReadFile(s.stateFile(host, "checkpoint.json")); {
	case err != nil:
		return noFile
	case json.Valid(text):
		return wholeFile
	}
	return halfFile
}

// editFile modifies a file in place, because the agent would reject a new file as a copy.
func (s *site) editFile(host, name string, edit func([]byte) []byte) {
	s.t.Helper()
	path := s.stateFile(host, name)
	text, err := os.ReadFile(path)
	s.must(err)
	s.must(os.WriteFile(path, edit(text), 0o600))
}

// expectStartupWait checks that an agent has just started without a checkpoint, and that its
// explanation contains the words.
func (s *site) expectStartupWait(host, words string) {
	s.t.Helper()
	node, err := s.Status(s.t.Context(), host)
	s.must(err)
	expect(s.t, node.Start != status.CleanStart, "start of %s: %q", host, node.Start)
	waits := node.Membership.Role == status.RoleLearner || s.self(host).StartupWait > 0
	expect(s.t, waits && strings.Contains(node.Start, words), "it waits: %t, and should report %q", waits, words)
}

// killer interrupts restarts. The checkpoint is written or read within a millisecond. A random kill
// would rarely hit that window, so some kills wait for it.
type killer struct {
	*site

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
	agent, err := k.Agent(host)
	k.must(err)
	k.must(agent.Signal(syscall.SIGTERM))
	spin(after, func() bool { return slices.Contains(aim, k.checkpointState(host)) })
	k.must(agent.Kill())
	if agent.Status() == 0 {
		return ""
	}
	return "in the stop"
}

// inStart restarts an agent, and kills the new process a delay after the checkpoint has reached the
// given state.
func (k *killer) inStart(host, aim string, after time.Duration) string {
	k.stop(host)
	agent, err := k.Run(k.AgentCommand(host))
	k.must(err)
	spin(k.ttl, func() bool { return k.checkpointState(host) == aim })
	time.Sleep(after)
	k.must(agent.Kill())
	return "in the start"
}

// strike kills an agent in one of several ways. It returns the phase that it hit, or an empty
// string if the agent had already exited.
func (k *killer) strike(host string, way int) string {
	switch way % 6 {
	case 0:
		return k.inStop(host, k.upTo(k.stopFor>>k.random.IntN(10))) // The checkpoint is written early in a stop.
	case 1:
		return k.inStop(host, k.ttl, halfFile, wholeFile)
	case 2:
		return k.inStop(host, k.ttl, wholeFile)
	case 3:
		return k.inStart(host, wholeFile, k.upTo(k.startFor))
	case 4:
		return k.inStart(host, noFile, k.upTo(k.startFor/4))
	default:
		k.stop(host)
		k.editFile(host, "checkpoint.json", func(text []byte) []byte { return text[:k.random.IntN(len(text)-1)] })
		return "by truncating the file"
	}
}

// try interrupts one restart while a job runs and three others wait, and returns the outcome.
func (k *killer) try(way int) (outcome string) {
	list := hosts(5)
	k.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	host, q := list[0], k.lineUp(fmt.Sprint("job ", way), list[:4]...)
	where := k.strike(host, way)
	left := k.checkpointState(host)
	k.launch(host)
	start := k.self(host).Start
	expect(k.t, k.checkpointState(host) != wholeFile && (left == wholeFile || start != status.CleanStart),
		"%s, ended %s, left %s; the next start: %q, which leaves %s", host, cmp.Or(where, "by itself"), left, start, k.checkpointState(host))
	time.Sleep(k.ttl * 3 / 2) // If the job has lost its lock, the first waiter starts by then.
	statuses, entries := q.end(k.t)
	expect(k.t, overlaps(entries) == 0, "%d overlaps", overlaps(entries))
	for _, waiter := range q.programs[1:] {
		waiter.want(0)
	}
	k.awaitReadyz(host)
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
		k := &killer{random: rand.New(rand.NewPCG(seed, 0))}
		k.site = startSite(t, setup{ttl: 2 * shortTTL, roundTrip: *roundTrip}, hosts(5))
		k.jobs.contend(moment, hosts(5)...)
		began := time.Now()
		k.stop("h1")
		k.stopFor = time.Since(began)
		k.launch("h1")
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
		k.jobs.expectSafe()
	})
}

// sh runs a script in the parent of all state directories.
func (s *site) sh(script string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	cmd.Dir = filepath.Dir(s.StateDir("h1"))
	if output, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, output)
	}
}

// stateFault damages the state directory of h3. Its function stops that agent, and returns the host
// to start next.
type stateFault struct {
	name, words string
	apply       func(s *site) string
}

func stateFaults() []stateFault {
	between := func(before, after, next string) func(*site) string {
		return func(s *site) string {
			s.sh(before)
			s.stop("h3")
			s.sh(after)
			return next
		}
	}
	return []stateFault{
		{"full", "did not stop cleanly", between("! cat /dev/zero >h3/ballast", "", "h3")},
		{"read-only at the stop", "did not stop cleanly", between("mount -o remount,ro h3", "", "h3")},
		{"read-only at the start", "cannot read and remove", between("", "mount -o remount,ro h3", "h3")},
		{"copied to a second host", "a copy", func(s *site) string {
			s.publish([]string{"h1", "h2", spare})
			return between("", "cp -a h3 "+spare, spare)(s)
		}},
		{"with a checkpoint that was already used", "a copy", func(s *site) string {
			s.launch(between("", "cp -a h3/checkpoint.json backup", "h3")(s))
			s.expectClean("h3")
			s.kill("h3")
			s.sh("cp -a backup h3/checkpoint.json")
			return "h3"
		}},
		{"from before the last boot", "last boot", func(s *site) string {
			s.stop("h3")
			s.editFile("h3", "checkpoint.json", func(text []byte) []byte {
				text = bytes.ReplaceAll(text, []byte(runner.BootID()), []byte("00000000-0000-0000-0000-000000000000"))
				_, members, _ := bytes.Cut(text, []byte(","))
				return durable.AddChecksum(append([]byte("{"), members...))
			})
			return "h3"
		}},
	}
}

// newSiteWithSmallDisk creates a site in which h3 has a disk of 128 KiB, and respects permissions
// even if the test runs as root.
func newSiteWithSmallDisk(t testing.TB, ttl time.Duration) *site {
	t.Helper()
	s := newSite(t, setup{ttl: ttl})
	s.programs = map[string][]string{"h3": {"setpriv", "--bounding-set=-all", s.Command().Path}}
	s.sh("mkdir h3; mount -t tmpfs -o size=128k,mode=700 tmpfs h3")
	t.Cleanup(func() { s.must(syscall.Unmount(s.StateDir("h3"), syscall.MNT_DETACH)) })
	return s
}

// An agent that cannot trust its checkpoint reports that, and performs the startup wait.
func TestBadStateDirectory(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for _, m := range stateFaults() {
		t.Run(m.name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				s := newSiteWithSmallDisk(t, ttl)
				s.found(hosts(3), hosts(3)...)
				s.awaitReadyz(hosts(3)...)
				q := s.lineUp("job", "h3", "h1")
				next := m.apply(s)
				s.start(hosts(3), next)
				s.expectStartupWait(next, m.words)
				s.lock(next, "next", "--wait", "30s", "--", "true").want(0)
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
func (s *site) expectRefusal(advice string) {
	s.t.Helper()
	p := s.dmutex("h3", append([]string{"agent"}, s.flags("h3")...)...)
	status := p.wait()
	want := 64
	if advice == "space" { // A service manager must keep trying until the disk has room.
		want = 1
	}
	expect(s.t, status == want && strings.Contains(p.output(), advice), "exit status %d: %s", status, p.output())
}

// An agent refuses a state directory that it cannot use, and its advice works.
func TestUnusableStateDirectory(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	edit := func(change func([]byte) []byte) func(*site) {
		return func(s *site) { s.editFile("h3", "state.json", change) }
	}
	script := func(text string) func(*site) { return func(s *site) { s.sh(text) } }
	const remove = "mkdir damaged; mv h3/* damaged"
	for name, test := range map[string]struct {
		damage      func(*site)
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
				s := newSiteWithSmallDisk(t, shortTTL)
				s.found(hosts(3), hosts(3)...)
				s.jobs.contend(moment, hosts(3)...)
				s.awaitReadyz(hosts(3)...)
				before := s.token("h3")
				s.kill("h3")
				test.damage(s)
				s.expectRefusal(test.advice)
				s.sh(test.fix)
				s.launch("h3")
				s.awaitReadyz("h3")
				s.kill("h1") // From now on each token needs h3.
				expectHigherToken(t, before, s.token("h3"))
				s.jobs.expectSafe()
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
		s, list := newSiteWithSmallDisk(t, shortTTL), hosts(4)
		s.found(hosts(3), hosts(3)...)
		s.jobs.contend(moment, "h1", "h2")
		s.awaitReadyz(hosts(3)...)
		before := s.token("h1")
		s.sh("! cat /dev/zero >h3/ballast")
		s.awaitMembers("h3", "no space left")
		s.kill("h2") // From now on each token needs h3.
		expectHigherToken(t, before, s.token("h1"))

		s.start(list, "h2", "h4")
		s.reload(list, "h1")
		s.awaitVoters(list, "h1", "h2", "h4")
		s.awaitMembers("h1", "Warning: h3 is stuck at an older configuration")
		before = s.token("h1")
		s.sh("rm h3/ballast")
		s.awaitVoters(list, "h3")
		s.awaitReadyz(list...)
		s.kill("h2")
		expectHigherToken(t, before, s.token("h3"))
		s.jobs.expectSafe()
	})
}
