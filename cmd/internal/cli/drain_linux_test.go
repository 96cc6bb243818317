package cli

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestDrainWaitsForAJob(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	job := launch(t, api, "lock", "invoices", "--once", "@yearly", "--", "sh", "-c", "echo in; read line")
	leader := launch(t, api, "lock", "leader", "--", "sh", "-c", "echo in; cat")
	job.wantLine("in")
	leader.wantLine("in")
	launch(t, api, "drain", "--wait", "0").want(exitUnavailable)
	drain := launch(t, api, "drain")
	drain.awaitMessage("jobs are running: invoices")
	job.stdin.Write([]byte("\n"))
	job.want(0)
	if line := drain.line(); !strings.HasPrefix(line, "drained until ") || !strings.HasSuffix(line, "a stop ends the other leases: leader") {
		t.Errorf("drain prints %q", line)
	}
	drain.want(0)
	refused := launch(t, api, "lock", "new", "--once", "@yearly", "--try", "--", "true")
	refused.want(exitBusy)
	refused.wantMessage("drained")
	launch(t, api, "drain", "--for", "0").want(0)
	launch(t, api, "lock", "new", "--once", "@yearly", "--try", "--", "true").want(0)
}

func TestJobsShowsAPauseAndAMiss(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	job := []string{"lock", "a", "--once", "@yearly", "--attempts", "1", "--"}
	want := func(command string, texts ...string) {
		t.Helper()
		got := shown(t, api, strings.Fields(command)...)
		for _, text := range texts {
			if !strings.Contains(got, text) {
				t.Errorf("dmutex %s prints %q, want %q", command, got, text)
			}
		}
	}
	want("jobs --pause a --pause b", "a is paused since", "b is paused since", "until it is resumed; the name is unknown")
	want("jobs", "a    paused ", "when resumed", "a is paused since ")
	skipped := launch(t, api, append(job, "false")...)
	if skipped.want(0); skipped.stderr.String() != "" {
		t.Errorf("cron would mail %q", skipped.stderr.String())
	}
	want("jobs --resume a", "a is resumed")
	launch(t, api, append(job, "/missing/backup")...).want(127)
	want("jobs", "a    failed ", "a was not started on ", "/missing/backup")
	want("jobs a", "  0  ", "/missing/backup")
	launch(t, api, append(job, "true")...).want(0)
	want("jobs", "a    succeeded ")
}

func TestMaintenanceRefusesBadInputWithoutAnAgent(t *testing.T) {
	t.Parallel()
	for _, command := range []string{
		"drain --for 25h", "drain --for -1s", "drain --wait -1s", "drain h2", "drain --for 0 --ok-to-stop",
		"jobs --for 1h", "jobs --resume a --for 1h", "jobs --pause a --for 0", "jobs --pause a --for 3651d",
		"jobs --pause a --resume a", "jobs --pause a b", "jobs --pause=", "jobs --pause a --pause b/",
	} {
		launch(t, "127.0.0.1:1", strings.Fields(command)...).want(exitUsage)
	}
}
