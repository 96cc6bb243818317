package dmutex

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex/internal/warn"
)

// The leases that share one warning may all be lost, so the end of that warning claims no renewal.
func TestLostLeasesAreNotReportedAsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logger, lines := test.NewNullLogger()
		cfg := &Config{Logger: logger, Name: "a"}
		events := newEmitter(cfg)
		defer events.subscribers.close()
		defer events.log.Close()
		m := newMonitor(&Node{cfg: *cfg, ttl: newMembersTTL(cfg), events: events})
		for i := range maxSimilarWarnings + 1 {
			m.leaseNotRenewed(Event{LeaseID: strconv.Itoa(i)})
		}
		for i := range maxSimilarWarnings + 1 {
			m.leaseEnded(strconv.Itoa(i), false)
		}
		time.Sleep(warn.QuietPeriod)
		m.losing.Sweep()
		synctest.Wait()
		for _, line := range lines.AllEntries() {
			if strings.Contains(line.Message, "renewed again") {
				t.Errorf("the log says %q, but all leases were lost", line.Message)
			}
		}
	})
}
