package dmutex

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata" // The machine may have no time zones.

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/x/addrcache"
)

// quietFault is a fault of a disk that only a write reveals. It is "full", "break" or "hang", or
// anything else for a disk that works.
type quietFault struct{ atomic.Value }

func (f *quietFault) apply(op, name string) error {
	if op != "write" && op != "append" {
		return nil
	}
	for f.Load() == "hang" {
		time.Sleep(testTTL / 8)
	}
	if errno, ok := map[any]error{"full": syscall.ENOSPC, "break": syscall.EIO}[f.Load()]; ok {
		return &fs.PathError{Op: "write", Path: name, Err: errno}
	}
	return nil
}

// statusChecker gives a cluster quiet disks, and compares the status of its nodes with what works.
type statusChecker struct {
	*cluster
	quiet  map[string]*quietFault
	probes int
}

func withStatusChecker(t *testing.T, test func(*statusChecker)) {
	t.Helper()
	runCluster(t, options{}, func(_ *testing.T, cl *cluster) {
		c := &statusChecker{cluster: cl, quiet: make(map[string]*quietFault)}
		for _, name := range letters("abcdef") {
			c.replaceDisk(name)
		}
		defer c.do("repair abcdef")
		test(c)
	})
}

func (c *statusChecker) replaceDisk(name string) {
	c.quiet[name] = new(quietFault)
	c.disks[name] = withFault(new(testbed.MemoryDisk), c.quiet[name].apply)
}

// do extends cluster.do by steps for disks, clocks, settings and links. It lets time pass after each
// step.
func (c *statusChecker) do(steps string) {
	c.t.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		words := append(strings.Fields(step), "", "")
		if step == "wait" {
			c.cluster.do(step)
		}
		for _, name := range letters(words[1]) {
			if err := c.step(words[0], name, words[2]); err != nil {
				c.t.Fatalf("%s: %v", step, err)
			}
		}
		time.Sleep(c.ttl / 4)
	}
}

func (c *statusChecker) step(verb, name, arg string) error {
	switch duration, _ := time.ParseDuration(arg); verb {
	case "full", "break", "hang", "repair":
		c.quiet[name].Store(verb)
	case "lose":
		c.hosts.Crash(name)
		c.replaceDisk(name)
	case "clock":
		c.walls[name] = duration
	case "ttl":
		c.ttl = duration
	case "mute", "unmute":
		for _, to := range letters(strings.ReplaceAll(arg, name, "")) {
			c.net.SetCut(name, to, verb == "mute")
		}
	case "wake":
		c.wake(name)
	case "delay":
		c.setDelays(name, duration, letters(strings.ReplaceAll("abcdefx", name, ""))...)
	default:
		return c.cluster.step(verb, name, arg)
	}
	return nil
}

// try runs each kind of operation on a node, and returns the kinds that fail.
func (c *statusChecker) try(n *Node) (failed []string) {
	c.probes++
	name := fmt.Sprint("probe", c.probes)
	run := func(kind string, f func(context.Context) error) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 3*c.ttl)
		defer cancel()
		if f(ctx) != nil {
			failed = append(failed, kind)
		}
	}
	run("lock", func(ctx context.Context) error {
		return n.Mutex(name).Do(ctx, func(context.Context, *Lease) error { return nil })
	})
	if failed != nil {
		return failed
	}
	run("token", func(ctx context.Context) error { _, err := nextToken(ctx, n, 3*c.ttl); return err })
	run("value", func(ctx context.Context) error { return n.Mutex(name).Update(ctx, increment) })
	run("peek", func(ctx context.Context) error { _, err := n.Mutex(name).Peek(ctx); return err })
	run("job", func(ctx context.Context) error {
		_, err := n.Mutex(name).DoOnce(ctx, Schedule{Period: "1s"}, func(context.Context, *Lease) error { return nil })
		return err
	})
	return failed
}

