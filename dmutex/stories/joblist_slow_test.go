//go:build slow

package stories

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

const manyJobs = 10_000

// Between distant sites, the time of a list depends on what it returns, and not on the number of all jobs.
func TestListOfJobsCostsWhatItReturns(t *testing.T) {
	withAgent(t, func(t *testing.T, s *suite) {
		last := fmt.Sprintf("tenant-%05d/report", manyJobs-1)
		s.recordManyJobs(last)
		s.SetLink(dmutextest.Link{Delay: 125 * time.Millisecond})
		time.Sleep(10 * time.Second)
		for query, want := range map[string]int{"limit=100": 100, "prefix=tenant-07777/": 1, "after=tenant-09000&limit=100": 100} {
			list, took := s.getJobs(query)
			t.Logf("%s: %v", query, took)
			if len(list.Jobs) != want || took > 2*time.Second {
				t.Errorf("%s: got %d jobs after %v, want %d within 2s", query, len(list.Jobs), took, want)
			}
		}
		for _, locks := range []*dmutex.Locker{s.own, s.other} {
			began, count := time.Now(), 0
			for job, err := range locks.Jobs(s.ctx, "") {
				if want := fmt.Sprintf("tenant-%05d/report", count); job.Name != want || err != nil {
					t.Fatalf("got %q and %v, want %s", job.Name, err, want)
				}
				if count++; count == 100 && time.Since(began) > 2*time.Second {
					t.Errorf("the first 100 jobs took %v", time.Since(began))
				}
			}
			if t.Logf("%d jobs: %v", count, time.Since(began)); count != manyJobs {
				t.Errorf("got %d jobs", count)
			}
		}
		if list := s.awaitCopy(); len(list.Jobs) != 1 || list.Jobs[0].Name != last || list.Omitted != manyJobs-1 {
			t.Errorf("the agent's copy is %+v, want the failed job first", list)
		}
		// The copy does not count as complete until it has a later failure, even if its refresh pauses.
		time.Sleep(time.Minute)
		s.getJobs("cached")
		_, _ = s.other.Mutex("a").DoOnce(s.ctx, dmutex.Schedule{Period: "daily"}, fail)
		time.Sleep(time.Minute)
		if list := s.awaitCopy(); list.Jobs[0].Name != "a" {
			t.Errorf("the agent's copy is %+v, want the new failure", list)
		}
		team := "read:tenant-0999:" + suiteToken
		s.agent.server.Handler, _ = dmutexhttp.NewHandler(s.Node("n01"), dmutexhttp.Options{Tokens: []string{team}})
		for _, query := range []string{"cached", "limit=20", "prefix=tenant-&after=tenant-0998"} {
			if list, _ := s.getJobsAs(team, query); len(list.Jobs) != 10 || list.Incomplete || list.Next != "" {
				t.Errorf("%s: a team with ten jobs gets %+v", query, list)
			}
		}
	})
}

func (s *suite) awaitCopy() wire.JobList {
	for {
		if list, _ := s.getJobs("cached&limit=1"); !list.Incomplete || s.ctx.Err() != nil {
			return list
		}
		time.Sleep(time.Second)
	}
}

func (s *suite) recordManyJobs(failing string) {
	const lanes = 100
	var wg sync.WaitGroup
	for lane := range lanes {
		wg.Go(func() {
			for i := lane; i < manyJobs; i += lanes {
				name, f := fmt.Sprintf("tenant-%05d/report", i), nothing
				if name == failing {
					f = fail
				}
				if _, err := s.other.Mutex(name).DoOnce(s.ctx, dmutex.Schedule{Period: "daily"}, f); err != nil && name != failing {
					s.t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func (s *suite) getJobs(query string) (wire.JobList, time.Duration) {
	s.t.Helper()
	return s.getJobsAs(suiteToken, query)
}

func (s *suite) getJobsAs(token, query string) (list wire.JobList, took time.Duration) {
	s.t.Helper()
	request := httptest.NewRequestWithContext(s.ctx, http.MethodGet, "http://localhost/v1/jobs?"+query, nil)
	request.Header.Set("Authorization", "Bearer "+token)
	response, began := httptest.NewRecorder(), time.Now()
	s.agent.server.Handler.ServeHTTP(response, request)
	if err := json.Unmarshal(response.Body.Bytes(), &list); err != nil || response.Code != http.StatusOK {
		s.t.Fatalf("%s: got %d, %.200s", query, response.Code, response.Body)
	}
	return list, time.Since(began)
}
