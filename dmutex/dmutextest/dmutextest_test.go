package dmutextest

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// The tests of package lab cover the effects of the faults.

func TestSetLinkSelectsDirections(t *testing.T) {
	want := lab.Link{Cut: true, Delay: time.Second, Jitter: time.Millisecond, Loss: 0.5}
	for _, tt := range []struct{ from, to, changed string }{
		{"n01", "n02", "n01>n02"},
		{"n01", "", "n01>n02 n01>c01"},
		{"", "c01", "n01>c01 n02>c01"},
		{"", "", "n01>n02 n01>c01 n02>n01 n02>c01 c01>n01 c01>n02"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := NewMemory(t, Options{Nodes: 2, Clients: 1})
			defer c.Heal()
			c.SetLink(Link{From: tt.from, To: tt.to, Cut: true, Delay: want.Delay, Jitter: want.Jitter, Loss: want.Loss})
			var changed []string
			for _, from := range c.Names() {
				for _, to := range c.Names() {
					if from != to && c.lab.Links().Link(from, to) == want {
						changed = append(changed, from+">"+to)
					}
				}
			}
			if got := strings.Join(changed, " "); got != tt.changed {
				t.Errorf("from %q to %q: changed %s, want %s", tt.from, tt.to, got, tt.changed)
			}
		})
	}
}

func TestSetLinkRejectsWhatTheNetworkLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewMemory(t, Options{Nodes: 2, Clients: 2})
		for _, l := range []Link{
			{From: "n1"}, {To: "n1"}, {From: "n01", To: "n01"}, {From: "c01", To: "c02"}, {Flip: 1}, {BytesPerSecond: 1},
		} {
			func() {
				defer func() {
					if recover() == nil {
						t.Errorf("%+v was accepted", l)
					}
				}()
				c.SetLink(l)
			}()
		}
	})
}
