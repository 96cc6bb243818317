package dmutex

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestWordsForWhoIsAhead(t *testing.T) {
	for _, test := range []struct {
		say  any
		want string
	}{
		{&BusyError{Waiting: status.Waiting{Lock: "a", Holder: "h2", Holds: true, Since: status.Duration(47123 * time.Millisecond)}}, `dmutex: lock "a" is busy: h2 has held it for 47s`},
		{
			&BusyError{Waiting: status.Waiting{Lock: "a", Holder: "h2", Holds: true, Since: status.Duration(70 * time.Millisecond), Label: "./backup.sh", PID: 4711}},
			`dmutex: lock "a" is busy: h2 has held it for 70ms (./backup.sh, pid 4711)`,
		},
		{&BusyError{Waiting: status.Waiting{Lock: "a", Holder: "h2", Since: status.Duration(time.Second)}}, `dmutex: lock "a" is busy: h2 is first in line`},
		{&BusyError{Waiting: status.Waiting{Lock: "a"}}, `dmutex: lock "a" is busy: another caller is first in line`},
		{status.Waiting{}, "not granted yet"},
		{status.Waiting{Holder: "h2", Holds: true}, "held by h2"},
		{status.Waiting{Holder: "h2", Holds: true, PID: 4711}, "held by h2 (pid 4711)"},
		{status.Waiting{Holder: "h2", Missing: []string{"h3"}}, "h2 is first in line; no answer from h3"},
		{status.Waiting{Starting: []string{"h1", "h2"}}, "waiting for the startup of h1, h2"},
	} {
		if got := fmt.Sprint(test.say); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}

// Seven hosts try at once, as cron has them do: one gets the lock, and all others say so,
// though most were granted some members, and gave them back.
func TestTryNamesWhoHasTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds, delay = 100, 40 * time.Millisecond
		w := newWorld(t, 7)
		w.net = newFakeNetwork(faults{seed: 1, minDelay: delay, maxDelay: delay})
		w.startAll()
		defer w.close()
		random := rand.New(rand.NewPCG(1, 2))
		said := make(map[bool]int) // by whether the holder was known to hold
		for round := range rounds {
			holder, failed := tryOnAll(t, w, fmt.Sprint("job ", round), random)
			for name, err := range failed {
				busy, ok := errors.AsType[*BusyError](err)
				if !ok || busy.Holder != holder {
					t.Errorf("round %d: %s was told %v, want that %s has the lock", round, name, err, holder)
					continue
				}
				said[busy.Holds]++
			}
		}
		t.Logf("%d were told who has the lock, %d who is first in line", said[true], said[false])
		if said[true] < said[false] {
			t.Error("want most to hear that the holder holds")
		}
	})
}

// tryOnAll tries a lock on all nodes within 20 ms, and holds it for a second. It returns who
// got it, and what the others were told.
func tryOnAll(t *testing.T, w *world, lock string, random *rand.Rand) (holder string, failed map[string]error) {
	t.Helper()
	var mu sync.Mutex
	var all sync.WaitGroup
	failed = make(map[string]error)
	for name, n := range w.nodes {
		late := time.Duration(random.Int64N(int64(20 * time.Millisecond)))
		all.Go(func() {
			time.Sleep(late)
			lease, err := n.Mutex(lock).TryLock(t.Context())
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[name] = err
				return
			}
			holder = name
			all.Go(func() {
				time.Sleep(time.Second)
				mustUnlock(t, lease)
			})
		})
	}
	all.Wait()
	if len(failed) != len(w.nodes)-1 {
		t.Errorf("%s: %d of %d tries failed, want all but one", lock, len(failed), len(w.nodes))
	}
	return holder, failed
}