// examine checks that the status of each running node is true, and returns the statuses by name. It
// reads all of them before it tries any operation, because a write reveals the fault of a disk.
func (c *statusChecker) examine() map[string]status.Cluster {
	c.t.Helper()
	all := make(map[string]status.Cluster)
	for name, n := range c.hosts.Running() {
		all[name], _ = n.Inspect(c.t.Context())
	}
	// A client that has just learned of a change may use the previous configuration for 2T (R43).
	time.Sleep(2 * c.ttl)
	for name, s := range all {
		failed := c.try(c.at(name))
		locks := !slices.Contains(failed, "lock")
		admitted := len(problem.Select(s.Warnings, problem.Outage)) > 0 || strings.Contains(s.Summary, "the clock of "+name)
		for lie, told := range map[string]bool{
			"the health is wrong about locks": locks == (s.Health == status.HealthCritical),
			"Available is wrong":              locks != s.Available,
			"it is ready":                     !locks && s.Ready,
			"it does not say what fails":      locks && failed != nil && (!admitted || s.Health == status.HealthPassing),
			"it claims an outage":             failed == nil && len(problem.Select(s.Warnings, problem.Outage)) > 0,
			"a member is starting":            slices.ContainsFunc(s.Members, func(m status.Member) bool { return m.State == status.StateStarting }),
		} {
			if told {
				c.t.Errorf("%s: %s: %v fail, and the status is %s", name, lie, failed, statusText(&s))
			}
		}
	}
	return all
}

// statusText returns all sentences of a status.
func statusText(s *status.Cluster) string {
	return fmt.Sprintf("%s: %s\n%s", s.Health, s.Summary,
		strings.Join(slices.Concat(s.Membership.Pending, sentences(problem.Select(s.Warnings, problem.Warning)), []string{fmt.Sprint(s.Reason)}), "\n"))
}

// Each phrase belongs to one cause, and must not appear in a status without that cause.
func phrasesOfCauses() []string {
	return []string{
		"dmutex recover", "free some space", "check the disk", "not writable", "does not finish", "stuck", "other settings",
		"synchronize the clocks", "dmutex values", "too slowly", "cannot finish starting", "locks can be acquired in", "no answer from",
	}
}

