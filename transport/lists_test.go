package transport

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
)

func sampleLists() *node.Lists {
	return &node.Lists{Names: [][]string{{"b", "c"}, {"a", "b"}}, Addrs: map[string]string{"a": "h:1", "c": "h:2"}}
}

// goldenLists is how sampleLists is encoded.
const goldenLists = "\x93" + "\x93\xa1a\xa3h:1\x02" + "\x93\xa1b\xa0\x03" + "\x93\xa1c\xa3h:2\x01"

func TestGoldenTrailer(t *testing.T) {
	for want, change := range map[string]func(*node.Message){
		"\x93\xc3\xc2\x90":           func(m *node.Message) { m.Young = true },
		"\x93\xc2\xc3\x90":           func(m *node.Message) { m.Quarantined = true },
		"\x93\xc2\xc2" + goldenLists: func(m *node.Message) { m.Lists = sampleLists() },
	} {
		m := sample(node.MsgKeepAliveAck)
		at := len(encode(t, m)) - 1
		change(&m)
		if got := encode(t, m)[at:]; string(got) != want {
			t.Errorf("the trailer is %x, want %x", got, want)
		}
	}
}

func drawLists(t *rapid.T) node.Lists {
	names := rapid.SliceOfN(genText(1, MaxNodeName), 1, 5).Draw(t, "names")
	lists := node.Lists{Addrs: map[string]string{}}
	for _, list := range rapid.SliceOfN(rapid.SliceOfN(rapid.SampledFrom(names), 1, 5), 1, node.MaxLists).Draw(t, "lists") {
		slices.Sort(list)
		lists.Names = append(lists.Names, slices.Compact(list))
	}
	for _, name := range lists.Everybody() {
		if addr := genText(0, MaxAddr).Draw(t, "address"); addr != "" {
			lists.Addrs[name] = addr
		}
	}
	return lists
}

func TestLargestListsFitAFrame(t *testing.T) {
	lists := &node.Lists{Names: make([][]string, node.MaxLists), Addrs: map[string]string{}}
	for i := range node.MaxMembers {
		name := fmt.Sprintf("%0*d", MaxNodeName, i)
		lists.Addrs[name] = fmt.Sprintf("%0*d", MaxAddr, i)
		for j := range lists.Names {
			lists.Names[j] = append(lists.Names[j], name)
		}
	}
	const rest = 2 << 10 // more than the other fields take at their longest
	for _, typ := range []node.MessageType{node.MsgKeepAlive, node.MsgKeepAliveAck, node.MsgNotReady, node.MsgInspect} {
		m := sample(typ)
		m.Lists = lists
		p := encode(t, m)
		if back, err := new(decoder).message(p); err != nil || !same(back, m) || len(p) > MaxFrame-rest {
			t.Errorf("%v: %d bytes, %v; want the same lists back, in at most %d", typ, len(p), err, MaxFrame-rest)
		}
	}
}

// withLists is a message that has these bytes for its lists.
func withLists(t testing.TB, lists string) []byte {
	t.Helper()
	p := encode(t, sample(node.MsgKeepAlive))
	return append(p[:len(p)-1], "\x93\xc2\xc2"+lists...)
}

// hostileLists returns lists by what is wrong with them.
func hostileLists() map[string]string {
	const a, b = "\x93\xa1a\xa0\x01", "\x93\xa1b\xa0\x01"
	return map[string]string{
		"members has 128":    "\xdc\x00\x80" + strings.Repeat(a, 128),
		"claims 65535":       "\xdc\xff\xff" + a,
		"out of order":       "\x92" + b + a,
		"twice":              "\x92" + a + a,
		"member is empty":    "\x91\x93\xa0\xa0\x01",
		"control":            "\x91\x93\xa1a\xa1\n\x01",
		"address has 301":    "\x91\x93\xa1a\xda\x01\x2d" + strings.Repeat("h", 301) + "\x01",
		"lists is 0":         "\x91\x93\xa1a\xa0\x00",
		"lists is 65536":     "\x91\x93\xa1a\xa0\xce\x00\x01\x00\x00",
		"lists is missing":   "\x91\x92\xa1a\xa0",
		"leave a list empty": "\x91\x93\xa1a\xa0\x02",
	}
}

func TestHostileLists(t *testing.T) {
	for want, lists := range hostileLists() {
		if _, err := new(decoder).message(withLists(t, lists)); !errors.Is(err, ErrInvalidFrame) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrInvalidFrame with %q", err, want)
		}
	}
}

// Else a client's certificate would do to have members take up any list.
func TestListsOfAClientAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		f.tls = true
		h := newRecorder()
		f.start(t, "b", false, h)
		for i, client := range []bool{false, true} {
			m := sample(node.MsgKeepAlive)
			m.From, m.Lists = fmt.Sprint("n", i), sampleLists()
			f.start(t, m.From, client, newRecorder()).Send(m)
			if client {
				m.Lists = nil
			}
			if got := h.waitCount(t, i+1)[i]; !same(got, m) {
				t.Errorf("client %v: got %+v, want %+v", client, got, m)
			}
		}
	})
}
