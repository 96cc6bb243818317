package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/node/value"
)

// purgeTime covers the sweeps that find a dead record, and the one that forgets it.
const purgeTime = 6 * oneT

// records describes how many records each of the named nodes has in memory and in its log.
func (c *cluster) records(names ...string) string {
	var counts []string
	for _, name := range names {
		counts = append(counts, fmt.Sprint(len(c.nodes[name].Values().Records()), "/", len(c.logs[name])))
	}
	return strings.Join(counts, " ")
}

func (c *cluster) wantRecords(want string, names ...string) {
	c.tb.Helper()
	if got := c.records(names...); got != want {
		c.tb.Fatalf("%v have %s records, want %s", names, got, want)
	}
}

// preload restarts all three members with the same additional records.
func (c *cluster) preload(count int, record func(i int) value.Record) {
	c.tb.Helper()
	for i := range count {
		r := record(i)
		for _, name := range letters(3) {
			c.logs[name] = append(c.logs[name], &r)
		}
	}
	c.restart(letters(3)...)
}

// lasting returns a record without an expiry.
func lasting(space value.Space, i int, data string) value.Record {
	key := value.Key{Space: space, Lock: fmt.Sprintf("order/%06d", i)}
	return value.Record{Key: key, Value: value.Value{Data: data}, Ballot: 1}
}

func TestV5_HolderWhoseValueWasPurgedCannotWrite(t *testing.T) {
	wantStory(t, 3, "no quorum, no quorum", func(c *cluster) string {
		var got []string
		for _, first := range []value.Value{{Data: "lasting"}, c.expiring("expiring", 100*oneT)} {
			h := c.acquire("a", lockL)
			c.must(h.read())
			c.must(h.write(first, oneT))
			c.rivalWrite("")
			c.run(purgeTime)
			got = append(got, outcome(h.write(value.Value{Data: "second"}, 2*oneT)))
			c.unlock("a", h.call)
		}
		return strings.Join(got, ", ")
	}, "VanishedValueIgnored")
}

// The holder reads a value that only c has. Its Store is refused, and a and b reply first.
func TestV5_UnfinishedValueDoesNotEndALease(t *testing.T) {
	for reached, want := range map[string]string{"abc": "ok next", "ab": "no quorum"} {
		c := valueCluster(t, 3)
		c.abandon("c", "abc", value.Value{Data: "unfinished"})
		h := c.acquire("a", lockL)
		c.only("ac")
		if found := c.must(h.read()); found.Data != "unfinished" {
			t.Fatalf("read %q, want the unfinished value", found.Data)
		}
		for _, name := range letters(3) { // An eviction has this effect.
			c.nodes[name].member.highWater.raise(c.nodes["a"].member.highWater.highest + 1)
		}
		c.only(reached)
		got := outcome(h.write(value.Value{Data: "next"}, 2*oneT))
		if lost := c.event("a", EventLost, h.call) != nil; got != want || lost {
			t.Errorf("with %s: got %q and lost %v, want %q and no loss", reached, got, lost, want)
		}
	}
}

// The holder gets no reply until its own value has expired and has been purged.
func TestV5_PurgeOfAnExpiredWriteDoesNotEndALease(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "forever"})
	h := c.acquire("a", lockL)
	c.must(h.read())
	c.filter = func(m *Message) verdict {
		if m.Value != nil && (m.Value.Kind == value.StoreReply || m.Value.Kind == value.Read) {
			return drop
		}
		return pass
	}
	h.write(c.expiring("short", oneT), oneT+4*clockError+purgeTime)
	c.wantRecords("0/0 0/0 0/0", letters(3)...)
	c.filter = nil
	c.must(c.result("a", oneT, func(Values, Instant) {}))
}

