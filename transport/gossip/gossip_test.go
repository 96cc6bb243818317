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
	// spreadTime is ample for any news to reach every member. It is virtual time.
	spreadTime = 20 * testTTL
)

// network delivers the payloads of gossip in memory, and records what the members send and report.
// It must be used inside a synctest bubble.
type network struct {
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

// startAll joins all names to a new network, and waits until they know each other.
func startAll(t *testing.T, names ...string) *network {
	t.Helper()
	net := newNetwork(t, names...)
	for _, name := range names {
		join(net, name)
	}
	time.Sleep(spreadTime)
	return net
}

func newNetwork(t *testing.T, names ...string) *network {
	return &network{
		t: t, names: names, version: "v1",
		members: make(map[string]*Gossip), reported: make(map[string]int), sent: make(map[string]int),
	}
}

func (net *network) locked(f func()) {
	net.mu.Lock()
	defer net.mu.Unlock()
	f()
}

// join starts the gossip of one member on a network.
func join(net *network, name string) *Gossip {
	net.t.Helper()
	g, err := Start(Config{
		Name: name, Members: net.names, TTL: testTTL,
		Metadata: func() (m Metadata) {
			net.locked(func() { m = Metadata{Version: net.version, Addr: name + ":7970", CertExpiry: time.Unix(2e9, 0).UTC()} })
			return m
		},
		Send:   func(to, payload string) { net.send(name, to, payload) },
		OnDown: func(name string) { net.locked(func() { net.reported[name]++ }) },
	})
	if err != nil {
		net.t.Fatal(err)
	}
	net.t.Cleanup(g.Close)
	net.locked(func() { net.members[name] = g })
	return g
}

func (net *network) send(from, to, payload string) {
	net.mu.Lock()
	defer net.mu.Unlock()
	net.sent[to]++
	net.largest = max(net.largest, len(payload))
	if g := net.members[to]; g != nil && (net.cut == nil || !net.cut(from, to)) {
		time.AfterFunc(time.Millisecond, func() { g.Receive(from, payload) })
	}
}

func (net *network) partition(cut func(from, to string) bool) { net.locked(func() { net.cut = cut }) }

func (net *network) count(counts map[string]int, name string) (n int) {
	net.locked(func() { n = counts[name] })
	return n
}

// wantAllAlive checks that every member sees every member.
func (net *network) wantAllAlive() {
	net.t.Helper()
	for observer, g := range net.members {
		for _, name := range net.names {
			if m := g.Member(name); !m.Alive || m.Relayed || !m.DownSince.IsZero() {
				net.t.Fatalf("%s sees %s as %+v, want it alive", observer, name, m)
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
		net := startAll(t, "site/a", "site/b%2F") // memberlist would split these names.
		for _, version := range []string{"v1", "v2"} {
			net.locked(func() { net.version = version })
			time.Sleep(spreadTime)
			for _, name := range net.names {
				want := Metadata{Version: version, Addr: name + ":7970", CertExpiry: time.Unix(2e9, 0).UTC()}
				if got := net.members["site/a"].Member(name); got != (Member{Metadata: want, Alive: true}) {
					t.Errorf("Member(%q) = %+v, want it alive with %+v", name, got, want)
				}
			}
		}
	})
}

func TestStoppedMemberIsReportedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, "a", "b", "c")
		stopped := time.Now()
		net.members["c"].Close()
		time.Sleep(spreadTime)
		m := net.members["a"].Member("c")
		if delay := m.DownSince.Sub(stopped); m.Alive || m.Relayed || delay <= 0 || delay > 4*testTTL {
			t.Errorf("a sees c as %+v, want it down within %v of %v", m, 4*testTTL, stopped)
		}
		if m.Metadata.Addr != "c:7970" {
			t.Errorf("Addr = %q, want the metadata to be retained", m.Metadata.Addr)
		}
		if n := net.count(net.reported, "c"); n != 2 {
			t.Errorf("OnDown was called %d times, want once on each of a and b", n)
		}
		join(net, "c")
		time.Sleep(spreadTime)
		net.wantAllAlive()
	})
}

func TestMemberBehindBrokenLinkIsRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, "a", "b", "c")
		net.partition(func(from, to string) bool { return from != "b" && to != "b" })
		time.Sleep(spreadTime)
		if m := net.members["a"].Member("c"); !m.Alive || !m.Relayed {
			t.Errorf("a sees c as %+v, want it alive and relayed", m)
		}
		if m := net.members["b"].Member("c"); !m.Alive || m.Relayed {
			t.Errorf("b sees c as %+v, want it alive and not relayed", m)
		}
		if n := net.count(net.reported, "c"); n != 0 {
			t.Errorf("c was reported down %d times", n)
		}
		net.partition(nil)
		time.Sleep(spreadTime)
		net.wantAllAlive()
	})
}