func TestStatusNamesTheCause(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const three, five = "found abc abc, client x abc, wait, ", "found abcde abcde, client x abc, wait, "
	const noValues = "writes of values, jobs and fencing tokens can fail"
	type wants = map[string]string // the phrases, separated by "|", that each group of nodes shows
	for cause, test := range map[string]struct {
		steps, cure string
		want        wants
	}{
		"none":               {three + "wait", "wait", wants{"abcx": "passing"}},
		"a majority is down": {three + "kill ab", "run ab abc", wants{"cx": "critical|until a or b is up|no answer from a, b"}},
		"a partition":        {three + "cut c", "heal c", wants{"c": "critical|reaches no other member|no answer from a, b", "abx": "warning|c is down"}},
		"a partition in one direction": {
			three + "mute c abx", "unmute c abx", wants{"c": "critical|no answer from a, b", "abx": "warning|c is down"},
		},
		"a crash in the startup wait": {three + "kill b, run b abc, probe, kill bc", "run bc abc", wants{"ax": "critical|no answer from b, c"}},
		"one full disk":               {three + "full a", "repair a", wants{"abcx": "warning|on a, the state directory is not writable|free some space"}},
		"two full disks": {
			three + "full ab", "repair ab",
			wants{"abcx": "warning|on a, the state directory is not writable|on b, the|free some space|" + noValues},
		},
		"a broken disk, and a member down": {
			three + "break a, kill b", "repair a, run b abc",
			wants{"acx": "warning|b is down|on a, the state directory is not writable|check the disk|" + noValues},
		},
		"hanging disks": {
			three + "hang ab", "repair ab", wants{"abcx": "warning|on a, the state directory is not writable: a write|on b, the|does not finish|check the disk|" + noValues},
		},
		"restarts on full disks": {
			three + "full ab, kill ab, run ab abc", "repair ab", wants{"abcx": "warning|not writable|free some space|" + noValues},
		},
		"a member misses a change": {
			five + "full c, lose a, run a abcde", "repair c", wants{
				"c":     "critical|it is stuck at an older configuration|on c, the state directory is not writable|free some space",
				"abdex": "warning|c is stuck at an older configuration|on c, the state directory is not writable|free some space",
			},
		},
		"a longer lease TTL on full disks": {
			three + "kill abcx, full ab, ttl - 4s, run abc abc, client x abc", "repair ab",
			wants{"abcx": "critical|a and b cannot grant locks|a cannot finish starting|not writable|free some space"},
		},
		"another lease TTL": {
			three + "kill c, ttl - 2s, run c abc", "ttl - 3s, kill c, run c abc",
			wants{"c": "critical|a and b have other settings", "abx": "warning|c has other settings"},
		},
		"a lost majority": {
			three + "lose ab, run ab abc", "", wants{"abcx": "critical|a, b have lost their state directories|dmutex recover"},
		},
		"a lost directory, and a member down": {
			three + "kill b, lose a, run a abc", "run b abc",
			wants{"cx": "critical|a waits to become a voter|until b is up|no answer from b", "a": "critical|until b is up"},
		},
		"a missing founder": {
			"found ab abc, client x abc", "found c abc", wants{
				"ab": "critical|the first start waits for c", "x": "critical|a and b wait to become voters|no answer from c",
			},
		},
		"a learner": {
			three + "run d abcd", "set abc abcd", wants{"d": "warning|not a voter yet", "abc": "warning|A change of the members is in progress", "x": "passing"},
		},
		"a learner on a full disk": {
			three + "cut d, run d abcd, full d, heal d", "repair d, set abc abcd",
			wants{"d": "critical|has not joined a cluster yet|on d, the state directory is not writable|free some space"},
		},
		"no state directories": {"fixed abc abc, client x abc", "", wants{"abcx": "warning|no fencing tokens, values or jobs"}},
		"a wrong clock": {
			"clock a 1h, " + three + "wait", "clock a 0s, run a abc",
			wants{"abcx": "warning|the clock of a is 1h0m0s ahead of the members|synchronize the clocks"},
		},
		"the wrong clock of a client": {
			"clock x -1h, " + three + "wait", "clock x 0s, client x abc",
			wants{"x": "warning|the clock of x is 1h0m0s behind the members|synchronize the clocks", "abc": "passing"},
		},
		"clocks that disagree": {
			"clock a 1h, " + three + "kill b", "clock a 0s, run ab abc",
			wants{"acx": "warning|the clocks of the members disagree|synchronize the clocks|jobs and values with an expiry fail"},
		},
		"a slow link": {
			three + "delay x 600ms, wake x", "delay x 10ms", wants{"x": "a answers too slowly for the lease TTL", "abc": "passing"},
		},
		"a link that becomes slow during a rest": {three + "wait, delay x 300ms", "delay x 10ms", wants{"abcx": "passing"}},
		"a link too slow for values": {
			three + "delay x 800ms, wake x", "delay x 10ms", wants{"x": "warning|a answers too slowly|values and jobs fail", "abc": "passing"},
		},
		"a link too slow for locks": {
			three + "delay x 1300ms, wake x", "delay x 10ms", wants{"x": "critical|a answers too slowly", "abc": "passing"},
		},
	} {
		t.Run(cause, func(t *testing.T) {
			withStatusChecker(t, func(c *statusChecker) {
				for steps := range strings.SplitSeq(test.steps, ", probe, ") {
					c.do(steps)
					if !strings.HasSuffix(test.steps, steps) {
						c.requestSome("ax")
					}
				}
				time.Sleep(4 * c.ttl)
				all := c.examine()
				for names, want := range test.want {
					for _, name := range letters(names) {
						c.wantPhrases(new(all[name]), want)
					}
				}
				if test.cure != "" {
					c.do(test.cure + ", wait, wait")
					c.wantPassing()
				}
			})
		})
	}
}

// requestSome makes the nodes request locks from all members, so that they learn which are
// starting.
func (c *statusChecker) requestSome(names string) {
	for _, name := range letters(names) {
		for _, lock := range letters("123456") {
			if lease, err := c.at(name).Mutex(lock).TryLock(c.t.Context()); err == nil {
				mustUnlock(c.t, lease)
			}
		}
	}
}

// wantPhrases checks that a status has the given phrases, and none that belongs to another cause.
func (c *statusChecker) wantPhrases(s *status.Cluster, want string) {
	c.t.Helper()
	text := statusText(s)
	for phrase := range strings.SplitSeq(want, "|") {
		if !strings.Contains(text, phrase) {
			c.t.Errorf("%s does not say %q: %s", s.Name, phrase, text)
		}
	}
	for _, phrase := range phrasesOfCauses() {
		if strings.Contains(text, phrase) && !strings.Contains(want, phrase) {
			c.t.Errorf("%s says %q, which belongs to another cause: %s", s.Name, phrase, text)
		}
	}
}

