package sim

import "testing"

func TestFloodIsDetected(t *testing.T) {
	o, f := &Options{Members: 1, TTL: 10}, &flood{}
	for _, now := range []moment{0, 11} { // The count begins again after one lease TTL.
		for range floodLimit {
			wantKind(t, f.count(now, o), "")
		}
	}
	wantKind(t, f.count(21, o), "flood")
}
