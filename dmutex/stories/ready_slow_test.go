//go:build slow

package stories

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// Just after a partition has healed, the other members have not reached this member for a while.
// That must not be reported as a problem with its address.
func TestHealedPartitionIsNotReportedAsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, lab.Options{Nodes: 3, NoStateDirs: true})
		startNode(t, cl, "n01", nil)
		startNode(t, cl, "n02", nil)
		out := startLogged(t, cl, "n03")
		ttl := leaseTTL(member(cl, 3))
		time.Sleep(2 * ttl)
		for span := ttl / 2; span < 5*ttl; span += ttl / 20 {
			cl.Network().SetOffline("n03", true)
			results, _ := pollReady(member(cl, 3), span)
			cl.Network().SetOffline("n03", false)
			after, _ := pollReady(member(cl, 3), 5*ttl)
			if results = append(results, after...); slices.Contains(results, problem.Unreachable) || results[len(results)-1] != isReady {
				t.Errorf("partitioned for %v: Ready returned %v", span, results)
			}
		}
		if got := out.String(); strings.Contains(got, "cannot reach this node") {
			t.Errorf("log: %s", got)
		}
	})
}
