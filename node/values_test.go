package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/mutant"
	"github.com/treequorum/dmutex/node/lab/mutant/mutanttest"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// clockError is G in these tests.
const clockError = oneT

// valueCluster returns a cluster of n voters with state directories.
func valueCluster(tb testing.TB, n int) *cluster {
	tb.Helper()
	return mutatedValueCluster(tb, n, "")
}

// mutatedValueCluster is like valueCluster, for voters that have the named mutant.
func mutatedValueCluster(tb testing.TB, n int, bug string) *cluster {
	tb.Helper()
	c := emptyClusterWith(tb, n, func(cfg *Config) {
		cfg.Limits.ClockError, cfg.Limits.Values = clockError, 300
		mutant.Enable(cfg, bug)
	})
	c.run(2 * oneT)
	c.reset()
	return c
}

// holder is a lease that uses the value of its lock.
type holder struct {
	*cluster
	name string
	call CallID
}

// acquire waits until the named node holds a lock.
func (c *cluster) acquire(name, lock string) holder {
	c.tb.Helper()
	return c.awaitLease(name, c.lock(name, lock))
}

// awaitLease waits until a call holds its lock.
func (c *cluster) awaitLease(name string, call CallID) holder {
	c.tb.Helper()
	c.await(name, 4*oneT, func(e *Event) bool { return e.Type == EventAcquired && e.Call == call })
	c.mustAcquire(name, call)
	return holder{c, name, call}
}

// await runs the cluster until a node has emitted a matching event, or until d has passed. It
// returns the event, or nil.
func (c *cluster) await(name string, d Duration, match func(*Event) bool) *Event {
	c.tb.Helper()
	for end := c.now.Add(d); ; c.run(Millisecond) {
		if i := slices.IndexFunc(c.events[name], func(e Event) bool { return match(&e) }); i >= 0 {
			return &c.events[name][i]
		}
		if c.now >= end {
			return nil
		}
	}
}

// result starts an operation, and waits up to d for its result. It returns nil if there is none.
func (c *cluster) result(name string, d Duration, start func(Values, Instant)) *value.Result {
	c.tb.Helper()
	c.events[name] = slices.DeleteFunc(c.events[name], func(e Event) bool { return e.Type == EventValue })
	start(c.nodes[name].Values(), c.clock(name))
	c.collect(name)
	if e := c.await(name, d, func(e *Event) bool { return e.Type == EventValue }); e != nil {
		return e.Value
	}
	return nil
}

func (h holder) read() *value.Result {
	h.tb.Helper()
	return h.result(h.name, 2*oneT, func(v Values, now Instant) { v.Read(now, h.call, value.SpaceUser) })
}

// write waits up to d for the result.
func (h holder) write(next value.Value, d Duration) *value.Result {
	h.tb.Helper()
	return h.result(h.name, d, func(v Values, now Instant) { v.Write(now, h.call, value.SpaceUser, next) })
}

// must returns the value of a successful result.
func (c *cluster) must(result *value.Result) value.Value {
	c.tb.Helper()
	if result == nil || result.Failure != 0 {
		c.tb.Fatalf("got the result %+v, want a success", result)
	}
	return result.Value
}

// set writes a value under a lease of its own.
func (c *cluster) set(name, lock string, v value.Value) {
	c.tb.Helper()
	h := c.acquire(name, lock)
	c.must(h.read())
	c.must(h.write(v, 2*oneT))
	c.unlock(name, h.call)
}

// get reads the data of lock L under a lease of its own, and writes the value back.
func (c *cluster) get(name string) string {
	c.tb.Helper()
	h := c.acquire(name, lockL)
	defer c.unlock(name, h.call)
	return c.must(h.write(c.must(h.read()), 2*oneT)).Data
}

// abandon reads lock L at the given members, and then stores a value only at the node itself.
func (c *cluster) abandon(name, readAt string, v value.Value) {
	c.tb.Helper()
	h := c.acquire(name, lockL)
	c.only(readAt)
	c.must(h.read())
	c.only(name)
	h.write(v, oneT/16)
	c.unlock(name, h.call)
}