func (c *statusChecker) wantPassing() {
	c.t.Helper()
	for name, s := range c.examine() {
		if s.Health != status.HealthPassing || !s.Ready {
			c.t.Errorf("%s after the repair: %s", name, statusText(&s))
		}
	}
}

// In the middle of a change, the disks leave some members at the previous configuration.
func TestStatusIsTrueIfDisksFailDuringAChange(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, peers := range []string{"abcd", "ab"} {
		for delay := 4 * oneWay; delay <= 8*oneWay; delay += oneWay {
			withStatusChecker(t, func(c *statusChecker) {
				c.do("found abc abc, client x abc, run d abcd, wait")
				for _, name := range letters("abc") {
					if err := c.at(name).SetPeers(peersOf(peers)); err != nil {
						c.t.Fatal(err)
					}
				}
				time.Sleep(delay)
				c.do("full bc, wait")
				c.examine()
			})
		}
	}
}

// The node has made no request, so only the inspection reveals that the members are starting.
func TestNoLockIsAvailableWhileAMajorityStarts(t *testing.T) {
	withStatusChecker(t, func(c *statusChecker) {
		c.do("found abc abc, wait, kill ab, run ab abc")
		s, _ := c.at("c").Inspect(c.t.Context())
		if c.wantPhrases(&s, "warning|locks can be acquired in"); s.Available {
			t.Error("locks are available, want that they are not")
		}
	})
}

func TestStatusNamesAFullStore(t *testing.T) {
	testsize.SkipUnlessFull(t)
	withStatusChecker(t, func(c *statusChecker) {
		c.do("found ab ab, client x ab, wait, stop a")
		preload(t, c.disk("a"), "a", node.DefaultLimits().Values, "v")
		c.do("run a ab, wait")
		for _, s := range c.examine() {
			c.wantPhrases(&s, "warning|a has no room for further values|dmutex values|repair or remove any voter|values under new names fail")
		}
	})
}

func TestNodeThatRefusesCallsIsCritical(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for want, refuse := range map[string]func(*Node){
		"limit of callers": func(n *Node) {
			for i := 1; i < node.DefaultLimits().Calls; i++ {
				go func() { _, _ = n.Mutex("held").Lock(context.Background()) }()
			}
		},
		"shutting down": func(n *Node) { go func() { _ = n.Close(context.Background()) }() },
	} {
		withStatusChecker(t, func(c *statusChecker) {
			c.do("found a a, client x a, wait")
			mustLock(c.t, c.at("x").Mutex("held"))
			refuse(c.at("x"))
			time.Sleep(oneWay)
			s, _ := c.at("x").Inspect(c.t.Context())
			c.wantPhrases(&s, "critical|"+want)
			if failed := c.try(c.at("x")); s.Ready || s.Available || !slices.Contains(failed, "lock") {
				t.Errorf("%v fail, and the status is %+v; want no lock, and a node that is not ready", failed, s)
			}
		})
	}
}

func TestStatusNamesAFailedHandshake(t *testing.T) {
	withStatusChecker(t, func(c *statusChecker) {
		c.do("found abc abc, wait, kill c")
		for _, name := range letters("bc") { // The cause for b is outdated, because b answers.
			c.at("a").net.PeerMismatch(transport.MismatchError{Kind: transport.MismatchName, Peer: name})
		}
		c.at("b").net.PeerMismatch(transport.MismatchError{Kind: transport.MismatchName, Peer: "c", Inbound: true})
		c.do("wait")
		c.wantWarning("a", "this node cannot connect to c: ")
		c.wantWarning("b", "")
		c.do("wait")
		c.wantWarning("a", "")
	})
}

