package fleet

import (
	"slices"
	"testing"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestLinksBecomePacketFilterRules(t *testing.T) {
	const from = "ip saddr 10.231.0.1 "
	for _, tt := range []struct {
		name   string
		link   dmutextest.Link
		broken bool
		want   []string
	}{
		{"healthy", dmutextest.Link{}, false, nil},
		{"cut", dmutextest.Link{Cut: true, Loss: 0.5}, false, []string{from + "counter drop"}},
		{"all lost", dmutextest.Link{Loss: 1}, false, []string{from + "counter drop"}},
		{"loss", dmutextest.Link{Loss: 0.2}, false, []string{from + "numgen random mod 1000 < 200 counter drop"}},
		{"throttle", dmutextest.Link{BytesPerSecond: 9}, false, []string{from + "limit rate over 9 bytes/second burst 16384 bytes counter drop"}},
		{"reset", dmutextest.Link{}, true, []string{from + "meta l4proto tcp counter reject with tcp reset"}},
	} {
		h := &hosts{names: []string{"a", "b"}, links: map[[2]string]dmutextest.Link{{"a", "b"}: tt.link}, resets: map[[2]string]int{}}
		if tt.broken {
			h.resets[[2]string{"a", "b"}] = 1
		}
		if got := h.rules("b"); !slices.Equal(got, tt.want) || h.rules("a") != nil {
			t.Errorf("%s: rules %q, want %q", tt.name, got, tt.want)
		}
	}
}