// only drops the requests of package value, except for those to the members with the given letters.
// It drops all catch-ups, so that the other members miss the writes for good.
func (c *cluster) only(members string) {
	c.filter = func(m *Message) verdict {
		if m.Type == MsgValue && (m.Value.CatchUp || !strings.Contains(members, m.To)) {
			return drop
		}
		return pass
	}
}

func (c *cluster) scan(name string, q value.Query) *value.Result {
	c.tb.Helper()
	return c.result(name, 2*oneT, func(v Values, now Instant) { v.Scan(now, q) })
}

// expiring returns a value that expires after d. Without errors, the wall clocks show the true
// time.
func (c *cluster) expiring(data string, d Duration) value.Value {
	return value.Value{Data: data, Expires: int64(c.now.Add(d))}
}

// restart crashes the named nodes at the same time, and waits for the end of their startup wait.
func (c *cluster) restart(names ...string) {
	c.tb.Helper()
	for _, name := range names {
		c.syncing[name] = false
		c.start(name)
	}
	c.run(2 * oneT)
}

// setWall gives the wall clock of a node an error.
func (c *cluster) setWall(name string, off Duration) {
	c.nodes[name].SetWallClock(c.clock(name), int64(c.now.Add(off)))
	c.collect(name)
}

// wantStory checks that a story ends as wanted. In the instrumented build, it also checks that the
// story ends differently with each mutant.
func wantStory(t *testing.T, members int, want string, story func(*cluster) string, mutants ...string) {
	t.Helper()
	if got := story(valueCluster(t, members)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if !mutant.Instrumented() {
		return
	}
	for _, m := range mutants {
		if story(mutatedValueCluster(t, members, m)) == want {
			t.Errorf("the story does not catch the mutant %v", m)
		}
	}
}

func TestStoriesCatchMutants(t *testing.T) {
	testsize.SkipUnlessFull(t)
	mutanttest.Run(t, `^TestV\d+_|^TestR32_ClientThatClaims|^TestR\d+_Story`)
}

// outcome describes a result for wantStory.
func outcome(r *value.Result) string {
	switch {
	case r == nil:
		return "no result"
	case r.Failure != 0:
		return strings.TrimSpace(fmt.Sprint(r.Failure, " ", strings.Join(r.Members, "")))
	}
	return "ok " + r.Value.Data
}

// Members a and b are a majority of version 1. Their replies do not finish a write if that of b
// names version 2, because other voters may have copied the records of b before the write arrived.
func TestV1_RepliesOfDifferentVersionsDoNotAddUp(t *testing.T) {
	wantStory(t, 3, "no result", func(c *cluster) string {
		h := c.acquire("a", lockL)
		c.must(h.read())
		c.must(h.write(c.expiring("old", oneT), oneT))
		var late []Message
		c.filter = func(m *Message) verdict {
			if m.Type == MsgValue && m.Value.Kind == value.Store && m.To == "b" {
				late = append(late, *m)
			}
			return pass
		}
		c.syncing["b"], c.syncing["c"] = true, true
		h.write(c.expiring("new", oneT), oneT/16)
		reply := Message{
			Type: MsgValueReply, From: "b", To: "a", FromIncarnation: c.nodes["b"].env.inc, Fingerprint: c.nodes["b"].env.fingerprint, TTL: oneT,
			Cluster: late[0].Cluster, Directory: c.disks["b"].Membership.Directory, Version: 2,
			Value: &value.Message{Kind: value.StoreReply, Round: late[0].Value.Round},
		}
		return outcome(c.result("a", oneT/16, func(_ Values, now Instant) { c.nodes["a"].Step(now, reply) }))
	}, "StoredUnderAnyVersion")
}

func TestV2_BallotsAndFencingTokensShareOneSequence(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "x"})
	ballot := c.logs["a"][0].Ballot
	h := c.acquire("b", lockL)
	token := c.token("b", h.call, oneT/8)
	c.must(h.write(c.must(h.read()), oneT))
	if next := c.logs["b"][0].Ballot; token <= ballot || next <= token {
		t.Errorf("got ballot %d, token %d and ballot %d, want rising numbers", ballot, token, next)
	}
}

