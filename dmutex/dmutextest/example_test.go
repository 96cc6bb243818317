package dmutextest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// Inside a testing/synctest bubble, an hour-long partition takes no real time. To run the same test
// on real sockets, remove the bubble and replace NewMemory with New.
func ExampleNewMemory() {
	TestUpdater := func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 3})
			lease, err := c.Node("n01").Mutex("report").Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c.Isolate("n01")
			time.Sleep(time.Hour)
			if lease.Context().Err() == nil {
				t.Error("the lease outlives an hour without a quorum")
			}
		})
	}
	_ = TestUpdater
}