// The status is true under any combination of faults, and passing after their repair.
func TestStatusIsTrueUnderRandomFaults(t *testing.T) {
	for seed := range testsize.Of[uint64](2, 12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withStatusChecker(t, func(c *statusChecker) { c.suffer(rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func (c *statusChecker) suffer(random *rand.Rand) {
	peers := "abcde"[:3+random.IntN(3)]
	steps := []string{"found " + peers + " " + peers, "client x " + peers, "wait"}
	c.do(strings.Join(steps, ", "))
	defer func() { c.t.Log(strings.Join(steps, ", ")) }()
	lost := false
	for range 1 + random.IntN(7) {
		name := letters(peers)[random.IntN(len(peers))]
		step := []string{
			"kill @", "kill @, run @ #", "full @", "break @", "hang @", "cut @", "mute @ " + letters(peers + "x")[random.IntN(len(peers)+1)],
			"lose @, run @ #", "run f #f, set @ #f", "run f #f, set # #f", "wait",
		}[random.IntN(11)]
		stops := strings.HasPrefix(step, "kill") || strings.HasPrefix(step, "lose")
		switch {
		case stops && c.quiet[name].Load() == "hang", lost && strings.HasPrefix(step, "lose"):
			continue
		case strings.Contains(step, "set") && len(c.hosts.Running()) <= len(peers), strings.Contains(step, "set") && c.at("f") != nil:
			continue
		case stops && c.at(name).Status().Membership.Role != status.RoleVoter:
			continue
		}
		lost = lost || strings.HasPrefix(step, "lose")
		steps = append(steps, strings.NewReplacer("@", name, "#", peers).Replace(step))
		c.do(steps[len(steps)-1])
	}
	time.Sleep(5 * c.ttl)
	for name, s := range c.examine() {
		for _, m := range s.Members {
			faulty := slices.Contains([]any{"full", "break", "hang"}, c.quiet[m.Name].Load())
			blames := func(p status.Problem) bool { return slices.Contains(p.Members, m.Name) }
			if m.Responds() && faulty != slices.ContainsFunc(withCode(s.Warnings, problem.DiskFailing), blames) {
				c.t.Errorf("%s is wrong about the disk of %s: %s", name, m.Name, statusText(&s))
			}
		}
	}
	if c.at("f") != nil {
		peers += "f"
	}
	c.net.SetAll(testbed.Link{Delay: oneWay})
	c.do("repair " + peers + ", heal " + peers + ", unmute " + peers + " " + peers + "x")
	for _, name := range letters(peers) {
		if err := c.at(name).SetPeers(peersOf(peers)); errors.Is(err, ErrClosed) {
			c.do("run " + name + " " + peers)
		}
	}
	c.do("wait, wait")
	c.wantPassing()
}

// withCode returns the problems that have a code.
func withCode(all []status.Problem, code string) []status.Problem {
	return slices.DeleteFunc(slices.Clone(all), func(p status.Problem) bool { return p.Code != code })
}

// The issuer fails for one member. Every status warns before that member's certificate expires.
func TestFailingRenewalIsInTheStatus(t *testing.T) {
	withPrograms(t, "renewal", func(t *testing.T, progs *tlsPrograms) {
		var failsFor atomic.Value
		progs.runMembers(func(name string) Credentials {
			return Certificates(progs.asking(func() (*tls.Certificate, error) {
				if failsFor.Load() == name {
					return nil, errors.New("the issuer is down")
				}
				return issueFor(progs.ca, name+".members.test", testca.ValidFor(10*time.Minute)), nil
			}), byDNSName)
		})
		want := func(count int) {
			t.Helper()
			for _, n := range progs.members() {
				c, _ := n.Inspect(t.Context())
				if len(withCode(c.Warnings, problem.RenewalFailed)) != count || strings.Count(c.Summary, "no valid certificate") != count {
					t.Errorf("%s is %s: %s; want %d warnings about the renewal", c.Name, c.Health, c.Summary, count)
				}
			}
			if got := snapshot(progs.members()[0]).Warnings; len(withCode(got, problem.RenewalFailed)) != count {
				t.Errorf("the metrics have %q, want %d", got, count)
			}
		}
		failsFor.Store(progs.members()[0].Name())
		time.Sleep(9 * time.Minute)
		want(1)
		failsFor.Store("")
		time.Sleep(time.Minute)
		want(0)
		progs.takeWarnings()
	})
}

// No node of this cluster has a logger.
func TestStatusHasTheProblemsOfOtherMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, options{members: 3}).startEach(func(c *Config) { c.Logger = nil })
		defer cl.close()
		want := func(code, text string) {
			t.Helper()
			time.Sleep(3 * testTTL)
			c, _ := cl.node(1).Inspect(t.Context())
			if got := withCode(c.Warnings, code); (len(got) > 0) != (text != "") || !strings.Contains(c.Summary, text) {
				t.Errorf("got %q and %q, want %q", c.Summary, got, text)
			}
		}
		cl.net.SetCut("n02", "n03", true)
		want(problem.MemberDown, "n02 reports that n03 does not answer")
		cl.net.SetCut("n02", "n03", false)
		want(problem.MemberDown, "")
		cl.node(2).net.Deliver(node.Message{Type: node.MsgRequest, From: "x", To: "n02", FromIncarnation: node.Incarnation{Start: 1}, Timestamp: math.MaxInt64})
		want(problem.InvalidMessages, "n02 drops invalid messages")
		cl.start("x", func(c *Config) { c.Role, c.MaxClockDrift = RoleClient, 0.05 })
		want(problem.ClientMismatch, "x runs with other settings")
	})
}

// awaitProblem waits until the status of a node has a problem.
func awaitProblem(t *testing.T, n *Node, code string) {
	t.Helper()
	testutil.Eventually(t, "the problem "+code, func() bool { return len(withCode(n.Status().Warnings, code)) > 0 })
}

// The name server is too slow for the start, and then has a new address, which cannot be saved.
func TestProblemsWithSavedAddresses(t *testing.T) {
	t.Parallel()
	addr := freePeers(t, 1)[0].Addr
	_, port, _ := net.SplitHostPort(addr)
	dns := newNameServer(map[string]string{"h1.example": "127.0.0.1"})
	var moved atomic.Bool
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = "a", []Peer{{"a", "h1.example:" + port}}, t.TempDir()
	cfg.inputs().Disk = withFault(new(testbed.MemoryDisk), func(op, name string) error {
		return map[bool]error{true: syscall.EIO}[moved.Load() && op == "write" && strings.Contains(name, addrcache.File)]
	})
	cfg.inputs().Lookup = func(ctx context.Context, addr string) ([]netip.AddrPort, error) {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < time.Second {
			return nil, context.DeadlineExceeded
		}
		return dns.lookup(ctx, addr)
	}
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "the saved address", func() bool { return len(cfg.savedAddresses()[cfg.Peers[0].Addr]) > 0 })
	moved.Store(true)
	dns.hosts.Store(&map[string]string{"h1.example": "127.0.0.2"})
	n = restartNode(t, n, cfg)
	defer closeAll(t, []*Node{n})
	awaitProblem(t, n, problem.AddressMoved)
	awaitProblem(t, n, problem.AddressesUnsaved)
}

