package job

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func TestEachReadOfACopyLearnsOfAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCopy(CopyRules{})
		fail := func(context.Context, wire.JobQuery) (wire.JobList, error) {
			time.Sleep(time.Second)
			return wire.JobList{}, status.CodeNoQuorum
		}
		var reads sync.WaitGroup
		for range 3 {
			reads.Go(func() {
				if list, err := c.Read(t.Context(), fail); err == nil {
					t.Errorf("a read has returned %+v", list)
				}
			})
		}
		reads.Wait()
	})
}
