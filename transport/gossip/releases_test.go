package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// The tests in this file concern faults of memberlist before v0.7. The step "dependencies" of
// .ci/long runs the package's tests with several releases.

// memberlist indexes a node's six protocol versions without checking their number.
func TestShortListOfVersionsIsDropped(t *testing.T) {
	for _, versions := range []any{nil, 7, "", "\x01", []byte{1, 5, 2}, []byte{1, 5, 2, 0, 0}} {
		for _, prefix := range []string{prefixState, prefixStateReply} {
			synctest.Test(t, func(t *testing.T) {
				a := join(newNetwork(t, "a", "b"), "a")
				node := alive("b", fields{"Name": "b", "Vsn": versions})
				a.Receive("b", prefixPacket+message(msgAlive, node))
				a.Receive("b", prefix+message(msgPushPull, fields{"Nodes": 1})+encode(node))
				synctest.Wait()
				if a.Member("b").Alive {
					t.Errorf("an announcement with the versions %v was accepted", versions)
				}
			})
		}
	}
}

// memberlist registers the handler of a ping before it has created the handler's timer, and crashes
// on an acknowledgment that arrives in between. Sequence numbers are easy to guess.
func TestOnlyAcknowledgmentsOfSentPingsReachMemberlist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tunnel := newTunnel(func(_, _ string) {}, func(string, bool) {})
		reaches := func() bool {
			go tunnel.deliver("b", prefixPacket+message(msgAck, fields{"SeqNo": 1}))
			select {
			case <-tunnel.PacketCh():
				return true
			case <-time.After(time.Second):
				return false
			}
		}
		if reaches() {
			t.Error("the acknowledgment reached memberlist before the ping was sent")
		}
		_, _ = tunnel.WriteToAddress([]byte(message(msgPing, fields{"SeqNo": 1})), memberlist.Address{Name: "b"})
		if !reaches() {
			t.Error("the acknowledgment of a ping did not reach memberlist")
		}
	})
}

// In a small cluster, memberlist sometimes overlooks the only member that can relay a probe.
func TestMemberStaysRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := startAll(t, "a", "b", "c")
		net.partition(func(from, to string) bool { return from != "b" && to != "b" })
		time.Sleep(spreadTime)
		for second := range 600 {
			if m := net.members["a"].Member("c"); !m.Alive || !m.Relayed {
				t.Fatalf("after %d s, a sees c as %+v, want it alive and relayed", second, m)
			}
			time.Sleep(time.Second)
		}
	})
}
