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
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex/status"
)

// What a state folder has of a process's memory.
const (
	noFile    = "no file"
	halfFile  = "an unfinished file"
	wholeFile = "a whole file"
)

func (s *site) memory(host string) string {
	switch text, err := os.ReadFile(s.path(host, "checkpoint.json")); {
	case err != nil:
		return noFile
	case json.Valid(text):
		return wholeFile
	}
	return halfFile
}

// editMemory writes in place: another file would be refused as a copy, whatever it says.
func (s *site) editMemory(host string, edit func([]byte) []byte) {
	s.t.Helper()
	path := s.path(host, "checkpoint.json")
	text, err := os.ReadFile(path)
	s.must(err)
	s.must(os.WriteFile(path, edit(text), 0o600))
}

// expectQuarantine expects that an agent has just started from scratch, and says why in these words.
func (s *site) expectQuarantine(host, words string) {
	s.t.Helper()
	m := s.self(host)
	always(s.t, m.Start != status.CleanStart, "start of %s: %q", host, m.Start)
	agent, err := s.Agent(host)
	s.must(err)
	expect(s.t, m.StartupWait > 0 && strings.Contains(m.Start, words), "it grants in %v, and is to say %q; its log:\n%s",
		m.StartupWait, words, agent.Stderr())
}

// killer cuts restarts short. The file is written and read within a millisecond, which chance alone
// would hardly ever hit, so some kills wait for it.
type killer struct {
	*site

	random            *rand.Rand
	stopFor, startFor time.Duration // how long they take when left alone
}

// spin is for moments that a sleep would miss.
func spin(atMost time.Duration, until func() bool) {
	for began := time.Now(); time.Since(began) < atMost && !until(); {
	}
}

func (k *killer) upTo(d time.Duration) time.Duration { return time.Duration(k.random.Int64N(int64(d))) }

// inStop kills an agent some time after SIGTERM, at the latest when its folder has what is aimed at.
func (k *killer) inStop(host string, after time.Duration, aim ...string) string {
	agent, err := k.Agent(host)
	k.must(err)
	k.must(agent.Signal(syscall.SIGTERM))
	spin(after, func() bool { return slices.Contains(aim, k.memory(host)) })
	k.must(agent.Kill())
	if agent.Status() == 0 {
		return ""
	}
	return "in the stop"
}

// inStart stops an agent, and kills the next one some time after its folder has what is aimed at.
func (k *killer) inStart(host, aim string, after time.Duration) string {
	k.stop(host)
	agent, err := k.Run(k.AgentCommand(host))
	k.must(err)
	spin(k.ttl, func() bool { return k.memory(host) == aim })
	time.Sleep(after)
	k.must(agent.Kill())
	return "in the start"
}

// strike ends an agent in one of several ways, and returns where that fell; nothing if it came too late.
func (k *killer) strike(host string, way int) string {
	switch way % 6 {
	case 0:
		return k.inStop(host, k.upTo(k.stopFor>>k.random.IntN(10))) // most of a stop comes after the file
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
		k.editMemory(host, func(text []byte) []byte { return text[:k.random.IntN(len(text)-1)] })
		return "by a cut of the file"
	}
}

// try cuts one restart short, under a job and three waiters, and returns what came of it.
func (k *killer) try(way int) (outcome string) {
	list := hosts(5)
	k.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	host, q := list[0], k.lineUp(fmt.Sprint("job ", way), list[:4]...)
	where := k.strike(host, way)
	left := k.memory(host)
	k.launch(host)
	start := k.self(host).Start
	always(k.t, k.memory(host) != wholeFile && (left == wholeFile || start != status.CleanStart),
		"%s, ended %s, left %s; the next start: %q, which leaves %s", host, cmp.Or(where, "by itself"), left, start, k.memory(host))
	time.Sleep(k.ttl * 3 / 2) // until the first waiter runs, if the job has lost its lock
	statuses, entries := q.end(k.t)
	expect(k.t, overlaps(entries) == 0 && slices.Equal(statuses[1:], []int{0, 0, 0}), "%d overlaps, exit statuses %v", overlaps(entries), statuses)
	k.awaitReadyz(host)
	if where == "" {
		return ""
	}
	return fmt.Sprintf("%s, leaving %s: %q, the job exits with %d", where, left, start, statuses[0])
}

