package transport

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
)

// TestFramesBeforeLists: those of the version that had no lists in force still decode.
func TestFramesBeforeLists(t *testing.T) {
	for typ, frame := range framesBeforeLists() {
		want := sample(typ)
		want.Quarantine, want.PID = 0, 0
		if typ == node.MsgKeepAliveAck {
			want.HighWaterKnown, want.HighWater = false, 0
		}
		if want.Report != nil {
			want.Report.Changing, want.Report.StartMode = false, ""
			lock := &want.Report.List[1]
			lock.Granted.PID, lock.Queue[0].PID, lock.Callers[0].PID = 0, 0, 0
		}
		p, _ := hex.DecodeString(frame)
		if got, err := new(decoder).message(p); err != nil || !same(got, want) {
			t.Errorf("%v decodes as %+v, %v, want %+v", typ, got, err, want)
		}
	}
}

func framesBeforeLists() map[node.MessageType]string {
	const report = "9ea1631718c3c319c3011a1b1c92dc0014a46672656590c200c2900000000000000000000000009000dc0014a46c6f636b91" +
		"97a164141516a1781d1ec31fc39197a165141516a179202122031415162302242a2526279192a17a2829c3a27631"
	return map[node.MessageType]string{
		node.MsgRequest:       "9c01a161a162010203040537060798a46c6f636b0a0bcd012cce00011170c3a26d6510",
		node.MsgGrant:         "9e02a161a1620102030405370608090196a46c6f636b0a0bcd012ccf00000100000000000e",
		node.MsgQueued:        "9e03a161a162010203040537060809019ba46c6f636b0a0bcd012c0fc3a163ce00011170a26d6510c2",
		node.MsgInquire:       "9e04a161a1620102030405370608090199a46c6f636b0a0bcd012ccf0000010000000000a163ce00011170a26d6510",
		node.MsgYield:         "9c05a161a162010203040537060795a46c6f636b0a0bcd012ccf0000010000000000",
		node.MsgRelease:       "9c06a161a162010203040537060794a46c6f636b0a0bcd012c",
		node.MsgValidate:      "9e07a161a1620102030405370608090195a46c6f636b0a0bcd012ccf0000010000000000",
		node.MsgValidateReply: "9c08a161a162010203040537060799a46c6f636b0a0bcd012ccf000001000000000003a26d6510ce00011170",
		node.MsgKeepAlive:     "9c09a161a162010203040537060792c308",
		node.MsgKeepAliveAck:  "9e0aa161a16201020304053706080901951112a3683a310714",
		node.MsgCommit:        "9c0ba161a162010203040537060795a46c6f636b0a0bcd012c0d",
		node.MsgCommitted:     "9e0ca161a1620102030405370608090197a46c6f636b0a0bcd012c0dc30e",
		node.MsgReadHighWater: "9c0da161a16201020304053706079113",
		node.MsgHighWater:     "9e0ea161a162010203040537060809019313c30e",
		node.MsgNotReady:      "9e0fa161a1620102030405370608090195a46c6f636b0a0bcd012c05",
		node.MsgGoodbye:       "9c10a161a162010203040537060790",
		node.MsgInspect:       "9c11a161a162010203040537060793a46c6f636ba16b13",
		node.MsgInspection:    "9e12a161a162010203040537060809019213" + report,
		node.MsgForce:         "9c13a161a162010203040537060798a46c6f636b0a0bcd012c13cf0000010000000000a26d65a163",
		node.MsgForced:        "9e14a161a1620102030405370608090197a46c6f636b0a0bcd012c13c3a163",
		node.MsgRelay:         "9e15a161a162010203040537060809019ba46c6f636b0a0bcd012c13cf0000010000000000a26d65c3a1631112",
		node.MsgRelayed:       "9c16a161a16201020304053706079aa46c6f636b0a0bcd012c13c3a1631112" + report,
	}
}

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