func TestV11_OlderValueDoesNotOutliveItsSuccessor(t *testing.T) {
	replaceAndRead := func(c *cluster) string {
		c.only("ab")
		c.set("a", lockL, c.expiring("short", oneT))
		c.run(10 * oneT)
		c.only("bc")
		return c.get("b")
	}
	wantStory(t, 3, "", func(c *cluster) string {
		c.set("a", lockL, c.expiring("finished", 100*oneT))
		return replaceAndRead(c)
	}, "ForgottenAlone")
	wantStory(t, 3, "", func(c *cluster) string {
		c.abandon("c", "abc", c.expiring("unfinished", 100*oneT))
		return replaceAndRead(c)
	}, "ForgottenAlone")
}

// The node handles the last reply before its periodic work has noticed the timeout.
func TestV8_LateRepliesDoNotCompleteAScan(t *testing.T) {
	wantStory(t, 3, "no quorum", func(c *cluster) string {
		c.set("a", lockL, value.Value{Data: "x"})
		c.run(oneT / 100)
		c.filter = func(m *Message) verdict {
			if m.Type == MsgValueReply && m.To == "a" {
				return hold
			}
			return pass
		}
		c.result("a", oneT, func(v Values, now Instant) { v.Scan(now, value.Query{Lock: lockL}) })
		c.free(func(*Message) bool { return true })
		return outcome(c.await("a", oneT, func(e *Event) bool { return e.Type == EventValue }).Value)
	}, "LateScanCompletes")
}

// Distant members can take longer than the pace to report their clocks to a client that has rested.
func TestV8_ScanWaitsForTheClocksOfAMajorityThatIsUp(t *testing.T) {
	const ttl = 4 * MaxPace
	c := emptyClusterWith(t, 3, func(cfg *Config) { cfg.LeaseTTL = ttl })
	c.run(2 * ttl)
	c.set("a", lockL, c.expiring("x", 100*ttl))
	c.nodes["a"].Values().Scan(c.clock("a"), value.Query{Lock: lockL})
	c.events["a"] = nil
	for end := c.now.Add(2 * MaxPace); c.now < end; c.run(Millisecond / 2) {
		for i := range c.nodes["a"].env.peers {
			c.nodes["a"].env.peers[i].wallAt = 0
		}
		c.collect("a")
	}
	e := c.await("a", ttl, func(e *Event) bool { return e.Type == EventValue })
	if e.Value.Failure != 0 || len(e.Value.Records) != 1 {
		t.Errorf("got %+v, want the value", e.Value)
	}
}

func TestV10_ValuesCannotTakeTheRoomOfJobs(t *testing.T) {
	c := valueCluster(t, 3)
	c.preload(330, func(i int) value.Record { return lasting(value.SpaceUser, i, "x") })
	c.preload(29, func(i int) value.Record { return lasting(value.SpaceJob, i, "x") })
	var got []string
	for _, lock := range []string{"last", "one too many"} {
		h := c.acquire("a", lock)
		result := c.result("a", oneT, func(v Values, now Instant) { v.Read(now, h.call, value.SpaceJob) })
		if result.Failure == 0 {
			result = c.result("a", oneT, func(v Values, now Instant) { v.Write(now, h.call, value.SpaceJob, value.Value{Data: "ran"}) })
		}
		got = append(got, outcome(result))
	}
	if want := []string{"ok ran", "full ab"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The writer's record is purged while it works, and other writers fill the store.
func TestV10_PurgeDoesNotTakeTheRoomOfAWriter(t *testing.T) {
	c := valueCluster(t, 3)
	c.preload(299, func(i int) value.Record { return lasting(value.SpaceUser, i, "x") })
	h := c.acquire("a", lockL)
	c.must(h.write(c.must(h.read()), oneT))
	c.run(purgeTime)
	c.set("b", lockM, value.Value{Data: "x"})
	c.must(h.write(value.Value{Data: "x"}, oneT))
}

// The store has room for 300 names, which are used three times over.
func TestV11_DeletionsMakeRoom(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, members := range []int{1, 3} {
		c := valueCluster(t, members)
		for round := range 3 {
			for i := range 300 {
				name := fmt.Sprint("order/", round, "/", i)
				c.set("a", name, value.Value{Data: "x"})
				c.set("a", name, value.Value{})
				c.events["a"] = nil
			}
			c.run(purgeTime)
			c.wantRecords(strings.Repeat(" 0/0", members)[1:], letters(members)...)
		}
	}
}

func TestV11_PurgeTakesManyPagesAndSparesLiveValues(t *testing.T) {
	c := valueCluster(t, 3)
	c.preload(5000, func(i int) value.Record { return lasting(value.Space(i%2), i, []string{"x", "", "", "", ""}[i%5]) })
	c.run(purgeTime)
	c.wantRecords("1000/1000 1000/1000 1000/1000", letters(3)...)
}

func TestV11_ExpiredValueIsPurged4GAfterItsExpiry(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "forever"})
	c.set("a", lockL, c.expiring("x", oneT))
	c.run(oneT + 4*clockError)
	if _, byType := c.count(); c.records("a") != "1/1" || byType[MsgValue] > 10 {
		t.Errorf("got %s records and %d requests, want no purge yet", c.records("a"), byType[MsgValue])
	}
	c.run(purgeTime)
	c.wantRecords("0/0 0/0 0/0", letters(3)...)
}

