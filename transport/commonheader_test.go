package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/treequorum/dmutex/node"
)

const (
	// commonKindBytes is the encoding of commonKind.
	commonKindBytes = "\xcd\x01\x00"
	// goldenCommonHeader is the common header of a KeepAliveAck with the directory ID 57 and TTL 58.
	goldenCommonHeader = "\x9b" + commonKindBytes + "\x01\x02\x03\x04\x05\x37\x39\x38\x3a" + goldenCondition
	goldenCondition    = "\x9b\xa1e\xc3\xc2\xc3\xc2\xc3\xc3\xa1w\xc3\x1c\xc2"
)

func TestCommonHeaderIsStable(t *testing.T) {
	m := sample(node.MsgKeepAliveAck)
	m.Directory, m.TTL = 57, 58
	common, message := splitMessage(framesOf(t, m))
	if got := string(common[frameHeader:]); got != goldenCommonHeader {
		t.Errorf("got %x, want %x", got, goldenCommonHeader)
	}
	later := frame(withLaterFields(t, []byte(goldenCommonHeader)))
	earlier := frame([]byte("\x99" + goldenCommonHeader[1:len(goldenCommonHeader)-len(goldenCondition)-1]))
	shorter := m
	shorter.TTL, shorter.Condition = 0, node.Condition{}
	got, _, err := decodeFrames(&Decoder{From: "a", To: "b"}, slices.Concat(later, message, earlier, message))
	if want := []node.Message{m, shorter}; err != nil || !slices.Equal(got, want) {
		t.Errorf("after the headers of a later and an earlier version: got %+v, %v, want %+v", got, err, want)
	}
}

// The sizes include the frame's header, and all numbers have their usual magnitude.
func TestRepeatedMessagesAreSmall(t *testing.T) {
	const hour = node.Instant(time.Hour)
	full := request("a", "b", 1)
	full.ID.Incarnation = full.FromIncarnation
	full.Condition.DiskWarning = "a warning that lasts"
	full.Sent, full.Echo, full.Session, full.Wall, full.HighWater = hour, hour, 3, full.Timestamp, 1<<60
	for typ, want := range map[node.MessageType]int{node.MsgKeepAlive: 43, node.MsgKeepAliveAck: 64, node.MsgRelease: 52, node.MsgGossip: 19} {
		full.Type = typ
		frames := framesOf(t, onlyFieldsOf(full))
		var sent sentHeader
		sent.appendMessage(nil, frames)
		if got := len(sent.appendMessage(nil, frames)); got != want {
			t.Errorf("a second %v has %d bytes, want %d", typ, got, want)
		}
	}
}

// Gossip, messages for any incarnation, and messages without a condition alternate with the others.
func TestConnectionCarriesItsCommonHeaderOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		hb := newRecorder()
		b := f.start(t, "b", roleMember, hb)
		a := f.start(t, "a", roleMember, newRecorder())
		toAny := sample(node.MsgValue)
		toAny.ToIncarnation = node.Incarnation{}
		messages := slices.Repeat([]node.Message{sample(node.MsgMembership), sample(node.MsgRequest), toAny, sample(node.MsgGossip)}, 3)
		common, _ := splitMessage(framesOf(t, messages[0]))
		want := uint64(len(common))
		for _, m := range messages {
			a.Send(m)
			synctest.Wait()
			want += uint64(frameHeader + len(encode(t, m)))
		}
		if got := hb.waitCount(t, len(messages)); !slices.EqualFunc(got, messages, same) {
			t.Errorf("got %+v, want %+v", got, messages)
		}
		if out, in := a.Stats(), b.Stats(); out.BytesOut != want || in.BytesIn != want || in.FramesIn != uint64(len(messages)) {
			t.Errorf("counted %+v and %+v, want %d messages in %d bytes", out, in, len(messages), want)
		}
	})
}

func TestNewConnectionStartsWithACommonHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualFabric()
		a := f.start(t, "a", roleMember, newRecorder())
		for i := range 2 {
			hb := newRecorder()
			f.start(t, "b", roleMember, hb)
			a.Send(request("a", "b", i))
			if got := hb.waitCount(t, 1)[0]; got != request("a", "b", i) {
				t.Errorf("connection %d delivered %+v", i, got)
			}
			f.stop(t, "b")
			synctest.Wait()
		}
	})
}

// The reader and the writer of an inbound connection both write. One of them can start a write
// after that of the other has timed out, and before the connection is closed.
func TestFailedWriteLosesNoCommonHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := NewTCP(TCPConfig{Name: "b"})
		near, far := net.Pipe()
		l := newLink(tr, near, bufio.NewReader(near), "a", true, newQueue(tr.limits.Load(), &tr.count))
		m := grant("b", "a", 1)
		l.q.put(&m, time.Now())
		if l.flush() {
			t.Fatal("a write succeeded without a reader")
		}
		l.q.put(&m, time.Now())
		go func() {
			l.flush()
			l.close()
		}()
		stream, _ := io.ReadAll(far)
		if got, _, err := decodeFrames(&Decoder{From: "b", To: "a"}, stream); err != nil || !slices.Equal(got, []node.Message{m}) {
			t.Errorf("got %+v, %v, want %+v", got, err, m)
		}
	})
}

// A fate is what happens after a message has been queued.
type fate byte