func TestV3_ReadHidesAnUnfinishedWrite(t *testing.T) {
	wantStory(t, 3, `"" ""`, func(c *cluster) string {
		c.abandon("c", "abc", c.expiring("failed", 2*oneT))
		c.only("ab")
		first := c.get("a")
		c.only("bc")
		return fmt.Sprintf("%q %q", first, c.get("b"))
	}, "NoWriteBack", "WriteBackIfDifferent")
}

func TestV3_ExpiredValueDoesNotReturnWhenTheClocksGoBack(t *testing.T) {
	wantStory(t, 3, `"" ""`, func(c *cluster) string {
		c.set("a", lockL, c.expiring("x", oneT))
		c.run(oneT)
		first := c.get("a")
		for _, name := range letters(3) {
			c.setWall(name, -clockError)
		}
		c.run(oneT / 2)
		return fmt.Sprintf("%q %q", first, c.get("b"))
	}, "ExpiryNotWritten")
}

// The numbers are those in docs/internals/PROTOCOL.md.
func TestV3_RoundsOfEachOperation(t *testing.T) {
	c := valueCluster(t, 3)
	c.only("ab")
	wantRounds := func(what string, want int, operation func()) {
		t.Helper()
		c.reset()
		operation()
		if _, byType := c.count(); byType[MsgValueReply] != want {
			t.Errorf("%s takes %d rounds, want %d", what, byType[MsgValueReply], want)
		}
	}
	var h holder
	wantRounds("a lock with a token", 0, func() { h = c.acquire("a", lockL); c.token("a", h.call, oneT) })
	wantRounds("a first read", 2, func() { c.must(h.write(c.must(h.read()), oneT)) })
	wantRounds("a second read", 0, func() { c.must(h.write(c.must(h.read()), oneT)) })
	wantRounds("a further write", 1, func() { c.must(h.write(c.expiring("x", oneT), oneT)) })
	wantRounds("a write with a later expiry", 1, func() { c.must(h.write(c.expiring("y", 100*oneT), oneT)) })
	c.unlock("a", h.call)
	wantRounds("an update", 2, func() { c.set("a", lockL, c.expiring("z", 100*oneT)) })
	wantRounds("a new value", 2, func() { c.set("a", lockM, value.Value{Data: "forever"}) })
}

func TestV4_FinishedWriteSurvivesAPowerFailure(t *testing.T) {
	wantStory(t, 3, "durable", func(c *cluster) string {
		h := c.acquire("a", lockL)
		c.must(h.read())
		c.must(h.write(value.Value{Data: "old"}, oneT))
		for _, name := range letters(3) {
			c.syncing[name] = true
		}
		if h.write(value.Value{Data: "durable"}, oneT/2) == nil {
			c.must(c.result("a", oneT/16, func(Values, Instant) { c.finishAppend("a"); c.finishAppend("b") }))
		}
		c.restart(letters(3)...)
		return c.get("c")
	}, "StoredBeforeSynced", "LogIgnored")
}

// rivalWrite stores a record at all members, as a second holder with a higher ballot would.
func (c *cluster) rivalWrite(data string) {
	c.tb.Helper()
	r := *c.logs["a"][0]
	r.Ballot, r.Value = r.Ballot+10, value.Value{Data: data}
	for _, name := range letters(3) {
		c.requestAsClient(name, &value.Message{Kind: value.Store, Records: []*value.Record{&r}})
	}
}

// requestAsClient delivers a request of package value from a node that is no voter.
func (c *cluster) requestAsClient(to string, request *value.Message) {
	c.tb.Helper()
	c.nodes[to].Step(c.clock(to), Message{
		Type: MsgValue, From: "x", To: to, FromIncarnation: Incarnation{Start: 1}, Fingerprint: c.nodes[to].env.fingerprint,
		Cluster: c.nodes[to].env.latest().Cluster, Value: request,
	})
	c.collect(to)
}

