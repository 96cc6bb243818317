package cli

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestDidItRun(t *testing.T) {
	now := time.Date(2026, 3, 4, 10, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		lock status.Lock
		want string
	}{
		{status.Lock{Name: "nightly", Holder: &status.Holder{Caller: status.Caller{Node: "h2", Label: "done"}}}, ""},
		{status.Lock{Name: "nightly:done", Available: true}, "nightly is not known to be done: the next lock --once runs it"},
		{status.Lock{Name: "nightly:done"}, ""}, // Without a quorum, the agent cannot know.
		{status.Lock{Name: "nightly:done", Holder: &status.Holder{Caller: status.Caller{Node: "h2", Label: "looks"}}}, "nightly is not known to be done: the next lock --once runs it"},
		{
			status.Lock{Name: "nightly:done", Holder: &status.Holder{Caller: status.Caller{Node: "h2", Label: "done"}}},
			"nightly was done by h2, which does not answer now; unless it comes back, the others soon forget that",
		},
		{status.Lock{Name: "nightly:done", Holder: &status.Holder{Caller: status.Caller{Node: "h2", Label: "done"}, Confirmed: true}}, "nightly counts as done while h2 has the lock nightly:done"},
		{
			status.Lock{Name: "nightly:done", Holder: &status.Holder{Caller: status.Caller{Node: "h2", Label: "done", Since: 25_193_000 * ms}, Confirmed: true, Detached: 18_000_000 * ms}},
			"nightly was done by h2 on Wed 4 Mar 03:00:07, 6h59m53s ago; it counts as done until Wed 4 Mar 15:00:00",
		},
	} {
		if got := doneText(&test.lock, now); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}
