package status

import (
	"encoding/json"
	"testing"
	"time"
)

func TestDurationIsMillisecondsInJSON(t *testing.T) {
	for d, want := range map[time.Duration]string{0: "0", 250 * time.Microsecond: "0.25", 1001 * time.Microsecond: "1.001", 1000 * time.Hour: "3600000000"} {
		text, err := json.Marshal(Duration(d))
		if err != nil || string(text) != want {
			t.Errorf("%v is encoded as %s (%v), want %s", d, text, err, want)
		}
		var decoded Duration
		if err := json.Unmarshal(text, &decoded); err != nil || decoded != Duration(d) {
			t.Errorf("%s is decoded as %d (%v), want %d", text, decoded, err, d)
		}
	}
}

func TestWaitingNamesTheKindOfTheHolder(t *testing.T) {
	for want, w := range map[string]Waiting{
		"held by a; a has held it for 0s":                                                    {Limit: 1, OwnLimit: 1},
		"held by a reader on a; a reader on a has held it for 0s":                            {Shared: true},
		"none of 3 slots is free, one is held by a; a has held one of its 3 slots for 0s":    {Limit: 3, OwnLimit: 3},
		"held by a; a has held one of its 3 slots for 0s":                                    {Limit: 3, OwnLimit: 2, Warning: "the limits differ"},
		"all slots must be free, and one is held by a; a has held one of its 3 slots for 0s": {Limit: 3},
		"held exclusively by a; a has held it exclusively for 0s":                            {OwnLimit: 3},
	} {
		w.Holder, w.Host, w.Holds = "agent", "a", true
		if got := w.String() + "; " + w.Blocker(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
