package client

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/job"
)

func TestOverloadDelayDoublesWithinTheWait(t *testing.T) {
	for _, test := range []struct {
		earlier        int
		waitLeft, want time.Duration
	}{
		{0, time.Hour, 500 * time.Millisecond},
		{1, time.Hour, time.Second},
		{100, time.Hour, 4 * time.Second},
		{100, 2 * time.Second, time.Second},
		{100, 0, 500 * time.Millisecond},
	} {
		if got := OverloadDelay(test.earlier, test.waitLeft); got != test.want {
			t.Errorf("after %d pauses, with %v left: got %v, want %v", test.earlier, test.waitLeft, got, test.want)
		}
	}
}

func TestFinishJobRetriesWhileTheLeaseLasts(t *testing.T) {
	finish := hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.returns(l.FinishJob(sc.ctx, errors.New("broken"))) })
	const held = acquired + ` valid_ms:40000
		25 A x/watch ... -> not_held reason:"unknown"`
	play(t, []scenario{
		{"after every error that may pass", one, finish, held + `
			0 A x/finish ... {state:failed,detail:broken,now:2000-01-01T00:00:00Z} -> no_quorum
			50 A x/finish ... -> no_storage
			150 A x/finish ... -> overloaded
			350 A x/finish ... -> closed
			750 A x/finish ... -> out_of_order
			1550 A x/finish ... -> silent
			18050 A x/finish ... -> hangup
			19050 A x/finish ... -> ok
			19050 = <nil>`},
		{"not after an invalid call", one, finish, held + `
			0 A x/finish ... -> after 30 bad_request
			30 = bad_request`},
		{"not at an agent that has forgotten the lease", one, finish, held + `
			0 A x/finish ... -> after 30 not_held reason:"unknown"
			30 = lost ...`},
		{"until the deadline", one, finish, held + `
			0 A x/finish ... -> after 15000 no_quorum
			15050 A x/finish ... -> after 15000 no_quorum
			30150 A x/finish ... -> silent
			40000 ended: lost expired ErrLost
			40000 = lost expired ErrLost`},
		{"briefly after the end of its context", one, finish, held + `
			0 A x/finish ... -> closed
			10 cancel
			50 A x/finish ... -> silent
			1260 = closed`},
	})
}

func TestOtherLanguagesHaveTheSameLimitsForAResult(t *testing.T) {
	for _, c := range []struct{ file, want string }{
		{"../../../contrib/python/src/dmutex/_session.py", fmt.Sprintf("\nRESULT_PATIENCE = %v  #", job.ResultPatience.Seconds())},
		{"../../../contrib/python/src/dmutex/_session.py", fmt.Sprintf("\nCLEANUP_TIME = %v  #", CleanupTime.Seconds())},
		{"../../../contrib/node/src/job.ts", fmt.Sprintf("let end = now() + %v_000;", job.ResultPatience.Seconds())},
	} {
		if source, err := os.ReadFile(c.file); !strings.Contains(string(source), c.want) {
			t.Errorf("%s lacks %q (error: %v)", c.file, c.want, err)
		}
	}
}
