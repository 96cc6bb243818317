package problem

import (
	"fmt"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// OfJobs returns a phrase about the jobs that need attention, such as "the job backup has failed".
// It is empty if there are none.
func OfJobs(jobs []status.Job) string {
	names := make(map[status.JobState][]string)
	var hanging []string
	for i := range jobs {
		if j := &jobs[i]; j.State == status.JobOverdue && j.Latest().State == status.JobRunning {
			hanging = append(hanging, j.Name)
		} else {
			names[j.State] = append(names[j.State], j.Name)
		}
	}
	return strings.Join(slices.Concat(
		jobsPhrase(names[status.JobFailed], "has failed", "have failed"),
		jobsPhrase(names[status.JobUnknown], "has no result", "have no result"),
		jobsPhrase(names[status.JobOverdue], "is overdue", "are overdue"),
		jobsPhrase(hanging, "is overdue and still running", "are overdue and still running"),
	), "; ")
}

// jobsPhrase returns one statement about the named jobs, or nil if there are no names.
func jobsPhrase(names []string, one, many string) []string {
	switch n := len(names); {
	case n == 0:
		return nil
	case n == 1:
		return []string{"the job " + names[0] + " " + one}
	case n <= maxNames:
		return []string{"the jobs " + enumerate(names, "and") + " " + many}
	default:
		return []string{fmt.Sprintf("%d jobs %s", n, many)}
	}
}