func TestV5_HolderThatFindsALaterWriteLosesItsLease(t *testing.T) {
	wantStory(t, 3, "conflict, lost true, rival", func(c *cluster) string {
		h := c.acquire("a", lockL)
		c.must(h.read())
		c.must(h.write(value.Value{Data: "first"}, oneT))
		c.rivalWrite("rival")
		result := outcome(h.write(value.Value{Data: "second"}, oneT))
		lost := c.event("a", EventLost, h.call) != nil
		c.unlock("a", h.call)
		return fmt.Sprintf("%s, lost %v, %s", result, lost, c.get("b"))
	}, "StoredBelowMark", "ConflictIgnored")
}

func TestV5_HolderKeepsWritingAfterMembersRestart(t *testing.T) {
	wantStory(t, 3, "ok second", func(c *cluster) string {
		h := c.acquire("a", lockL)
		c.must(h.read())
		c.must(h.write(value.Value{Data: "first"}, oneT))
		c.run(oneT)
		c.restart("b")
		c.restart("c")
		return outcome(h.write(value.Value{Data: "second"}, oneT))
	}, "NoNewBallot")
}

func TestV6_OneWrongClockDoesNotEndAValue(t *testing.T) {
	wantStory(t, 3, "x", func(c *cluster) string {
		c.set("a", lockL, c.expiring("x", 100*oneT))
		c.setWall("b", 1000*oneT)
		c.run(oneT)
		return c.get("b")
	}, "ExpiryByOwnClock")
}

// The two members that are up cannot tell which of their clocks is right.
func TestV6_ReadFailsIfTheClocksLeaveTheExpiryOpen(t *testing.T) {
	wantStory(t, 3, "clocks disagree, clocks disagree, ok forever", func(c *cluster) string {
		c.run(10 * oneT)
		c.set("a", lockL, c.expiring("x", oneT))
		c.set("a", lockM, value.Value{Data: "forever"})
		c.crash("c")
		c.setWall("b", -10*oneT)
		c.run(4 * oneT)
		return fmt.Sprintf("%s, %s, %s", outcome(c.acquire("a", lockL).read()), outcome(c.scan("a", value.Query{Lock: lockL})), outcome(c.acquire("a", lockM).read()))
	}, "LateClockTrusted")
}

// With one member down, the time that a majority has reached is that of the clock that is behind. A
// value whose lifetime counts from that time would vanish when the third member returns.
func TestV6_NoExpiryIsSetWhileTheClocksDisagree(t *testing.T) {
	wantStory(t, 3, "clocks disagree, clocks disagree, ok old", func(c *cluster) string {
		c.run(10 * oneT)
		c.set("a", lockL, c.expiring("old", 100*oneT))
		c.crash("c")
		c.setWall("b", -10*oneT)
		c.run(2 * oneT)
		_, failure := c.nodes["a"].Values().Time(c.clock("a"))
		h := c.acquire("a", lockL)
		c.must(h.read())
		refused := h.write(c.expiring("new", -5*oneT), 2*oneT)
		return fmt.Sprintf("%v, %s, %s", failure, outcome(refused), outcome(h.write(c.must(h.read()), oneT)))
	})
}

// The caller of a Read counts the lifetime of its next value from the members' time.
func TestV6_ReadWaitsForTheWallClocks(t *testing.T) {
	c := valueCluster(t, 3)
	h := c.acquire("a", lockL)
	c.filter = func(m *Message) verdict {
		if m.Type == MsgKeepAliveAck {
			return drop
		}
		return pass
	}
	for i := range c.nodes["a"].env.peers {
		c.nodes["a"].env.peers[i].wallAt = 0
	}
	early := c.result("a", oneT/16, func(v Values, now Instant) { v.Read(now, h.call, value.SpaceUser) })
	c.filter = nil
	if late := c.result("a", oneT/2, func(Values, Instant) {}); early != nil || outcome(late) != "ok " {
		t.Errorf("got %q without the clocks and %q with them, want a result only with them", outcome(early), outcome(late))
	}
}

