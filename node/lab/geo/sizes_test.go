//go:build slow

package geo

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
)

// messageCounter counts the messages between different members.
type messageCounter struct{ keepAlives, locks int }

func (*messageCounter) Received(node.Message) {}
func (*messageCounter) Emitted(node.Event)    {}

func (c *messageCounter) Sent(m node.Message) {
	switch {
	case m.From == m.To, m.Type == node.MsgValue, m.Type == node.MsgValueReply:
	case m.Type == node.MsgKeepAlive, m.Type == node.MsgKeepAliveAck:
		c.keepAlives++
	default:
		c.locks++
	}
}

// oneRegion returns a layout with n members that are equally far from each other.
func oneRegion(n int) Layout {
	var l Layout
	for i := range n {
		l.Sites = append(l.Sites, fmt.Sprintf("m%03d", i))
		l.RoundTrips = append(l.RoundTrips, slices.Repeat([]time.Duration{inRegion}, n))
		l.RoundTrips[i][i] = 0
	}
	return l
}

// sizeRow returns the row of the table for n members.
func sizeRow(t *testing.T, n int) string {
	var count messageCounter
	c := start(t, oneRegion(n), Options{TTL: 3 * time.Second, Seed: 1, tracer: &count})
	count = messageCounter{}
	c.sleep(c.TTL)
	idle := 2 * float64(count.keepAlives) / float64(n) / c.TTL.Seconds() // Each message has two ends.

	use := func(l *lock, options node.CallOptions, hold time.Duration) {
		k := c.await(c.start(0, l, options, nil))
		c.sleep(hold)
		c.unlock(k)
		c.sleep(2 * inRegion)
	}
	perLock := func(options node.CallOptions, hold time.Duration) float64 {
		const samples = 64
		use(&lock{name: "warm"}, node.CallOptions{}, c.TTL/4) // Afterwards the caller has recent votes.
		count = messageCounter{}
		for i := range samples {
			use(&lock{name: fmt.Sprint(c.lastID, "-", i)}, options, hold)
		}
		return float64(count.locks) / samples
	}
	short := perLock(node.CallOptions{}, 0)
	token := perLock(node.CallOptions{Token: true}, 0)
	command := perLock(node.CallOptions{LongHold: true, Token: true}, 2*inRegion)
	if c.err != nil {
		t.Fatal(c.err)
	}
	return fmt.Sprintf("| %d | %.0f | %.0f | %.0f | %.0f |\n", n, short, token, command, idle)
}

func TestSizesAreDocumented(t *testing.T) {
	var want string
	for _, n := range []int{3, 5, 7, 15, 31} {
		want += sizeRow(t, n)
	}
	document, err := os.ReadFile("../../../docs/internals/COSTS.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(document), want) {
		t.Errorf("the table of sizes in docs/internals/COSTS.md must have these rows:\n%s", want)
	}
}
