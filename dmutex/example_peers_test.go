package dmutex_test

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// Host d takes the place of c while locks go on. Start d with the new peers, and once it is ready do this on a and b.
func ExampleNode_SetPeers() {
	var n *dmutex.Node // from Start, with the peers a, b and c

	err := n.SetPeers([]dmutex.Peer{
		{Name: "a", Addr: "a.example.com:7946"},
		{Name: "b", Addr: "b.example.com:7946"},
		{Name: "d", Addr: "d.example.com:7946"},
	})
	if err != nil {
		fmt.Println(err) // nothing has changed
		return
	}
	for s := n.Status().Lists; s.InForce > 1; s = n.Status().Lists {
		fmt.Println(s.Summary) // 2 lists in force: b, c still have the old one
		time.Sleep(time.Second)
	}
	fmt.Println("c can be switched off")
}
