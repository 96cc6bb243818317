package job

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestDue(t *testing.T) {
	now := time.Date(2026, 3, 4, 3, 0, 0, 0, time.UTC)
	past, soon, later := now.Add(-time.Minute), now.Add(time.Minute), now.Add(time.Hour)
	var never time.Time
	for name, c := range map[string]struct {
		state                    status.JobState
		attempt                  int
		began, retry, next, want time.Time
	}{
		"running":                      {status.JobRunning, 1, past, never, later, never},
		"succeeded":                    {status.JobSucceeded, 1, past, never, later, later},
		"succeeded for ever":           {status.JobSucceeded, 1, past, never, never, never},
		"retry":                        {status.JobFailed, 1, past, soon, later, soon},
		"retry of the period ever":     {status.JobFailed, 1, past, soon, never, soon},
		"next period before the retry": {status.JobFailed, 1, past, later, soon, soon},
		"no attempt left":              {status.JobFailed, 3, past, never, later, later},
		"no result":                    {status.JobUnknown, 1, past, never, later, past},
		"no result, and a fast clock":  {status.JobUnknown, 1, soon, never, later, now},
	} {
		run := status.JobRun{State: c.state, Attempt: c.attempt, Began: c.began}
		job := status.Job{Attempts: 3, Retry: c.retry, Next: c.next, Runs: []status.JobRun{run}}
		if got := Due(&job, now); !got.Equal(c.want) {
			t.Errorf("%s: due at %v, want %v", name, got, c.want)
		}
	}
}
