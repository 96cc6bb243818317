package server

import (
	"os/exec"
	"path"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// Each mutant is a plausible mistake in shared renewals or in the jobs of an agent.
func TestChecksCatchMutants(t *testing.T) {
	const server, client = "dmutex/x/api/server/", "dmutex/x/api/client/"
	for _, m := range []struct{ name, file, right, wrong, test, finding string }{
		{
			"a lease is shortened after its promise", server + "leasecalls.go",
			"response.Warning = l.wait.job.warning", "l.shorten(l.pace() / 8)",
			"TestJobKeepsThePromiseOfItsGrant", "before the deadline",
		},
		{
			"a response covers a lease that it has not renewed", server + "renewall.go",
			"renew(l); err != nil", "renew(l); err != nil && l.held == nil",
			"TestRenewalCoversNoLease", "the secret of a request got",
		},
		{
			"a common result has the token of one lease", server + "leaseset.go",
			"	return &common\n", "	common.Token = first.Token\n	return &common\n",
			"TestSetKeepsAll", "a common result of no single lease",
		},
		{
			"a common result outlasts one of its leases", server + "leaseset.go",
			"min(common.ValidMS, own.ValidMS)", "max(common.ValidMS, own.ValidMS)",
			"TestCommonResult", "in common",
		},
		{
			"a common result hides a request to step down", server + "leaseset.go",
			"own != common", "own.TTLMS != common.TTLMS",
			"TestNewsOfOneLeaseIsNoCommon", "want a result for each lease",
		},
		{
			"a set promises leases that it has not renewed", server + "renewall.go",
			"return l.renewFor(from)", "return nil",
			"TestSetKeepsAll", "got ",
		},
		{
			"a set outlives a lease", server + "lease.go",
			"l.moveTo(nil)", "",
			"TestSetEnds", "want its end at once",
		},
		{
			"a set ignores the scope of an API token", server + "renewall.go",
			"from.Require(access.RoleLock, l.name)", "error(nil)",
			"TestSetGivesNoRight", "a token for only the first lease",
		},
		{
			"a renewal repeats the acquire call", client + "renew.go",
			`lockPath(first.name)+"/watch"`, `lockPath(first.name)+"/acquire"`,
			"TestOneCallRenewsAllLeases", "/acquire",
		},
		{
			"a job begins for a caller that is frozen", server + "jobcall.go",
			"l.calls > 0 && isRecent", "l.calls > 0 || isRecent",
			"TestNoAttemptIsSpent", "want 0 runs",
		},
	} {
		t.Run(m.name, func(t *testing.T) {
			overlay := srcedit.Overlay(t, srcedit.Edit{File: m.file, Old: m.right, New: m.wrong})
			testsize.SkipUnlessFull(t)
			pkg := path.Join("../../../..", path.Dir(m.file))
			run := exec.CommandContext(t.Context(), "go", "test", "-tags", "slow", "-vet=off", "-overlay", overlay, "-run", m.test, pkg)
			output, _ := run.CombinedOutput()
			if !strings.Contains(string(output), "--- FAIL") || !strings.Contains(string(output), m.finding) {
				t.Errorf("%s has not caught the mutant:\n%s", m.test, output)
			}
		})
	}
}
