package gossip

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// calm lets minutes pass, in which nobody may be suspected and nothing need mending.
func (c *memCluster) calm(t *testing.T) {
	t.Helper()
	time.Sleep(2 * time.Minute) // virtual
	for name, n := range c.nodes {
		if got := strings.Join(n.heard(), " "); strings.Contains(got, "false") {
			t.Fatalf("%s was told %s, and all are alive", name, got)
		}
	}
	if got := append(c.lines.with("trouble"), c.lines.with("Suspect")...); len(got) > 0 {
		t.Fatalf("logged %q", got)
	}
}

func TestListGrowsFromOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster()
		defer c.crashAll()
		for i, newcomer := range memNames(3) {
			c.names = append(c.names, newcomer)
			c.start(t, newcomer, uint16(i+1), TimingLAN)
			for _, name := range c.names[:i] {
				c.calm(t)
				if slices.Contains(c.nodes[name].up(), newcomer) {
					t.Errorf("%s sees %s before it lists it", name, newcomer)
				}
				c.nodes[name].g.SetPeers(peersOf(c.names...))
			}
			c.agree(t, 10*time.Second)
		}
		c.calm(t)
	})
}

func TestListShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster("a", "b", "c").all(t)
		defer c.crashAll()
		a := c.nodes["a"]
		for _, name := range []string{"a", "b"} {
			c.nodes[name].g.SetPeers(peersOf("a", "b"))
			c.calm(t)
		}
		if got := a.g.Members(); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("members are %v, want a and b", got)
		}
		c.crash("c")
		time.Sleep(time.Minute) // virtual
		c.start(t, "c", 3, TimingLAN)
		time.Sleep(time.Minute) // virtual
		if known, heard := a.g.list.NumMembers(), a.heard(); known != 2 || len(heard) != 2 {
			t.Errorf("a knows %d nodes and was told %v, want c to be a stranger, and no news", known, heard)
		}
	})
}

func TestListKeepsFewFormerPeers(t *testing.T) {
	v := newView("a", peersOf("a", "b"), nil)
	v.set("b", true)
	v.next()
	v.setPeers(map[string]string{"a": addrOf("a"), "c": addrOf("b")})
	if addr, err := v.addr("b"); err == nil {
		t.Errorf("b is still at %s, which is c's now", addr)
	}
	v.setPeers(peersOf("a", "b"))
	if name, alive, _ := v.next(); name != "b" || !alive {
		t.Errorf("told %q %v, want that b, which is listed again, is alive", name, alive)
	}
	for i := range 2 * maxPeers {
		v.setPeers(peersOf("a", fmt.Sprint(i)))
		v.set(fmt.Sprint(i), true)
	}
	for name, e := range v.entries {
		if e.addr == "" {
			v.set(name, false) // as memberlist will, when it cannot probe it
		}
	}
	if len(v.entries) != 2+maxPeers || len(v.changed) != 1 {
		t.Errorf("%d names are kept and %d queued, want %d and 1", len(v.entries), len(v.changed), 2+maxPeers)
	}
}