const (
	fateWait      fate = iota // The message stays in the queue, from which later ones may evict it.
	fateWrite                 // The queue is written, and a message of an unknown type follows.
	fateExpire                // All queued messages become too old.
	fateMove                  // The queue moves to a new connection.
	fateReconnect             // The queue stays, but the connection is new.
	fateInvalid               // A message follows that cannot be encoded.
	fates
)

// checkTransfer sends messages from a to b. Those that are not dropped must arrive unchanged.
func checkTransfer(t interface{ Fatalf(string, ...any) }, messages []node.Message, fateOf func(int) fate) {
	limits := Limits{QueueMessages: 3, QueueBytes: 1 << 30}.withDefaults()
	q := newQueue(&limits, new(counters))
	var sent sentHeader
	dec := &Decoder{From: "a", To: "b"}
	var now time.Time
	var queued []node.Message
	write := func() {
		var stream []byte
		for q.nonEmpty() {
			batch, _ := q.take(nil, &sent, now)
			stream = slices.Concat(stream, batch, frame([]byte(unknownMessage)))
		}
		if got, _, err := decodeFrames(dec, stream); err != nil || !slices.EqualFunc(got, queued, same) {
			t.Fatalf("got %+v, %v\nwant %+v", got, err, queued)
		}
		queued = nil
	}
	for i, m := range messages {
		q.put(&m, now)
		queued = append(queued, m)
		queued = queued[max(0, len(queued)-limits.QueueMessages):]
		switch fateOf(i) % fates {
		case fateWrite:
			write()
		case fateExpire:
			now = now.Add(limits.QueueAge + 1)
			queued = nil
		case fateMove:
			q = q.moveTo(newQueue(&limits, new(counters)))
			fallthrough
		case fateReconnect:
			sent, dec = nil, &Decoder{From: "a", To: "b"}
		case fateInvalid:
			q.put(&node.Message{Type: node.MsgGoodbye, ToIncarnation: node.Incarnation{Start: -1}}, now)
		case fateWait, fates:
		}
	}
	write()
}

// Each message changes at most one field of the common header, so that most headers are omitted.
func TestDropsDoNotChangeLaterMessages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var messages []node.Message
		var numbers [11]uint64 // The last one belongs to no field.
		for range rapid.IntRange(1, 30).Draw(t, "messages") {
			numbers[rapid.IntRange(0, len(numbers)-1).Draw(t, "field")] = rapid.Uint64Max(1).Draw(t, "value")
			m := sample(rapid.SampledFrom(allTypes()).Draw(t, "type"))
			m.FromIncarnation = node.Incarnation{Start: int64(numbers[0]), Random: numbers[1]}
			m.ToIncarnation = node.Incarnation{Start: int64(numbers[2]), Random: numbers[3]}
			m.Fingerprint, m.Cluster, m.Directory, m.Version, m.TTL = numbers[4], numbers[5], numbers[6], numbers[7], node.Duration(numbers[8])
			m.Condition = node.Condition{StartupWait: node.Duration(numbers[9])}
			m.ID.Incarnation = rapid.SampledFrom([]node.Incarnation{m.FromIncarnation, m.ToIncarnation, {}}).Draw(t, "id")
			messages = append(messages, onlyFieldsOf(m))
		}
		checkTransfer(t, messages, func(int) fate { return fate(rapid.ByteMax(byte(fates-1)).Draw(t, "fate")) })
	})
}

// FuzzConnection decodes a sequence of payloads, each of which follows its length in two bytes. Any
// sequence yields messages or an error, in bounded memory. The messages then survive another
// connection, whatever happens to them before they are written.
func FuzzConnection(f *testing.F) {
	sequence := func(payloads ...[]byte) (input []byte) {
		for _, p := range payloads {
			input = append(binary.BigEndian.AppendUint16(input, uint16(len(p))), p...)
		}
		return input
	}
	full, empty := []byte(goldenCommonHeader), []byte("\x91"+commonKindBytes)
	for _, typ := range allTypes() {
		p := encode(f, sample(typ))
		f.Add(sequence(p, full, p, []byte(unknownMessage), p, empty, p, withLaterFields(f, full), p), []byte{byte(typ), 1, 2, 0, 4})
	}
	for _, value := range hostileValues() {
		if len(value) < readStep {
			f.Add(sequence(full, append([]byte("\x92"+commonKindBytes), value...)), []byte{})
		}
	}
	f.Fuzz(func(t *testing.T, input, script []byte) {
		var stream []byte
		for rest := input; len(rest) > 2; {
			n := min(int(binary.BigEndian.Uint16(rest)), len(rest)-2)
			stream = append(stream, frame(rest[2:2+n])...)
			rest = rest[2+n:]
		}
		dec := &Decoder{From: "a", To: "b"}
		var messages []node.Message
		var err error
		grown := heapGrowth(func() { messages, _, err = decodeFrames(dec, stream) })
		if err != nil && !errors.Is(err, ErrInvalidFrame) {
			t.Fatalf("error %v, want ErrInvalidFrame", err)
		}
		// The list of messages takes most of this memory.
		if limit := uint64(1<<20 + 1024*len(input)); grown > limit || dec.size > maxInterned {
			t.Fatalf("allocated %d bytes and interned %d for an input of %d", grown, dec.size, len(input))
		}
		script = append(slices.Clone(script), byte(fateWrite))
		checkTransfer(t, messages, func(i int) fate { return fate(script[i%len(script)]) })
	})
}
