package gossip

import (
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/transport"
)

const (
	testTTL = 3 * time.Second
	// settleTime is ample for any news to reach every member. It is virtual time.
	settleTime = 20 * testTTL
)

// cluster connects members in memory. It must be used inside a synctest bubble.
type cluster struct {
	t     *testing.T
	names []string

	mu       sync.Mutex
	members  map[string]*Gossip
	version  string
	cut      func(from, to string) bool // nil: all links work
	reported map[string]int             // calls of OnDown, by the member that they name
	sent     map[string]int             // payloads, by receiver
	largest  int                        // bytes of the largest payload
}

func startCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	c := newCluster(t, names...)
	for _, name := range names {
		c.start(name)
	}
	time.Sleep(settleTime)
	return c
}

func newCluster(t *testing.T, names ...string) *cluster {
	return &cluster{
		t: t, names: names, version: "v1",
		members: make(map[string]*Gossip), reported: make(map[string]int), sent: make(map[string]int),
	}
}

func (c *cluster) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *cluster) start(name string) *Gossip {
	c.t.Helper()
	g, err := Start(Config{
		Name: name, Members: c.names, TTL: testTTL,
		Metadata: func() (m Metadata) {
			c.locked(func() { m = Metadata{Version: c.version, Addr: name + ":7970", CertExpiry: time.Unix(2e9, 0).UTC()} })
			return m
		},
		Send:   func(to, payload string) { c.send(name, to, payload) },
		OnDown: func(name string) { c.locked(func() { c.reported[name]++ }) },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(g.Close)
	c.locked(func() { c.members[name] = g })
	return g
}

func (c *cluster) send(from, to, payload string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent[to]++
	c.largest = max(c.largest, len(payload))
	if g := c.members[to]; g != nil && (c.cut == nil || !c.cut(from, to)) {
		time.AfterFunc(time.Millisecond, func() { g.Receive(from, payload) })
	}
}

func (c *cluster) partition(cut func(from, to string) bool) { c.locked(func() { c.cut = cut }) }

func (c *cluster) count(counts map[string]int, name string) (n int) {
	c.locked(func() { n = counts[name] })
	return n
}

// wantAllAlive checks that every member sees every member.
func (c *cluster) wantAllAlive() {
	c.t.Helper()
	for observer, g := range c.members {
		for _, name := range c.names {
			if m := g.Member(name); !m.Alive || m.Relayed || !m.DownSince.IsZero() {
				c.t.Fatalf("%s sees %s as %+v, want it alive", observer, name, m)
			}
		}
	}
}

func numbered(n int, prefix string) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%s%03d", prefix, i)
	}
	return names
}

func TestMetadataReachesAllMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "site/a", "site/b%2F") // memberlist would split these names.
		for _, version := range []string{"v1", "v2"} {
			c.locked(func() { c.version = version })
			time.Sleep(settleTime)
			for _, name := range c.names {
				want := Metadata{Version: version, Addr: name + ":7970", CertExpiry: time.Unix(2e9, 0).UTC()}
				if got := c.members["site/a"].Member(name); got != (Member{Metadata: want, Alive: true}) {
					t.Errorf("Member(%q) = %+v, want it alive with %+v", name, got, want)
				}
			}
		}
	})
}

func TestStoppedMemberIsReportedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		stopped := time.Now()
		c.members["c"].Close()
		time.Sleep(settleTime)
		m := c.members["a"].Member("c")
		if delay := m.DownSince.Sub(stopped); m.Alive || m.Relayed || delay <= 0 || delay > 4*testTTL {
			t.Errorf("a sees c as %+v, want it down within %v of %v", m, 4*testTTL, stopped)
		}
		if m.Addr != "c:7970" {
			t.Errorf("Addr = %q, want the metadata to be retained", m.Addr)
		}
		if n := c.count(c.reported, "c"); n != 2 {
			t.Errorf("OnDown was called %d times, want once on each of a and b", n)
		}
		c.start("c")
		time.Sleep(settleTime)
		c.wantAllAlive()
	})
}

func TestMemberBehindBrokenLinkIsRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		c.partition(func(from, to string) bool { return from != "b" && to != "b" })
		time.Sleep(settleTime)
		if m := c.members["a"].Member("c"); !m.Alive || !m.Relayed {
			t.Errorf("a sees c as %+v, want it alive and relayed", m)
		}
		if m := c.members["b"].Member("c"); !m.Alive || m.Relayed {
			t.Errorf("b sees c as %+v, want it alive and not relayed", m)
		}
		if n := c.count(c.reported, "c"); n != 0 {
			t.Errorf("c was reported down %d times", n)
		}
		c.partition(nil)
		time.Sleep(settleTime)
		c.wantAllAlive()
	})
}

// memberlist forgets dead members and never contacts them again.
// https://github.com/hashicorp/serf/issues/605
func TestViewsMergeAfterLongPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c", "x", "y")
		c.partition(func(from, to string) bool { return from < "x" != (to < "x") })
		time.Sleep(5 * time.Minute)
		if m := c.members["a"].Member("x"); m.Alive {
			t.Fatalf("a sees x as %+v across the partition", m)
		}
		c.partition(nil)
		time.Sleep(settleTime)
		c.wantAllAlive()
	})
}

// A restarted member begins again with incarnation 1.
// https://github.com/hashicorp/memberlist/issues/311
func TestViewRecoversFromMassRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, numbered(15, "n")...)
		for range 3 {
			for _, name := range c.names {
				c.members[name].Close()
				time.Sleep(time.Second / 3)
				c.start(name)
			}
			time.Sleep(settleTime)
			c.wantAllAlive()
		}
	})
}

func TestSetMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		a := c.members["a"]
		a.SetMembers([]string{"a"})
		if m := a.Member("b"); m != (Member{}) {
			t.Errorf("a removed member is still %+v", m)
		}
		c.names = []string{"a", "b", "c"}
		a.SetMembers(c.names)
		c.members["b"].SetMembers(c.names)
		c.start("c")
		time.Sleep(settleTime)
		c.wantAllAlive()
	})
}

// The state of the largest cluster, with the longest names and metadata, must fit in one frame.
func TestLargestStateFitsOneFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, numbered(transport.MaxMembers, strings.Repeat("n", transport.MaxNodeName-3))...)
		g, other := c.start(c.names[0]), c.names[1]
		metadata := Metadata{
			Version: strings.Repeat("v", maxVersionBytes), Addr: strings.Repeat("a", maxAddrBytes), Secrets: strings.Repeat("s", maxSecretsBytes),
		}
		state := message(msgPushPull, fields{"Nodes": len(c.names) - 1})
		for _, name := range c.names[1:] {
			state += encode(alive(name, fields{"Name": name, "Meta": metadata.encode()}))
		}
		g.Receive(other, prefixState+state)
		g.Receive(other, prefixState+message(msgPushPull, fields{})) // The reply has all members.
		synctest.Wait()
		const headerBytes = 512
		c.locked(func() {
			if c.largest < transport.MaxMembers*maxValueBytes || c.largest > transport.MaxFrame-headerBytes {
				t.Errorf("the state has %d bytes, want all members within a frame of %d", c.largest, transport.MaxFrame)
			}
		})
	})
}

func TestPayloadsAreLimitedPerMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		a := c.start("a")
		synctest.Wait()
		for _, tt := range []struct {
			from           string
			pings, replies int
		}{{"unlisted", 1, 0}, {"b", 1000, maxPayloadsPerRound}, {"c", 1, 1}} {
			before := c.count(c.sent, tt.from)
			for range tt.pings {
				a.Receive(tt.from, prefixPacket+message(msgPing, fields{"SeqNo": 1, "SourceNode": tt.from}))
			}
			synctest.Wait()
			if got := c.count(c.sent, tt.from) - before; got != tt.replies {
				t.Errorf("%d pings from %s got %d replies, want %d", tt.pings, tt.from, got, tt.replies)
			}
		}
	})
}

// alive returns the fields with which memberlist announces a member, overridden by changes.
func alive(name string, changes fields) fields {
	f := fields{"Incarnation": 100, "Node": name, "Addr": []byte{192, 0, 2, 1}, "Port": 1, "Vsn": []byte{1, 5, 2, 0, 0, 0}}
	maps.Copy(f, changes)
	return f
}

func TestFalseAnnouncementsAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		a := c.start("a")
		for _, f := range []fields{alive("b", nil), alive("invented", nil), alive("c", fields{"Port": 2})} {
			a.Receive("b", prefixPacket+message(msgAlive, f))
		}
		synctest.Wait()
		if n := a.list.NumMembers(); n != 2 || !a.Member("b").Alive {
			t.Errorf("memberlist knows %v, want a and b", a.list.Members())
		}
	})
}

func TestFalseDeathIsRefuted(t *testing.T) {
	for _, incarnation := range []uint32{100, math.MaxUint32} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, "a", "b", "c")
			c.members["a"].Receive("b", prefixPacket+message(msgDead, fields{"Incarnation": incarnation, "Node": "c", "From": "b"}))
			synctest.Wait()
			if c.members["a"].Member("c").Alive {
				t.Fatal("the forged message had no effect, so the test proves nothing")
			}
			time.Sleep(2 * settleTime)
			c.wantAllAlive()
		})
	}
}

// The partition keeps a probe, or a probe on behalf of another member, outstanding at most times.
func TestCloseLeavesNoGoroutine(t *testing.T) {
	for step := range time.Duration(12) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, "a", "b", "c")
			c.partition(func(from, to string) bool { return from == "c" || to == "c" })
			time.Sleep(step * testTTL / 10)
			for _, g := range c.members {
				g.Close()
			}
			synctest.Wait()
			stacks := make([]byte, 1<<20)
			for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
				if strings.Contains(stack, "hashicorp/memberlist") || strings.Contains(stack, "(*Gossip)") {
					t.Errorf("still running after Close:\n%s", stack)
				}
			}
			reported := c.count(c.reported, "c")
			time.Sleep(settleTime)
			if c.count(c.reported, "c") != reported {
				t.Error("OnDown was called after Close")
			}
		})
	}
}

func TestInvalidMetadataIsLeftOut(t *testing.T) {
	for encoded, want := range map[string]Metadata{
		"":                                 {},
		"v1\nh:1\n1\nab cd\na later field": {"v1", "h:1", time.Unix(1, 0).UTC(), "ab cd"},
		"\x1b[2J\nh:1\n999999999999":       {Addr: "h:1"},
		strings.Repeat("v", 65) + "\n\n-1": {},
	} {
		if got := decodeMetadata([]byte(encoded)); got != want {
			t.Errorf("decodeMetadata(%q) = %+v, want %+v", encoded, got, want)
		}
	}
	if got := (Metadata{Version: "a\nb", Addr: "h:1"}).encode(); !slices.Equal(got, []byte("\nh:1\n\n")) {
		t.Errorf("encode() = %q, want the version left out", got)
	}
}