// kill -9 at any moment of a restart makes no two holders, and no agent answers while its file could be used again.
func TestCrashInRestart(t *testing.T) {
	alone(t, func(t testing.TB) {
		seed := cmp.Or(*firstSeed, uint64(rand.Uint32()))
		t.Logf("     replay: .ci/acceptance -run CrashInRestart -seed %d", seed)
		k := &killer{random: rand.New(rand.NewPCG(seed, 0))}
		k.site = startSite(t, setup{ttl: 2 * shortTTL, state: true, roundTrip: *roundTrip}, hosts(5))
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

// sh runs a script in the folder that has all state folders.
func (s *site) sh(script string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	cmd.Dir = s.dir
	if said, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, said)
	}
}

// mishap is what happens to the state folder of h3. It stops that agent, and returns the host that starts next.
type mishap struct {
	name, words string
	happen      func(s *site) string
}

func mishaps() []mishap {
	between := func(before, after, next string) func(*site) string {
		return func(s *site) string {
			s.sh(before)
			s.stop("h3")
			s.sh(after)
			return next
		}
	}
	return []mishap{
		{"full", "cannot write", between("! cat /dev/zero >h3/ballast", "", "h3")},
		{"read-only at the stop", "cannot write", between("mount -o remount,ro h3", "", "h3")},
		{"read-only at the start", "cannot write", between("", "mount -o remount,ro h3", "h3")},
		{"of another user", "cannot use", between("", "chown -R 65534:65534 h3; chmod 700 h3", "h3")},
		{"of another node", "cannot use", func(s *site) string {
			s.stop("h3", "h2")
			s.sh("cp -a h2/. h3")
			s.launch("h2")
			return "h3"
		}},
		{"copied to a second host", "a copy", func(s *site) string {
			s.publish([]string{"h1", "h2", spare})
			return between("", "cp -a h3 "+spare, spare)(s)
		}},
		{"restored after it was used", "a copy", func(s *site) string {
			s.launch(between("", "cp -a h3 backup", "h3")(s))
			s.expectClean("h3")
			s.kill("h3")
			s.sh("cp -a backup/. h3")
			return "h3"
		}},
		{"from before the last boot", "last boot", func(s *site) string {
			s.stop("h3")
			s.editMemory("h3", func(text []byte) []byte {
				return bytes.ReplaceAll(text, []byte(runner.BootID()), []byte("00000000-0000-0000-0000-000000000000"))
			})
			return "h3"
		}},
	}
}

// An agent whose state folder cannot be trusted says so, and starts with a quarantine.
func TestBadStateFolder(t *testing.T) {
	needsHosts(t)
	t.Parallel()
	for _, m := range mishaps() {
		t.Run(m.name, func(t *testing.T) {
			check(t, func(t testing.TB) {
				s := newSite(t, setup{ttl: ttl, state: true})
				s.programs = map[string][]string{"h3": {"setpriv", "--bounding-set=-all", s.Command().Path}} // or root could read anything
				s.sh("mkdir h3; mount -t tmpfs -o size=64k,mode=700 tmpfs h3")
				t.Cleanup(func() { s.must(syscall.Unmount(s.path("h3"), syscall.MNT_DETACH)) })
				s.start(hosts(3), hosts(3)...)
				s.awaitReadyz(hosts(3)...)
				q := s.lineUp("job", "h3", "h1")
				next := m.happen(s)
				s.start(hosts(3), next)
				s.expectQuarantine(next, m.words)
				s.lock(next, "next", "--wait", "30s", "--", "true").want(0)
				waitFor(t, "the waiter's turn", func() bool { return q.journal.has("1", 0) })
				q.programs[0].want(70)
				_, entries := q.end(t)
				expect(t, overlaps(entries) == 0, "%d overlaps", overlaps(entries))
			})
		})
	}
}
