package gossip

import (
	"encoding/binary"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vmihailenco/msgpack/v5"
)

type fields map[string]any

func encode(f fields) string {
	b, err := msgpack.Marshal(f)
	if err != nil {
		panic(err)
	}
	return string(b)
}

func message(kind byte, f fields) string { return string([]byte{kind}) + encode(f) }

func compound(messages ...string) string {
	b := []byte{msgCompound, byte(len(messages))}
	for _, m := range messages {
		b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
	}
	return string(b) + strings.Join(messages, "")
}

// hostilePayloads returns payloads that must never reach memberlist.
func hostilePayloads() map[string]string {
	const msgUser, msgCompressed = 8, 9
	ping, dead := message(msgPing, fields{"SeqNo": 1}), message(msgDead, fields{"Node": "b"})
	return map[string]string{
		"empty packet":       prefixPacket,
		"user message":       prefixPacket + message(msgUser, fields{}),
		"compressed packet":  prefixPacket + message(msgCompressed, fields{"Buf": "x"}),
		"empty compound":     prefixPacket + compound(),
		"empty message":      prefixPacket + compound(ping, ""),
		"truncated compound": prefixPacket + compound(ping, dead)[:10],
		"nested compound":    prefixPacket + compound(compound(ping)),
		"two probes":         prefixPacket + compound(ping, ping),
		"oversized packet":   prefixPacket + ping + strings.Repeat("x", maxPacketBytes),
		"long value":         prefixPacket + message(msgAlive, fields{"Meta": strings.Repeat("x", maxValueBytes+1)}),
		"claimed string":     prefixPacket + "\x04\x81\xa4Meta\xdb\x7f\xff\xff\xff",
		"claimed map":        prefixPacket + "\x04\xdf\x7f\xff\xff\xff",
		"nested value":       prefixPacket + message(msgAlive, fields{"Meta": []any{[]int{1}}}),
		"too few versions":   prefixState + message(msgPushPull, fields{"Nodes": 1}) + encode(fields{"Vsn": []byte{1}}),
		"empty state":        prefixState,
		"compressed state":   prefixState + message(msgCompressed, fields{"Buf": "x"}),
		"2^32 nodes":         prefixState + message(msgPushPull, fields{"Nodes": uint64(math.MaxUint32)}),
		"negative nodes":     prefixState + message(msgPushPull, fields{"Nodes": -1}),
		"missing nodes":      prefixState + message(msgPushPull, fields{"Nodes": 2}) + encode(fields{}),
		"too many nodes":     prefixState + message(msgPushPull, fields{"Nodes": 50000}) + strings.Repeat("\x80", 50000),
		"user state":         prefixState + message(msgPushPull, fields{"UserStateLen": 20 << 20}),
		"duplicate field":    prefixState + "\x06\x82\xa5Nodes\xce\x00\x10\x00\x00\xa5Nodes\x00",
		"header as an array": prefixState + "\x06\x93\xce\x00\x10\x00\x00\x00\xc2",
	}
}

func TestCheckRejects(t *testing.T) {
	for name, payload := range hostilePayloads() {
		err := checkState([]byte(payload[1:]))
		if payload[:1] == prefixPacket {
			_, err = checkPacket([]byte(payload[1:]))
		}
		if err == nil {
			t.Errorf("%s: accepted %.40q", name, payload)
		}
	}
}

// FuzzDeliver passes payloads from a member to a real memberlist. No payload may crash it, block
// it, leave a goroutine behind, or make it allocate more than 2 MiB.
func FuzzDeliver(f *testing.F) {
	for _, payload := range hostilePayloads() {
		f.Add(payload)
	}
	f.Add(prefixPacket + compound(message(msgPing, fields{"SeqNo": 1, "SourceNode": "b"}), message(msgAlive, alive("b", nil))))
	f.Add(prefixPacket + message(msgIndirectPing, fields{"SeqNo": 1, "Node": "b", "Nack": true}))
	f.Add(prefixPacket + message(msgIndirectPing, fields{"Nack": true})) // It has no target.
	f.Add(prefixPacket + message(msgSuspect, fields{"Incarnation": 1, "Node": "a", "From": "b"}))
	f.Add(prefixState + message(msgPushPull, fields{"Nodes": 1}) + encode(alive("b", fields{"Name": "b", "Meta": "v\na\n1"})))
	f.Fuzz(func(t *testing.T, payload string) {
		synctest.Test(t, func(t *testing.T) {
			a := join(newNetwork(t, "a", "b"), "a")
			synctest.Wait()
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			a.Receive("b", payload)
			synctest.Wait()
			runtime.ReadMemStats(&after)
			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 2<<20 {
				t.Errorf("a payload of %d bytes allocated %d bytes", len(payload), allocated)
			}
		})
	})
}
