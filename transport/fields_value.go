package transport

import (
	"fmt"
	"math"

	"github.com/treequorum/dmutex/node/value"
)

// maxRecords is the most records that one page can hold. The core counts 64 bytes for the numbers
// of each record, which is more than their encoding takes, so a full page fits a frame.
const maxRecords = value.PageBytes / 64

// valueMessage visits the fields of a MsgValue or a MsgValueReply.
func (c *coder) valueMessage(message **value.Message) {
	m := required(c, "value message", message)
	if m == nil {
		return
	}
	num(c, "kind", &m.Kind, 1, math.MaxUint8) // A later version may add kinds.
	unsigned(c, "round", &m.Round)
	c.key(&m.Key, 0) // A scan of all locks names none.
	unsigned(c, "ballot", &m.Ballot)
	list(c, "records", &m.Records, maxRecords, c.record)
	c.flag("more", &m.More)
	unsigned(c, "refusal", &m.Refusal)
	c.flag("catch-up", &m.CatchUp)
	list(c, "known", &m.Known, value.MaxKnown, func(hash *uint64) { unsigned(c, "hash", hash) })
	list(c, "ranges", &m.Ranges, value.MaxRanges, c.keyRange)
	list(c, "equal", &m.Equal, value.MaxRanges, func(equal *bool) { c.flag("equal", equal) })
	c.flag("repeated", &m.Repeated)
}

// promise visits the ReadReply that a Grant may carry. An empty array stands for none.
func (c *coder) promise(message **value.Message) {
	outer := c.begin("promise")
	if *message != nil || c.array.values > 0 {
		c.valueMessage(message)
	}
	c.end(outer)
}

func (c *coder) key(k *value.Key, minLen int) {
	unsigned(c, "space", &k.Space)
	c.text("lock", &k.Lock, minLen, MaxLockName)
}

func (c *coder) keyRange(r *value.Range) {
	c.key(&r.After, 0)
	c.key(&r.Last, 0)
	c.flag("compare", &r.Compare)
	unsigned(c, "hash", &r.Hash)
}

func (c *coder) record(record **value.Record) {
	r := required(c, "record", record)
	if r == nil {
		return
	}
	c.key(&r.Key, 1)
	c.bytes("data", &r.Data)
	if len(r.Data) > value.MaxData {
		c.fail("data", fmt.Sprintf("has %d bytes, at most %d are allowed", len(r.Data), value.MaxData))
	}
	num(c, "expires", &r.Expires, 0, uint64(value.Never))
	unsigned(c, "record's ballot", &r.Ballot)
	unsigned(c, "sequence number", &r.Sequence)
}
