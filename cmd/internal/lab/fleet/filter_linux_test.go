package fleet

import (
	"slices"
	"testing"

	"github.com/treequorum/dmutex/dmutex/lab"
)

func TestLinksBecomePacketFilterRules(t *testing.T) {
	const from = "ip saddr 10.231.0.1 "
	for _, tt := range []struct {
		name   string
		link   lab.Link
		broken bool
		want   []string
	}{
		{"healthy", lab.Link{}, false, nil},
		{"cut", lab.Link{Cut: true, Loss: 0.5}, false, []string{from + "counter drop"}},
		{"all lost", lab.Link{Loss: 1}, false, []string{from + "counter drop"}},
		{"loss", lab.Link{Loss: 0.2}, false, []string{from + "numgen random mod 1000 < 200 counter drop"}},
		{"throttle", lab.Link{BytesPerSecond: 9}, false, []string{from + "limit rate over 9 bytes/second burst 16384 bytes counter drop"}},
		{"reset", lab.Link{}, true, []string{from + "meta l4proto tcp counter reject with tcp reset"}},
	} {
		h := &hosts{names: []string{"a", "b"}, links: map[[2]string]lab.Link{{"a", "b"}: tt.link}, resets: map[[2]string]int{}}
		if tt.broken {
			h.resets[[2]string{"a", "b"}] = 1
		}
		if got := h.rules("b"); !slices.Equal(got, tt.want) || h.rules("a") != nil {
			t.Errorf("%s: rules %q, want %q", tt.name, got, tt.want)
		}
	}
}