// fill writes count values of the maximum size, at changing majorities. It returns the lock names.
func (c *cluster) fill(count int) []string {
	c.tb.Helper()
	var locks []string
	for i := range count {
		at := []string{"ab", "bc", "ca"}[i%3]
		c.only(at)
		locks = append(locks, fmt.Sprintf("L%03d", i))
		c.set(at[:1], locks[i], value.Value{Data: strings.Repeat("x", value.MaxData)})
	}
	c.filter = nil
	return locks
}

// list returns the names of the locks that have a value.
func (c *cluster) list(name string, space value.Space) []string {
	c.tb.Helper()
	var locks []string
	for q := (value.Query{Space: space}); ; {
		page := c.scan(name, q)
		c.must(page)
		for _, r := range page.Records {
			locks = append(locks, r.Lock)
		}
		if q.After = page.Next; q.After == "" {
			return locks
		}
	}
}

func TestV8_ScanMergesThePagesOfAMajority(t *testing.T) {
	c := valueCluster(t, 3)
	want := c.fill(130)
	c.set("a", want[0], value.Value{})
	h := c.acquire("a", "job")
	c.must(c.result("a", oneT, func(v Values, now Instant) { v.Read(now, h.call, value.SpaceJob) }))
	c.must(c.result("a", oneT, func(v Values, now Instant) { v.Write(now, h.call, value.SpaceJob, value.Value{Data: "ran"}) }))
	c.crash("c")
	c.start("a") // A scan does not wait for the end of the startup wait.
	c.start("b")
	c.start("client")
	if got := c.list("client", value.SpaceUser); !slices.Equal(got, want[1:]) || !c.nodes["a"].member.starting {
		t.Errorf("got the values of %v, want those of %v during the startup wait", got, want[1:])
	}
	if got := c.list("client", value.SpaceJob); !slices.Equal(got, []string{"job"}) {
		t.Errorf("got the jobs %v, want only job", got)
	}
	c.crash("b")
	if got := outcome(c.scan("client", value.Query{Lock: want[1]})); got != "no quorum" {
		t.Errorf("without a majority, a scan gives %q, want no quorum", got)
	}
}

func TestV9_ValuesSurviveTheReplacementOfAllMembers(t *testing.T) {
	wantStory(t, 3, "60 values", func(c *cluster) string {
		c.fill(60)
		c.only("abcdef")
		for _, name := range []string{"d", "e", "f"} {
			c.join(name, []string{"d", "e", "f"})
		}
		c.setPeers([]string{"d", "e", "f"}, letters(3)...)
		c.run(16 * oneT)
		c.wantVoters("def", "d", "e", "f")
		for _, name := range letters(4) {
			c.crash(name)
		}
		c.reset()
		c.restart("e", "f")
		if _, byType := c.count(); byType[MsgValue] != 0 {
			t.Errorf("a restart causes %d value messages, want none", byType[MsgValue])
		}
		return fmt.Sprint(len(c.list("e", value.SpaceUser)), " values")
	}, "NoTransfer")
}

func TestV9_TransferWaitsForTheLog(t *testing.T) {
	wantStory(t, 3, "true false", func(c *cluster) string {
		c.fill(1)
		c.join("d", letters(4))
		c.run(oneT)
		c.syncing["d"] = true
		c.setPeers(letters(4), letters(3)...)
		c.run(4 * oneT)
		before := c.nodes["d"].Status(c.clock("d")).Copying
		if before {
			c.wantPending("d", "d is copying the values of the locks, and the next step waits until a majority has done so")
		}
		c.finishAppend("d")
		return fmt.Sprint(before, c.nodes["d"].Status(c.clock("d")).Copying)
	}, "TransferNotSynced")
}

// Only the proposer and d can write version 2. The other two voters could still finish a write
// under version 1.
func TestV9_TransferWaitsForSourcesThatNameTheVersion(t *testing.T) {
	wantStory(t, 3, "true", func(c *cluster) string {
		c.join("d", letters(4))
		c.run(2 * oneT)
		c.filter = func(m *Message) verdict {
			if m.Membership != nil && m.Membership.Kind == membership.Hello && m.Membership.Configuration.Version == 2 {
				for _, name := range letters(3) {
					c.stuck[name] = c.disks[name].Membership.Configuration.Version == 1
				}
			}
			return pass
		}
		c.setPeers(letters(4), letters(3)...)
		c.run(4 * oneT)
		c.wantVoters("abcd", "d")
		return fmt.Sprint(c.nodes["d"].Status(c.clock("d")).Copying)
	}, "TransferFromAnyVersion")
}

