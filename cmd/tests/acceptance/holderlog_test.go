//go:build acceptance && linux

package acceptance

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// TestSurvivorsKnowWhoHeldALock lets a holder lose its host, and jobs fail and be skipped. It then
// reads the logs and the events of the other hosts.
func TestSurvivorsKnowWhoHeldALock(t *testing.T) {
	check(t, func(t testing.TB) {
		c, logs := startMembersWithLogs(t)
		shows := func(agent, inLog, inEvents string) {
			poll.Until(t, patience, agent+" to log "+inLog, func() bool {
				log, _ := os.ReadFile(filepath.Join(logs, agent+".log"))
				return regexp.MustCompile(inLog).Match(log)
			})
			poll.Until(t, patience, agent+" to list "+inEvents, func() bool {
				events := c.dmutex(agent, "events")
				events.want(0)
				return regexp.MustCompile(inEvents).MatchString(events.output())
			})
		}
		job := func(agent, script string) *program {
			return c.lock(agent, "nightly", "--once", "ever", "--retry-delay", "0", "--", "sh", "-c", script)
		}
		job("n1", "sleep 3; exit 3").want(3)
		shows("n2", `detail="the job failed: exit status 3".* lock=nightly`, `nightly: the lease of .* was released after .*the job failed: exit status 3`)
		job("n1", "true").want(0)
		shows("n1", `msg="the job succeeded".* lock=nightly`, `nightly acquired by .* and released.*: the job succeeded`)
		job("n2", "true").want(0)
		shows("n2", `msg="the job was skipped.* lock=nightly`, `nightly acquired by .* and released.*: the job was skipped`)

		holder := c.lock("n3", "deploy", "--label", "v2", "--require-token", "--", "sleep", "600")
		for _, survivor := range []string{"n1", "n2"} {
			shows(survivor, `new holder.* label=v2 lock=deploy .* since=.* token=\d+`, `deploy is held by .* \(v2\), fencing token \d+`)
		}
		c.kill("n3")
		c.must(holder.Signal(syscall.SIGKILL))
		for _, survivor := range []string{"n1", "n2"} {
			shows(survivor, `detail="n3 stopped answering" held=.* label=v2 lock=deploy .* reason=expired .* since=.* token=\d+`,
				`deploy: the lease of .* \(v2\) expired after .*, fencing token \d+: n3 stopped answering`)
		}
	})
}

// startMembersWithLogs starts three members, and returns the directory of their logs.
func startMembersWithLogs(t testing.TB) (c *cluster, dir string) {
	t.Helper()
	dir = t.TempDir()
	if *logs != "" {
		dir = filepath.Join(*logs, t.Name())
	}
	return startCluster(t, fleet.Config{Members: fleet.Names(3), Logs: dir}), dir
}