func TestIncidentsHaveCodes(t *testing.T) {
	for code, provoke := range map[string]func(*cluster){
		problem.JobTime: func(cl *cluster) {
			for _, period := range []string{"daily UTC", "daily Asia/Tokyo"} {
				_, _ = cl.at("a").Mutex("j").DoOnce(cl.t.Context(), Schedule{Period: period}, func(context.Context, *Lease) error { return nil })
			}
		},
		problem.HoldersOmitted: func(cl *cluster) {
			for i := range 2000 {
				lease := mustLock(cl.t, cl.at("a").Mutex(fmt.Sprint(i)))
				time.AfterFunc(testTTL, func() { _ = lease.Unlock() })
			}
		},
	} {
		runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
			provoke(cl)
			if time.Sleep(2 * time.Minute); !strings.Contains(cl.log.String(), "reason="+code) {
				t.Errorf("the log lacks the code %s", code)
			}
		})
	}
}

// A firewall that drops packets looks like a dead host, and an embedded node may serve no API.
func TestErrorsOfAFirstStartNameTheCure(t *testing.T) {
	runCluster(t, options{steps: "run abc abc, wait"}, func(t *testing.T, cl *cluster) {
		wantError(t, cl.at("a").Ready(), ErrNotReady, "Node.Init")
		cl.do("cut a, wait")
		wantError(t, cl.at("a").Ready(), ErrNotReady, "no answer on TCP port ")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantError(t, cl.at("a").Init(ctx), ErrNoQuorum, "does not answer on TCP port ", "firewalls")
	})
}
