package dmutex_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// Members with state directories can be replaced while locks stay held. Their first start needs a
// bootstrap list.
func ExampleConfig_bootstrap() {
	cfg := dmutex.DefaultConfig()
	cfg.Name = "a"
	cfg.Peers = []dmutex.Peer{
		{Name: "a", Addr: "a.example.com:7946"},
		{Name: "b", Addr: "b.example.com:7946"},
		{Name: "c", Addr: "c.example.com:7946"},
	}
	cfg.StateDir = "/var/lib/app/dmutex"
	cfg.Bootstrap = []string{"a", "b", "c"} // Remove this after the first start.
	fmt.Println(cfg.Validate())
	// Output: <nil>
}

// Host d replaces host c while locks stay held. Start d with the new peers, an empty state
// directory and no bootstrap list. Then run this on the other members, in any order.
func ExampleNode_SetPeers() {
	var n *dmutex.Node // A member with a state directory, whose peers are a, b and c.

	err := n.SetPeers([]dmutex.Peer{
		{Name: "a", Addr: "a.example.com:7946"},
		{Name: "b", Addr: "b.example.com:7946"},
		{Name: "d", Addr: "d.example.com:7946"},
	})
	if err != nil {
		fmt.Println(err) // Nothing has changed.
		return
	}
	for m := n.Status().Membership; slices.Contains(m.Voters, "c"); m = n.Status().Membership {
		fmt.Println(m.Pending) // For example: d is listed by 1 of 3 voters, and joins when 2 list it.
		time.Sleep(time.Second)
	}
	fmt.Println("c may be switched off")
}