func TestV11_DeletionWaitsForAllVoters(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "old"})
	c.crash("c")
	c.set("a", lockL, value.Value{})
	c.run(4 * purgeTime)
	c.wantRecords("1/1 1/1", "a", "b")
	c.restart("c")
	c.run(purgeTime)
	c.wantRecords("0/0 0/0 0/0", letters(3)...)
}

// The members sweep and catch up at different times, so each could copy what another has forgotten.
func TestV11_ForgottenRecordsStayForgotten(t *testing.T) {
	for phase := range Duration(8) {
		c := valueCluster(t, 3)
		c.set("a", "deleted", value.Value{Data: "x"})
		c.set("a", "expired", c.expiring("x", oneT))
		c.run(phase * oneT / 8)
		c.restart("b")
		c.run(oneT / 3)
		c.restart("c")
		c.set("a", "deleted", value.Value{})
		c.run(purgeTime)
		for range 16 {
			c.wantRecords("0/0 0/0 0/0", letters(3)...)
			c.run(oneT / 4)
		}
	}
}

func TestV11_HolderKeepsItsLeaseThroughAPurge(t *testing.T) {
	c := valueCluster(t, 3)
	h := c.acquire("a", lockL)
	c.must(h.read())
	c.must(h.write(value.Value{Data: "old"}, oneT))
	c.must(h.write(value.Value{}, oneT))
	c.run(purgeTime)
	c.wantRecords("0/0 0/0 0/0", letters(3)...)
	c.must(h.write(value.Value{Data: "new"}, oneT))
	c.unlock("a", h.call)
	if got := c.get("b"); got != "new" {
		t.Errorf("got %q, want the new value", got)
	}
}

func TestV11_ClientCannotPurge(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "x"})
	live := c.logs["a"][0]
	deletion := value.Record{Key: live.Key, Ballot: live.Ballot + 1}
	for _, name := range letters(3) {
		c.requestAsClient(name, &value.Message{Kind: value.Forget, Records: []*value.Record{live}})
		c.requestAsClient(name, &value.Message{Kind: value.Seal, Ballot: live.Ballot + 2, Records: []*value.Record{&deletion}})
	}
	c.run(purgeTime)
	if got := c.get("b"); got != "x" {
		t.Errorf("got %q, want the value", got)
	}
}

