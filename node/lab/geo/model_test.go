package geo

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
)

const ms = time.Millisecond

// triangle returns three sites whose lines are not in alphabetical order.
func triangle(t *testing.T) Layout {
	t.Helper()
	l, err := ParseLayout("triangle", "# A comment.\nc 0 100 39\n\na 100 0 10\nb 41 10 0\n")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestRowsOfATriangle(t *testing.T) {
	for _, test := range []struct {
		row         string
		nearestDown bool
		want        time.Duration
	}{
		{"bound: nearest majority (Redlock)", false, (10 + 10 + 40) * ms / 3},
		{"bound: nearest tree quorum", false, (10 + 10 + 40) * ms / 3},
		{"bound: one write to etcd", false, (2*(10+40+100) + 3*(10+10+40)) * ms / 9},
		{"free: Lock with token", false, (10 + 10 + 40) * ms / 3},
		{"bound: nearest majority (Redlock)", true, (100 + 40 + 100) * ms / 3},
		{"free: Lock with token", true, (100 + 40 + 100) * ms / 3},
	} {
		o := Options{TTL: 3 * time.Second, Samples: 1, NearestDown: test.nearestDown}
		if got := measure(t, triangle(t), o, test.row).Mean(); got != test.want {
			t.Errorf("%s, nearest down %v: got %v, want %v", test.row, test.nearestDown, got, test.want)
		}
	}
}

func TestJitterAndLossDelayMessages(t *testing.T) {
	c := start(t, triangle(t).sorted(), defaults)
	c.Jitter, c.Loss = 0.3, 0.1
	var r Result
	for range 10_000 {
		r.record(true, c.delay(100*ms))
	}
	slices.Sort(r.times)
	for percent, want := range map[float64][2]time.Duration{
		1:    {50 * ms, 51 * ms},
		88:   {64 * ms, 65 * ms},
		92:   {350 * ms, 365 * ms}, // One retransmission.
		99.5: {950 * ms, 965 * ms}, // A second one, after twice the timeout.
	} {
		if got := r.Percentile(percent); got < want[0] || got > want[1] {
			t.Errorf("p%v is %v, want %v to %v", percent, got, want[0], want[1])
		}
	}
}

func TestViolationsStopTheMeasurement(t *testing.T) {
	for want, event := range map[string]node.Event{
		"two holders": {Type: node.EventAcquired},
		"token":       {Type: node.EventToken, Token: 1},
		"lost":        {Type: node.EventLost},
		"failed":      {Type: node.EventFailed},
	} {
		c := start(t, triangle(t).sorted(), defaults)
		c.await(c.start(0, c.locks[0], node.CallOptions{Token: true}, nil))
		event.Call = c.start(1, c.locks[0], node.CallOptions{}, nil).id
		if c.observe(&event); c.err == nil || !strings.Contains(c.err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", c.err, want)
		}
	}
}

func TestInvalidMatrices(t *testing.T) {
	for matrix, want := range map[string]string{
		"":                   "this one has 0",
		"a 0":                "this one has 1",
		"a 0 1\na 1 0":       "two lines",
		"a 0 1\nb 1":         `"b" needs 2 round trips`,
		"a 0\nb 1 0":         `"a" needs 2 round trips`,
		"a 0 1\nb 0 1":       "0 in position 2",
		"a 0 1ms\nb 1 0":     `"1ms" is not a round trip`,
		"a 0 -1\nb 1 0":      `"-1" is not a round trip`,
		"a 0 NaN\nb 1 0":     `"NaN" is not a round trip`,
		"a 0 1e30\nb 1e30 0": `"1e30" is not a round trip`,
	} {
		if _, err := ParseLayout("", matrix); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got the error %v, want one with %q", matrix, err, want)
		}
	}
}
