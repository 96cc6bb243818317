package server

import (
	"maps"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/job"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const (
	// A copy of the list is reused for copyTimePerJob for each job, so the traffic does not grow with the list.
	copyTimePerJob = 3 * time.Millisecond
	// maxCopyIdle is the time without a request after which a copy is dropped.
	maxCopyIdle = 2 * time.Minute
)

// jobCopies has one copy of the list of jobs for each prefix of an API token that has recently asked for it.
type jobCopies struct {
	mu       sync.Mutex
	byPrefix map[string]*jobCopy
}

// jobCopy is a list of jobs that status pages share. It costs nothing while nobody looks.
type jobCopy struct {
	*job.Copy

	askedAt time.Time // It is guarded by the mutex of jobCopies.
}

func (all *jobCopies) of(prefix string) *jobCopy {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.byPrefix, func(_ string, c *jobCopy) bool { return time.Since(c.askedAt) > maxCopyIdle })
	if all.byPrefix[prefix] == nil {
		part := wire.JobQuery{Prefix: prefix, Limit: 1, Survey: surveyTime}
		all.byPrefix[prefix] = &jobCopy{Copy: job.NewCopy(job.CopyRules{Part: part, AgePerJob: copyTimePerJob})}
	}
	all.byPrefix[prefix].askedAt = time.Now()
	return all.byPrefix[prefix]
}