// A removed voter may have the best copy, as long as it cannot tell that the cluster has survived.
func TestV12_LearnerKeepsItsRecordsUntilItHearsAMajority(t *testing.T) {
	c := valueCluster(t, 3)
	c.set("a", lockL, value.Value{Data: "x"})
	copied := *c.disks["c"]
	copied.Membership.Directory = 0
	c.disks["c"] = &copied
	c.crash("a")
	c.restart("c")
	c.run(purgeTime)
	if got := c.nodes["c"].PersistentState().Contact; c.records("c") != "1/1" || got != "b" {
		t.Errorf("c has %s records and the contact %q, want its record and b", c.records("c"), got)
	}
	c.restart("a")
	c.run(purgeTime)
	c.wantVoters("abc", letters(3)...)
	if c.records("c") != "1/1" || c.setAside["c"] != 1 {
		t.Errorf("c has %s records and has set %d logs aside, want one of each", c.records("c"), c.setAside["c"])
	}
}

// A writer stops repeating a Store once a majority has it, so a short outage is enough to miss one.
func TestV13_MemberCatchesUpWithoutARestart(t *testing.T) {
	c := valueCluster(t, 3)
	c.only("ab")
	c.set("a", lockL, value.Value{Data: "x"})
	written := int64(c.now)
	c.run(2 * oneT)
	if at := c.nodes["c"].Values().CaughtUp(); c.records("c") != "0/0" || at == 0 || at >= written {
		t.Fatalf("c has %s records and has caught up at %d, want that to be before the write at %d", c.records("c"), at, written)
	}
	c.filter = nil
	c.run(2 * oneT)
	if at := c.nodes["c"].Values().CaughtUp(); c.records("c") != "1/1" || at < written {
		t.Errorf("c has %s records and has caught up at %d, want the write from %d", c.records("c"), at, written)
	}
}

func TestV13_CatchUpCopiesOnlyTheMissedWrites(t *testing.T) {
	const total = 3*value.MaxKnown + 1
	for _, test := range []struct{ every, rounds int }{{total, 4}, {100, 5}, {1, 28}} {
		c := valueCluster(t, 3)
		c.crash("c")
		missed := 0
		for i := range total {
			old, latest := lasting(value.SpaceUser, i, "old"), lasting(value.SpaceUser, i, "new")
			latest.Sequence++
			c.logs["a"], c.logs["b"] = append(c.logs["a"], &latest), append(c.logs["b"], &latest)
			switch {
			case i%test.every != 0:
				c.logs["c"] = append(c.logs["c"], &latest)
				missed--
			case i%2 == 0:
				c.logs["c"] = append(c.logs["c"], &old)
			}
			missed++
		}
		c.restart("a", "b")
		c.reset()
		c.restart("c")
		rounds, copied := map[uint64]bool{}, 0
		for _, m := range c.sent {
			// Pages that arrive during the startup wait are requested again.
			if m.Type == MsgValueReply && m.From == "a" && m.To == "c" && !rounds[m.Value.Round] {
				rounds[m.Value.Round] = true
				copied += len(m.Value.Records)
			}
		}
		stale := slices.ContainsFunc(c.logs["c"], func(r *value.Record) bool { return r.Data != "new" })
		if stale || len(c.logs["c"]) != total || copied != missed || len(rounds) > test.rounds {
			t.Errorf("%+v: copied %d records in %d rounds, want exactly the %d missed ones", test, copied, len(rounds), missed)
		}
	}
}

// Members d and e have missed a write. They agree with each other, and b and c do not reply. Only
// e catches up, because a Scan of a would also reveal the difference to e.
func TestV13_EqualMinorityDoesNotCompleteACatchUp(t *testing.T) {
	wantStory(t, 5, "new", func(c *cluster) string {
		c.set("a", lockL, value.Value{Data: "old"})
		c.only("abc")
		c.set("a", lockL, value.Value{Data: "new"})
		c.filter = func(m *Message) verdict {
			if m.Value != nil && (m.From != "e" && m.Type == MsgValue || m.From == "b" || m.From == "c") {
				return drop
			}
			return pass
		}
		c.run(4 * oneT)
		return c.logs["e"][0].Data
	}, "EqualToMinority")
}

