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

func TestStartRaisesTheFloodLimitForOneLeaseTTL(t *testing.T) {
	o, f := &Options{Members: 3, TTL: 10}, &flood{}
	wantLimit := func(now moment, limit int) {
		t.Helper()
		for range limit {
			wantKind(t, f.count(now, o), "")
		}
		wantKind(t, f.count(now, o), "flood")
	}
	f.allowStart()
	wantLimit(0, 360+8)
	f.allowStart() // The next lease TTL must not inherit this allowance.
	wantLimit(11, 360)

	*f = flood{}
	f.allowStart()
	f.allowBacklog(1000, 0) // The end of a pause must not renew an unused allowance.
	wantLimit(1000, 360)
}
