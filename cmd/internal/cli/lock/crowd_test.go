package lock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallerBacksOffWhileItsMachineIsCrowded(t *testing.T) {
	const late = 100 * time.Millisecond
	for name, test := range map[string]struct {
		delay, crowdedFor time.Duration
		least, most       time.Duration
	}{
		"a prompt start":     {delay: crowdedDelay - 1, crowdedFor: time.Hour},
		"a slow start":       {delay: time.Second, most: 4 * time.Second},
		"a burst":            {delay: time.Second, crowdedFor: time.Minute, least: time.Minute, most: time.Minute + late + maxCrowdPause},
		"a lasting overload": {delay: time.Second, crowdedFor: time.Hour, least: maxCrowdWait, most: maxCrowdWait + late},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			sleep := func(_ context.Context, pause time.Duration) bool {
				if time.Sleep(pause); time.Since(began) < test.crowdedFor {
					time.Sleep(late)
				}
				return true
			}
			crowdBackoff{sleep: sleep, limit: maxCrowdWait}.wait(t.Context(), test.delay)
			if took := time.Since(began); took < test.least || took > test.most {
				t.Errorf("%s: the caller has paused for %v, want %v to %v", name, took, test.least, test.most)
			}
		})
	}
}
