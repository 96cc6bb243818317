//go:build slow

package stories

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/quorum"
)

// lockWith starts the given subset of seven members. After their startup wait, it reports whether a
// client acquires a lock within limit, and how long that takes.
func lockWith(t *testing.T, up quorum.Set, limit time.Duration) (took time.Duration, acquired bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 7, NoStateDirs: true})
		client := startNode(t, cl, "client", func(c *dmutex.Config) {
			c.Role = dmutex.RoleClient
		})
		for i := range up.All() {
			startNode(t, cl, cl.Members()[i], nil)
		}
		time.Sleep(10 * time.Second)
		begin := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		lease, err := client.Mutex(testutil.Unrotated("x")).Lock(ctx)
		took, acquired = time.Since(begin), err == nil
		if acquired {
			mustUnlock(t, lease)
		}
	})
	return took, acquired
}

// sets calls f with every subset of seven members.
func sets(f func(up quorum.Set)) {
	for bits := range 1 << 7 {
		var up quorum.Set
		for i := range 7 {
			if bits>>i&1 == 1 {
				up = up.With(i)
			}
		}
		f(up)
	}
}

// With votes, any majority can grant a lock, whether or not it contains a tree quorum. A minority
// never can.
func TestAnyMajorityLocksWithinThreeTTLs(t *testing.T) {
	const limit = 3 * 3 * time.Second
	slowest, by := time.Duration(0), ""
	sets(func(up quorum.Set) {
		took, acquired := lockWith(t, up, limit)
		if want := up.Len() >= 4; acquired != want {
			t.Errorf("members %v up: acquired = %v within three lease TTLs, want %v", up, acquired, want)
		}
		if acquired && took > slowest {
			slowest, by = took, fmt.Sprint(up)
		}
	})
	t.Logf("slowest %v, with %s up", slowest, by)
}