// Each member lacks some records, has older ones, or has the only copy of a later one. After one
// catch-up, it has every record that a majority had.
func TestV13_CatchUpFindsEveryFinishedWrite(t *testing.T) {
	for seed := range uint64(12) {
		random, c := rand.New(rand.NewPCG(seed, 0)), valueCluster(t, 3)
		total, every := []int{60, 70, 1100, 3000}[seed%4], []int{1, 30, 700}[seed%3]
		for i := range total {
			old := lasting(value.Space(i%2), i, strings.Repeat("x", 1+random.IntN(300)))
			old.Lock += strings.Repeat("n", random.IntN(200))
			latest, unfinished := old, old
			latest.Sequence, unfinished.Sequence = 1, 2
			records := [][]*value.Record{{&latest}, {&latest}, {&latest}}
			if i%every == 0 {
				records[random.IntN(3)] = [][]*value.Record{nil, {&old}, {&unfinished}}[random.IntN(3)]
			}
			for j, name := range letters(3) {
				c.logs[name] = append(c.logs[name], records[j]...)
			}
		}
		for _, name := range letters(3) {
			c.start(name)
		}
		for _, name := range letters(3) {
			for end := c.now.Add(4 * oneT); c.nodes[name].Values().CaughtUp() == 0 && c.now < end; {
				c.run(Millisecond)
			}
			stale := slices.ContainsFunc(c.logs[name], func(r *value.Record) bool { return r.Sequence == 0 })
			if stale || len(c.logs[name]) != total {
				t.Errorf("seed %d: %s has %d of %d records, and stale is %v", seed, name, len(c.logs[name]), total, stale)
			}
		}
	}
}

// Otherwise c would search for the difference in each period, although a and b agree.
func TestV13_UnfinishedWriteSpreadsFromAMinority(t *testing.T) {
	c := valueCluster(t, 3)
	c.abandon("c", "abc", value.Value{Data: "unfinished"})
	c.filter = nil
	c.run(5 * oneT)
	c.wantRecords("1/1 1/1 1/1", letters(3)...)
}

// The members seal and forget at different times, and c syncs nothing in the end.
func TestV13_EqualRecordsHaveEqualHashes(t *testing.T) {
	c := valueCluster(t, 3)
	c.preload(200, func(i int) value.Record { return lasting(value.SpaceUser, i, "x") })
	c.run(oneT / 3)
	c.restart("b")
	c.reset()
	c.set("a", "order/000007", value.Value{})
	c.set("a", "expires", c.expiring("x", oneT))
	c.run(2 * purgeTime)
	c.wantRecords("199/199 199/199 199/199", letters(3)...)
	c.restart("b")
	c.syncing["c"] = true
	c.set("a", lockL, value.Value{Data: "x"})
	c.run(2 * oneT)
	if i := slices.IndexFunc(c.sent, func(m Message) bool { return m.Value != nil && len(m.Value.Ranges) > 1 }); i >= 0 {
		t.Errorf("%s has compared parts of its table, want only the whole table", c.sent[i].From)
	}
}

// Each Seal raises the high-water mark of its locks. A holder on a slow link would never get its
// fencing token if the voters repeated a purge that cannot succeed.
func TestV11_NoPurgeWhileAVoterIsDown(t *testing.T) {
	wantStory(t, 3, "0 Seals", func(c *cluster) string {
		c.preload(1, func(i int) value.Record { return lasting(value.SpaceUser, i, "") })
		c.crash("c")
		c.run(oneT)
		c.reset()
		c.run(purgeTime)
		seals := slices.DeleteFunc(c.sent, func(m Message) bool { return m.Value == nil || m.Value.Kind != value.Seal })
		return fmt.Sprint(len(seals), " Seals")
	})
}