// Each wrong Store raises the ceilings by one step, until they cover its ballot. A new voter must
// not need as many attempts to copy that record.
func TestV9_HighBallotDoesNotDelayTheTransfer(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "x"})
	high := *c.logs["a"][0]
	high.Ballot += 100 * maxCeilingJump
	c.logs["a"][0] = &high
	for range 110 {
		c.rivalWrite("wrong")
		c.run(Millisecond)
	}
	c.join("d", letters(4))
	c.setPeers(letters(4), letters(3)...)
	c.run(6 * oneT)
	c.wantVoters("abcd", "d")
	if s := c.nodes["d"].Status(c.clock("d")); s.Copying || s.Values != 1 {
		t.Errorf("d has %d values and Copying is %v, want a complete transfer", s.Values, s.Copying)
	}
}

func TestV10_MembersWithoutDirectoriesRefuseAtOnce(t *testing.T) {
	c := readyCluster(t, 3, nil)
	h, began := c.acquire("a", lockL), c.now
	got := outcome(h.read()) + ", " + outcome(c.scan("a", value.Query{Lock: lockL}))
	if want := "no state directory ab, no state directory ab"; got != want || c.now > began.Add(10*Millisecond) {
		t.Errorf("got %q after %d ns, want %q at once", got, c.now.Sub(began), want)
	}
}

func TestV10_FailedDisksStopValuesButNotLocks(t *testing.T) {
	c := valueCluster(t, 3)
	h := c.acquire("a", lockL)
	c.must(h.read())
	c.full["b"] = true
	c.must(h.write(value.Value{Data: "first"}, oneT))
	c.full["c"] = true
	if got := outcome(h.write(value.Value{Data: "second"}, oneT/16)); got != "disk failed bc" || !c.nodes["b"].Status(c.clock("b")).DiskFailing {
		t.Errorf("got %q, want the failed disks of b and c at once", got)
	}
	c.full["c"] = false
	c.run(oneT / 2)
	c.must(h.write(c.must(h.read()), oneT))
	c.crash("c")
	if got := outcome(h.write(value.Value{Data: "third"}, 2*oneT)); got != "disk failed b" || c.event("a", EventLost, h.call) != nil {
		t.Errorf("got %q, want the failed disk of b, and no lost lease", got)
	}
}

func TestV10_FullTableRefusesOnlyNewKeys(t *testing.T) {
	c := valueCluster(t, 3)
	for i := range 300 {
		r := &value.Record{Lock: fmt.Sprint(i), Ballot: 1}
		c.logs["a"], c.logs["b"] = append(c.logs["a"], r), append(c.logs["b"], r)
	}
	c.restart("a", "b")
	if got := outcome(c.acquire("a", lockL).read()); got != "full ab" {
		t.Errorf("a new key gives %q, want full at a and b", got)
	}
	c.set("b", "7", value.Value{Data: "y"})
}

// If only some members refused the Store, the caller would be told that the store is full, and the
// value would appear nevertheless.
func TestV10_TableThatFillsUpAfterTheReadAcceptsTheWrite(t *testing.T) {
	c := valueCluster(t, 3)
	for i := range 299 {
		r := &value.Record{Lock: fmt.Sprint(i), Ballot: 1}
		c.logs["a"], c.logs["b"] = append(c.logs["a"], r), append(c.logs["b"], r)
	}
	c.restart("a", "b")
	h := c.acquire("a", lockL)
	c.must(h.read())
	c.set("b", "last", value.Value{Data: "y"})
	c.must(h.write(c.expiring("x", oneT), oneT))
}

func TestV10_StoreWithAHugeBallotDoesNotBlockTheValue(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "x"})
	huge := *c.logs["a"][0]
	huge.Ballot = MaxToken - 10
	c.logs["a"][0] = &huge
	c.rivalWrite("wrong")
	c.run(oneT)
	if got := c.get("b"); got != "x" {
		t.Errorf("got %q, want x", got)
	}
}

