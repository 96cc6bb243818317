package transport

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// sampleValueMessage returns a message with small, distinct values.
func sampleValueMessage() *value.Message {
	return &value.Message{
		Kind: 2, Round: 60, Key: value.Key{Space: 1, Lock: "k"}, Ballot: 61, More: true, Refusal: 3,
		Repeated: true, CatchUp: true, Known: []uint64{67}, Equal: []bool{true},
		Ranges: []value.Range{{After: value.Key{Space: 1, Lock: "y"}, Last: value.Key{Space: 1, Lock: "z"}, Compare: true, Hash: 68}},
		Records: []*value.Record{{
			Key: value.Key{Space: 1, Lock: "r"}, Value: value.Value{Data: "\x00\xff", Expires: 62}, Ballot: 63, Sequence: 64,
		}},
	}
}

// goldenValueMessage is the encoding of sampleValueMessage.
const goldenValueMessage = "9d023c01a16b3d91" + "9601a172a200ff3e3f40" + "c303" + "c3919143" + "919601a17901a17ac344" + "9191c3" + "c3"

func drawValueMessage(t *rapid.T) *value.Message {
	key := func(minLen int) value.Key {
		return value.Key{Space: value.Space(rapid.Uint8().Draw(t, "space")), Lock: genText(minLen, MaxLockName).Draw(t, "lock")}
	}
	instant := rapid.Int64Range(0, value.Never)
	m := &value.Message{
		Kind: value.Kind(rapid.Uint8Min(1).Draw(t, "kind")), Round: rapid.Uint64().Draw(t, "round"), Key: key(0),
		Ballot: rapid.Uint64().Draw(t, "ballot"), More: rapid.Bool().Draw(t, "more"),
		Refusal: value.Failure(rapid.Uint8().Draw(t, "refusal")),
		CatchUp: rapid.Bool().Draw(t, "catch-up"), Repeated: rapid.Bool().Draw(t, "repeated"),
	}
	for range rapid.IntRange(0, 2).Draw(t, "hashes") {
		m.Known = append(m.Known, rapid.Uint64().Draw(t, "hash"))
	}
	for range rapid.IntRange(0, 2).Draw(t, "ranges") {
		m.Ranges = append(m.Ranges, value.Range{After: key(0), Last: key(0), Compare: rapid.Bool().Draw(t, "compare"), Hash: rapid.Uint64().Draw(t, "hash")})
		m.Equal = append(m.Equal, rapid.Bool().Draw(t, "equal"))
	}
	for range rapid.IntRange(0, 2).Draw(t, "records") {
		m.Records = append(m.Records, &value.Record{
			Key:    key(1),
			Value:  value.Value{Data: string(rapid.SliceOfN(rapid.Byte(), 0, value.MaxData).Draw(t, "data")), Expires: instant.Draw(t, "expires")},
			Ballot: rapid.Uint64().Draw(t, "ballot"), Sequence: rapid.Uint64().Draw(t, "sequence"),
		})
	}
	return m
}

func TestFullPageFitsAFrame(t *testing.T) {
	for _, size := range [][2]int{{1, 0}, {32, 0}, {MaxLockName, 0}, {1, value.MaxData}, {MaxLockName, value.MaxData}} {
		r := &value.Record{
			Key: value.Key{Lock: strings.Repeat("n", size[0])}, Value: value.Value{Data: strings.Repeat("d", size[1]), Expires: value.Never - 1},
			Ballot: math.MaxUint64, Sequence: math.MaxUint64,
		}
		m := sample(node.MsgValueReply)
		m.Value.Key.Lock = strings.Repeat("k", MaxLockName)
		m.Value.Records = slices.Repeat([]*value.Record{r}, value.PageBytes/(64+size[0]+size[1])+1)
		m.Value.Equal = make([]bool, value.MaxRanges)
		p := encode(t, m)
		if back, err := decodeSample(p); err != nil || !same(back, m) || len(p) > MaxFrame-2<<10 {
			t.Errorf("names of %d bytes and data of %d: %d bytes and %v, want a frame with room for later fields", size[0], size[1], len(p), err)
		}
	}
}

func TestFullCatchUpFitsAFrame(t *testing.T) {
	ranges := func(size int) []value.Range {
		key := value.Key{Space: math.MaxUint8, Lock: strings.Repeat("k", size)}
		return slices.Repeat([]value.Range{{After: key, Last: key, Compare: true, Hash: math.MaxUint64}}, value.PageBytes/(32+2*size))
	}
	for name, fill := range map[string]func(*value.Message){
		"hashes":      func(m *value.Message) { m.Known = slices.Repeat([]uint64{math.MaxUint64}, value.MaxKnown) },
		"short names": func(m *value.Message) { m.Ranges = ranges(1) },
		"long names":  func(m *value.Message) { m.Ranges = ranges(MaxLockName) },
	} {
		m := sample(node.MsgValue)
		m.Value.Key.Lock = strings.Repeat("k", MaxLockName)
		fill(m.Value)
		if back, err := decodeSample(encode(t, m)); err != nil || !same(back, m) {
			t.Errorf("%s: got %v, want the same message", name, err)
		}
	}
}

func TestRecordsAreValidated(t *testing.T) {
	m := sample(node.MsgValueReply)
	valid := string(encode(t, m))
	const record = "\x96\x01\xa1r\xa2\x00\xff\x3e\x3f\x40"
	for want, c := range map[string][2]string{
		"data has 1025 bytes":    {"\xa2\x00\xff", "\xda\x04\x01" + strings.Repeat("d", value.MaxData+1)},
		"lock is empty":          {"\xa1r", "\xa0"},
		"has the control":        {"\xa1r", "\xa1\n"},
		"expires is":             {"\xff\x3e", "\xff\xcf\x40\x00\x00\x00\x00\x00\x00\x01"},
		"lock is missing":        {record, "\x90"},
		"records has 641 values": {"\x91" + record, "\xdc\x02\x81" + strings.Repeat(record, 641)},
	} {
		_, err := decodeSample([]byte(strings.Replace(valid, c[0], c[1], 1)))
		if !errors.Is(err, ErrInvalidFrame) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrInvalidFrame with %q", err, want)
		}
	}
	m.Value.Records[0] = nil
	if _, err := encodeMessage(&m); !errors.Is(err, ErrInvalidMessage) {
		t.Errorf("a nil record: got %v, want ErrInvalidMessage", err)
	}
}
