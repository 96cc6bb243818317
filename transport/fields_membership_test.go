package transport

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
)

// sampleMembership returns a membership message with small, distinct values.
func sampleMembership() *membership.Message {
	return &membership.Message{
		Kind: membership.Promise, Peers: []string{"b", "c"}, Addrs: map[string]string{"a": "h:1", "d": "h:2"}, Ready: true,
		Configuration: &membership.Configuration{
			Cluster: 6, Version: 7, HighWater: 8, Voters: []membership.Voter{{Name: "a", Directory: 9}, {Name: "b", Directory: 10}},
		},
		Ballot: membership.Ballot{Round: 1, Proposer: 2}, Accepted: membership.Ballot{Round: 3, Proposer: 4}, HighWater: 5,
	}
}

// goldenMembership begins the fields of a membership message, and encodes sampleMembership.
const goldenMembership = "9904c3010203040593060708" + "94" + "95a161a3683a31c2c309" + "95a162a0c3c30a" + "95a163a0c3c200" + "95a164a3683a32c2c200"

func TestGoldenTrailer(t *testing.T) {
	m := sample(node.MsgKeepAliveAck)
	at := len(encode(t, m)) - 1
	m.Starting = true
	m.Renews = true
	if got, want := encode(t, m)[at:], "\x92\xc3\xc3"; string(got) != want {
		t.Errorf("the trailer is %x, want %x", got, want)
	}
}

func drawMembership(t *rapid.T) *membership.Message {
	number := func(label string) uint64 { return rapid.Uint64().Draw(t, label) }
	m := &membership.Message{
		Kind: membership.Kind(rapid.Uint8Min(1).Draw(t, "kind")), Ready: rapid.Bool().Draw(t, "ready"), HighWater: number("high-water mark"),
		Ballot:   membership.Ballot{Round: number("round"), Proposer: number("proposer")},
		Accepted: membership.Ballot{Round: number("accepted round"), Proposer: number("accepted proposer")},
	}
	if rapid.Bool().Draw(t, "has a configuration") {
		m.Configuration = &membership.Configuration{Cluster: number("cluster"), Version: number("version"), HighWater: number("its high-water mark")}
	}
	names := rapid.SliceOfNDistinct(genText(1, MaxNodeName), 0, 5, rapid.ID).Draw(t, "names")
	for _, name := range slices.Sorted(slices.Values(names)) {
		if rapid.Bool().Draw(t, "peer") {
			m.Peers = append(m.Peers, name)
		}
		if m.Configuration != nil && rapid.Bool().Draw(t, "voter") {
			m.Configuration.Voters = append(m.Configuration.Voters, membership.Voter{Name: name, Directory: number("directory")})
		}
		if addr := genText(0, MaxAddr).Draw(t, "address"); addr != "" {
			if m.Addrs == nil {
				m.Addrs = make(map[string]string)
			}
			m.Addrs[name] = addr
		}
	}
	return m
}

// largestHello returns a Hello in which every value has its maximum size. The first peer is the
// voter with the given number.
func largestHello(firstPeer, addrBytes int) node.Message {
	const most = 1<<64 - 1
	name := func(i int) string { return fmt.Sprintf("%0*d", MaxNodeName, i) }
	hello := &membership.Message{
		Kind: membership.Hello, Addrs: map[string]string{name(MaxMembers): strings.Repeat("h", addrBytes)},
		Configuration: &membership.Configuration{Cluster: most, Version: most, HighWater: most},
	}
	for i := range MaxMembers {
		hello.Peers, hello.Addrs[name(i)] = append(hello.Peers, name(firstPeer+i)), strings.Repeat("h", addrBytes)
		hello.Configuration.Voters = append(hello.Configuration.Voters, membership.Voter{Name: name(i), Directory: most})
	}
	m := sample(node.MsgMembershipReply)
	m.Membership = hello
	return m
}

func TestLargestClusterFitsAFrame(t *testing.T) {
	for name, m := range map[string]node.Message{
		"one member is replaced":       largestHello(1, MaxAddr),
		"all are replaced at one time": largestHello(MaxMembers, 200),
	} {
		if back, err := decodeSample(encode(t, m)); err != nil || !same(back, m) {
			t.Errorf("%s: got %v, want the same message back", name, err)
		}
	}
}

func TestOnlyAddressesAreOmittedFromAnOversizedHello(t *testing.T) {
	m := largestHello(MaxMembers, MaxAddr)
	back, err := decodeSample(encode(t, m))
	if err != nil {
		t.Fatal(err)
	}
	if got := len(back.Membership.Addrs); got <= MaxMembers/2 || got > MaxMembers {
		t.Errorf("got %d addresses, want those of a majority but not all", got)
	}
	if back.Membership.Addrs = m.Membership.Addrs; !same(back, m) {
		t.Error("the peers or the configuration have changed")
	}
}

// withTable returns a membership message that has the given bytes as its table.
func withTable(t testing.TB, table string) []byte {
	t.Helper()
	m := sample(node.MsgMembership)
	m.Membership = &membership.Message{Kind: membership.Hello}
	const rest = "\x90" // The trailer follows the table.
	p := encode(t, m)
	return append(p[:len(p)-len(rest)-1], table+rest...)
}

// hostileTables returns tables by a part of the error that they cause.
func hostileTables() map[string]string {
	const a, b = "\x91\xa1a", "\x91\xa1b"
	return map[string]string{
		"nodes has 383":   "\xdc\x01\x7f" + strings.Repeat(a, 383),
		"claims 65535":    "\xdc\xff\xff" + a,
		"out of order":    "\x92" + b + a,
		"repeated":        "\x92" + a + a,
		"node is empty":   "\x91\x91\xa0",
		"node is missing": "\x91\x90",
		"node has 129":    "\x91\x91\xd9\x81" + strings.Repeat("n", 129),
		"control":         "\x91\x92\xa1a\xa1\n",
		"address has 301": "\x91\x92\xa1a\xda\x01\x2d" + strings.Repeat("h", 301),
	}
}

func TestHostileTables(t *testing.T) {
	for want, table := range hostileTables() {
		if _, err := decodeSample(withTable(t, table)); !errors.Is(err, ErrInvalidFrame) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrInvalidFrame with %q", err, want)
		}
	}
}

// Otherwise a client's certificate would be enough to make members adopt any configuration.
func TestClientCannotClaimADirectoryOrReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		h := newRecorder()
		b := f.start(t, "b", roleMember, h)
		member, client := f.start(t, "m", roleMember, newRecorder()), f.start(t, "x", roleClient, newRecorder())
		hello := sample(node.MsgMembership)
		hello.From, hello.Directory = "m", 7
		member.Send(hello)
		if got := h.waitCount(t, 1)[0]; !same(got, hello) {
			t.Errorf("from a member: got %+v, want %+v", got, hello)
		}

		hello.From = "x"
		client.Send(hello)
		reply := sample(node.MsgMembershipReply)
		reply.From = "x"
		client.(*TCP).queueFor(&hello).put(&reply, time.Now()) // Send would not put a reply on this connection.
		hello.Directory = 0
		client.Send(hello)
		if got := h.waitCount(t, 2)[1]; !same(got, hello) || b.Stats().Misaddressed != 2 {
			t.Errorf("from a client: got %+v after %d dropped messages, want only the last of three", got, b.Stats().Misaddressed)
		}
	})
}