// A burst of value messages would push the KeepAlives out of the queue of a connection, and the
// node would lose all its leases.
func TestV10_OperationsBeyondTheLimitWait(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const leases, limit = 300, 256
	c := valueCluster(t, 3)
	var calls []CallID
	for i := range leases {
		calls = append(calls, c.lock("a", unrotated(i, 3)))
	}
	c.run(oneT / 4)
	rounds := map[uint64]bool{}
	c.filter = func(m *Message) verdict {
		if m.Type == MsgValue && !m.Value.CatchUp {
			rounds[m.Value.Round] = true
			return drop
		}
		return pass
	}
	for _, call := range calls {
		c.nodes["a"].Values().Read(c.clock("a"), call, value.SpaceUser)
		c.collect("a")
	}
	c.unlock("a", calls[0])        // This operation has started, so it makes room for another one.
	c.unlock("a", calls[leases-1]) // This operation has not started.
	if c.run(oneT / 4); len(rounds) != limit+1 {
		t.Errorf("%d operations have started, want %d", len(rounds), limit+1)
	}
	c.filter = nil
	c.run(oneT / 4)
	succeeded := slices.DeleteFunc(c.events["a"], func(e Event) bool { return e.Type != EventValue || e.Value.Failure != 0 })
	if len(succeeded) != leases-2 {
		t.Errorf("%d operations have succeeded, want %d", len(succeeded), leases-2)
	}
}

func TestValueOperationsInTheWrongOrderFail(t *testing.T) {
	c := valueCluster(t, 3)
	h := c.acquire("a", lockL)
	before := outcome(h.write(value.Value{Data: "x"}, 0))
	c.must(h.read())
	large := outcome(h.write(value.Value{Data: strings.Repeat("x", value.MaxData+1)}, 0))
	c.unlock("a", h.call)
	if before != "invalid" || large != "invalid" || c.nodes["a"].Values().Read(c.clock("a"), h.call, value.SpaceUser) {
		t.Errorf("got %q before a read and %q for a large value, want invalid for both, and no read after the lease", before, large)
	}
}

// A member sends random replies to real requests, and random requests of its own. The other members
// are silent in half of the rounds, so that its replies decide the outcome.
func TestWrongValueMessagesCrashNobodyAndEndNoLease(t *testing.T) {
	const seed = 1
	random, c := rand.New(rand.NewPCG(seed, 0)), valueCluster(t, 3)
	h := c.acquire("a", lockL)
	number := func() uint64 { return []uint64{0, 1, c.nodes["b"].member.highWater.highest, MaxToken}[random.IntN(4)] }
	for i := range 20 {
		c.filter = func(m *Message) verdict {
			if m.Value == nil {
				return pass
			}
			wrong := value.Message{
				Kind: m.Value.Kind, Round: m.Value.Round, Key: m.Value.Key, Ballot: number(), More: random.IntN(4) == 0,
				Refusal: value.Failure(i % 10),
			}
			if random.IntN(2) == 0 {
				wrong.Ranges = []value.Range{{After: m.Value.Key}}
			}
			if random.IntN(2) == 0 {
				wrong.Records = []*value.Record{{Space: value.Space(random.IntN(3)), Lock: lockM, Ballot: number()}}
			}
			if m.From == "b" {
				m.Value = &wrong
			} else if m.To == "c" && i/10%2 == 0 {
				return drop
			}
			return pass
		}
		for _, name := range []string{"a", "b"} {
			c.nodes[name].Values().Scan(c.clock(name), value.Query{})
			c.nodes[name].Values().Read(c.clock(name), h.call, value.SpaceUser)
			c.collect(name)
		}
		if c.run(oneT * 3 / 2); c.event("a", EventLost, h.call) != nil {
			t.Fatalf("seed %d, round %d: the lease is lost", seed, i)
		}
		c.unlock("a", h.call)
		h = c.acquire("a", lockL)
	}
}
