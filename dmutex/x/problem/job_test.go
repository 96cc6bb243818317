package problem

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestOfJobs(t *testing.T) {
	for states, want := range map[string]string{
		"":                                   "",
		"running succeeded":                  "",
		"succeeded failed":                   "the job b has failed",
		"overdue unknown failed overdue":     "the job c has failed; the job b has no result; the jobs a and d are overdue",
		"failed failed failed failed failed": "5 jobs have failed",
	} {
		var jobs []status.Job
		for i, state := range strings.Fields(states) {
			jobs = append(jobs, status.Job{Name: string(rune('a' + i)), State: status.JobState(state)})
		}
		if got := OfJobs(jobs); got != want {
			t.Errorf("%q: got %q, want %q", states, got, want)
		}
	}
}
