//go:build slow

package dmutex

import (
	"fmt"
	"testing"
	"time"
)

// A checkpoint has room for 2,000 grants of other nodes with this lease TTL.
func TestLeaseSurvivesARestartWhateverOtherNodesHold(t *testing.T) {
	const ttl = 200 * time.Millisecond
	for name, tt := range map[string]struct {
		steps, holders string
		each           int
	}{
		"grants are saved":   {"found abc abc, wait", "bc", 950},
		"grants are omitted": {"found abc abc, wait", "bc", 1050},
		"a member is down":   {"found abc abc, wait, kill c, wait", "b", 2100},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, options{leaseTTL: ttl, steps: tt.steps}, func(t *testing.T, cl *cluster) {
				lease := mustLock(t, cl.at("a").Mutex("l", withTicket("t"), WithLongHold()))
				var others Leases
				for _, holder := range letters(tt.holders) {
					for i := range tt.each {
						others = append(others, mustLock(t, cl.at(holder).Mutex(fmt.Sprint(holder, i), WithLongHold())))
					}
				}
				cl.do("wait")
				cl.wantCleanRestart(lease)
				if err := others.Unlock(); err != nil {
					t.Errorf("other nodes: %.200v", err)
				}
			})
		})
	}
}