// memberlist forgets dead members and never contacts them again.
// https://github.com/hashicorp/serf/issues/605
func TestViewsMergeAfterLongPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, "a", "b", "c", "x", "y")
		net.partition(func(from, to string) bool { return from < "x" != (to < "x") })
		time.Sleep(5 * time.Minute)
		if m := net.members["a"].Member("x"); m.Alive {
			t.Fatalf("a sees x as %+v across the partition", m)
		}
		net.partition(nil)
		time.Sleep(spreadTime)
		net.wantAllAlive()
	})
}

// A restarted member begins again with incarnation 1.
// https://github.com/hashicorp/memberlist/issues/311
func TestViewRecoversFromMassRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, numbered(15, "n")...)
		for range 3 {
			for _, name := range net.names {
				net.members[name].Close()
				time.Sleep(time.Second / 3)
				join(net, name)
			}
			time.Sleep(spreadTime)
			net.wantAllAlive()
		}
	})
}

func TestSetMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, "a", "b")
		a := net.members["a"]
		a.SetMembers([]string{"a"})
		if m := a.Member("b"); m != (Member{}) {
			t.Errorf("a removed member is still %+v", m)
		}
		net.names = []string{"a", "b", "c"}
		a.SetMembers(net.names)
		net.members["b"].SetMembers(net.names)
		join(net, "c")
		time.Sleep(spreadTime)
		net.wantAllAlive()
	})
}

// The state of the largest cluster, with the longest names and metadata, must fit in one frame.
func TestLargestStateFitsOneFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, numbered(transport.MaxMembers, strings.Repeat("n", transport.MaxNodeName-3))...)
		g, other := join(net, net.names[0]), net.names[1]
		metadata := Metadata{
			Version: strings.Repeat("v", maxVersionBytes), Addr: strings.Repeat("a", maxAddrBytes), Secrets: strings.Repeat("s", maxSecretsBytes),
		}
		state := message(msgPushPull, fields{"Nodes": len(net.names) - 1})
		for _, name := range net.names[1:] {
			state += encode(alive(name, fields{"Name": name, "Meta": metadata.encode()}))
		}
		g.Receive(other, prefixState+state)
		g.Receive(other, prefixState+message(msgPushPull, fields{})) // The reply has all members.
		synctest.Wait()
		const headerBytes = 512
		net.locked(func() {
			if net.largest < transport.MaxMembers*maxValueBytes || net.largest > transport.MaxFrame-headerBytes {
				t.Errorf("the state has %d bytes, want all members within a frame of %d", net.largest, transport.MaxFrame)
			}
		})
	})
}

func TestPayloadsAreLimitedPerMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, "a", "b", "c")
		a := join(net, "a")
		synctest.Wait()
		for _, tt := range []struct {
			from           string
			pings, replies int
		}{{"unlisted", 1, 0}, {"b", 1000, maxPayloadsPerRound}, {"c", 1, 1}} {
			before := net.count(net.sent, tt.from)
			for range tt.pings {
				a.Receive(tt.from, prefixPacket+message(msgPing, fields{"SeqNo": 1, "SourceNode": tt.from}))
			}
			synctest.Wait()
			if got := net.count(net.sent, tt.from) - before; got != tt.replies {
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
		net := newNetwork(t, "a", "b", "c")
		a := join(net, "a")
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
			net := startAll(t, "a", "b", "c")
			net.members["a"].Receive("b", prefixPacket+message(msgDead, fields{"Incarnation": incarnation, "Node": "c", "From": "b"}))
			synctest.Wait()
			if net.members["a"].Member("c").Alive {
				t.Fatal("the forged message had no effect, so the test proves nothing")
			}
			time.Sleep(2 * spreadTime)
			net.wantAllAlive()
		})
	}
}

// The partition keeps a probe, or a probe on behalf of another member, outstanding at most times.
func TestCloseLeavesNoGoroutine(t *testing.T) {
	for step := range time.Duration(12) {
		synctest.Test(t, func(t *testing.T) {
			net := startAll(t, "a", "b", "c")
			net.partition(func(from, to string) bool { return from == "c" || to == "c" })
			time.Sleep(step * testTTL / 10)
			for _, g := range net.members {
				g.Close()
			}
			synctest.Wait()
			stacks := make([]byte, 1<<20)
			for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
				if strings.Contains(stack, "hashicorp/memberlist") || strings.Contains(stack, "(*Gossip)") {
					t.Errorf("still running after Close:\n%s", stack)
				}
			}
			reported := net.count(net.reported, "c")
			time.Sleep(spreadTime)
			if net.count(net.reported, "c") != reported {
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
