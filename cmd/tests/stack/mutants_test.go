//go:build linux

package stack

import (
	"bufio"
	"cmp"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

var mutantSeeds = flag.String("mutant-seeds", "", "the number of seeds within which the simulation must catch each mutant")

// mutant is a deliberate bug that callers can notice.
type mutant struct{ name, file, right, wrong string }

func mutants() []mutant {
	const api, client, stop = "dmutex/x/api/server/", "dmutex/x/api/client/", "dmutex/internal/inspect/stop.go"
	return []mutant{
		{"the client counts from the response", client + "renew.go", "return sent + time.Duration", "return received + time.Duration"},
		{"the agent ignores the node's deadline", api + "report.go", "min(granted, l.terms.Expires)", "l.terms.Expires"},
		{"the agent ignores its own TTL", api + "report.go", "min(granted, l.terms.Expires)", "granted"},
		{"the agent ignores drift", api + "report.go", " * (1 - drift) / (1 + drift))", " + 0*drift)"},
		{"an abandoned acquire never expires", api + "leasecalls.go", "Clock() + min(l.server.pace()/4, l.ttl())", "Clock() + time.Hour"},
		{"an update takes an earlier result", "dmutex/internal/local/value.go", "if q.outstanding { // The previous", "if false { //"},
		{"a late write is accepted", api + "storage.go", "mode&writes != 0 && sequence <= l.terms.Sequence", "false"},
		{"a repeated write is accepted", api + "storage.go", "sequence <= l.terms.Sequence", "sequence < l.terms.Sequence"},
		{"a late delegated write is accepted", api + "delegation.go", "unused && sequence == i.Latest", "unused"},
		{"a delegated read stops no late write", api + "delegation.go", "i.Latest++\n\t\treturn nil", "return nil"},
		{"a repeated delegated write is retried", api + "delegation.go", "sequence != 0 && !unused", "false"},
		{"a reserved connection leaks", api + "table.go", "if l.terms.Polls {\n\t\tt.conns.Add(l.prefix, -1)", "if l.terms.Polls && l.hold.reported {\n\t\tt.conns.Add(l.prefix, -1)"},
		{"a prefix has no share", api + "internal/share/usage.go", `return prefix == "" ||`, "return true ||"},
		{"a revoked token keeps its leases", api + "revocation.go", "l.shorten(l.ttl())", ""},
		{"deleted names keep their places", "node/value/purge.go", "if len(sealed) > 0 {", "if false {"},
		{"a member does not catch up", "node/value/member.go", "return !found &&", "return false && !found &&"},
		{"a job has a further attempt", "dmutex/internal/job/decision.go", ">= d.attemptsAllowed(", "> d.attemptsAllowed("},
		{"a run without a result is not counted", "dmutex/internal/job/decision.go", "if len(runs) == 0 {", `if len(runs) == 0 || runs[0].State == "" {`},
		{"a paused job runs", "dmutex/internal/job/obstacle.go", "if pause.Since.IsZero() {", "if true {"},
		{"a drained agent starts jobs", "dmutex/internal/job/obstacle.go", "&& d.cluster.IsDrained:", "&& false:"},
		{"a miss is not recorded", "dmutex/internal/local/jobcall.go", "lease.recordMiss(held)", ""},
		{"a final failure is retried", "dmutex/internal/job/record.go", "record.Attempts = run.Attempt", ""},
		{"a job runs after its success", "dmutex/internal/job/decision.go", "if later || succeeded {", "if later || succeeded && run.Attempt == 1 {"},
		{"a short period shortens the life of a record", "dmutex/internal/job/decision.go", "next.Expires = stored.Expires", ""},
		{"a job ignores its time zone", "dmutex/x/api/wire/job.go", "period.Parse(r.Period)", `period.Parse(func(text, _ string) string { return text }(period.Split(r.Period)))`},
		{"a host that has failed is deferred forever", "dmutex/internal/job/delay.go", "deferrals < rank", "rank > 0"},
		{"a deferred caller skips the job", "dmutex/internal/local/jobcall.go", `case response.Deferral != "":`, "case false:"},
		{"the status ignores the bound for clocks", "dmutex/x/wallclock/wallclock.go", "m.MaxError / 5", "time.Minute"},
		{"a job tolerates less than the bound", "dmutex/internal/job/decision.go", "d.members.Tolerance()", "d.members.Warning()"},
		{"a slow node keeps its grants", "node/requester_detector.go", "p.lastEcho().Add(d)", "p.lastReply.Add(d)"},
		{"retries outlast MaxWait", client + "lock.go", "return elapsed < a.opts.MaxWait", "return true"},
		{"a removed token is only retired", api + "internal/auth/tokens.go", "for _, c := range added {", `for _, c := range []Caller{{Scope: access.Scope{Role: access.RoleAdmin}}} {`},
		{"the agent drops the caller's host", api + "lease.go", "request.Host,", `"",`},
		{"a member counts itself before it stops", stop, "case p.Name == all.Self:\n\t\tcase problem", "case problem"},
		{"a member trusts its own view before it stops", stop, "len(healthy)-len(unusable) <", "len(healthy) <"},
		{"an exclusive lock ignores the slots", "node/member_grants.go", "if mb.conflictAhead(l.queue[next]) != nil {", "if false {"},
		{"a step-down reaches any lease", "node/admin_actions.go", "if _, ok := a.namedLease(l); !ok {", "if l == nil || l.lease == nil {"},
		{"a successor is not promoted", "node/admin_actions.go", "return ad.promote(a, l)", "return actionResult{done: true, host: a.Successor}"},
		{"the client ignores a step-down", client + "renew.go", "if r.StepDown != (wire.StepDown{}) {", "if r.StepDown.Draining {"},
		{"a client does not refuse an operator", "dmutex/internal/local/action.go", "n.cfg.IsClient() && lease.Node != n.cfg.Name", "false"},
		{"a remote holder passes /leaderz", api + "leader.go", "return !remote && l.isValid()", "return remote || l.isValid()"},
		{"the status does not wake a client", "node/admin.go", "n.requester.heartbeat.followPace()", ""},
		{"a scrape wakes a client", "dmutex/internal/local/proxy.go", "if !n.cfg.IsClient() { // A scrape", "if true { //"},
		{"a client rests for good", "node/requester_rest.go", "hb.env.rest.idleRounds++", "hb.env.rest.idleRounds = mix(hb.env.cfg.seed(), 0) + 1"},
		{"the agent drops the TTL of a lease", api + "lease.go", "TTL:       l.terms.TTL,\n\t\tStrictTTL: request.StrictTTL,", ""},
		{"a command drops its TTL", "cmd/internal/cli/lock/acquire.go", " r.opts.ttl,", " 0,"},
		{"a holder reclaims no grant", "node/member_reclaim.go", "return m.ToIncarnation == mb.env.inc &&", "return false &&"},
		{"Close releases the locks that it abandons", "dmutex/internal/local/loop_close.go", "l.haltFor(haltAbandoned)", "l.core.Shutdown(l.now)\n\tl.flush()\n\tl.haltFor(haltAbandoned)"},
		{"Close does not wait for the holders", "dmutex/internal/local/loop_close.go", "if !l.survives(lease) {\n\t\t\treturn false", "if l.survives(lease) && false {\n\t\t\treturn false"},
		{"Close releases the locks at an agent", "dmutex/internal/remote/lease.go", "l.held.Abandon()", "go l.held.Unlock(context.Background())"},
		{"every call is admitted", "dmutex/internal/admission/controller.go", "case c.inFlight() < max(1, c.window.size()-c.operations),", "case true,"},
		{"any lease clears /leaderz", api + "table.go", "if t.exclusive[l.name] == l {", "if true {"},
	}
}

// TestMutants tests the simulation. Without the flag -mutant-seeds, it only checks that the mutants
// apply.
func TestMutants(t *testing.T) {
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) {
			overlay := srcedit.Overlay(t, srcedit.Edit{File: m.file, Old: m.right, New: m.wrong})
			if *mutantSeeds == "" {
				return
			}
			started, finding := firstFinding(t, build(t, overlay))
			if finding == "" {
				t.Fatalf("none of %d seeds has caught the mutant", started)
			}
			t.Logf("within %d seeds: %s", started, finding)
		})
	}
}

// build compiles the tests of this package with an overlay, and returns the path of the binary.
func build(t *testing.T, overlay string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "stack.test")
	compile := exec.CommandContext(t.Context(), "go", "test", "-c", "-overlay", overlay, "-vet=off", "-o", binary)
	if output, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("the mutant does not compile: %v\n%s", err, output)
	}
	return binary
}

// firstFinding runs seeds until one of them has a finding, and returns that finding and the number
// of seeds that have started. The finding is empty if all seeds pass.
func firstFinding(t *testing.T, binary string) (started int, finding string) {
	t.Helper()
	run := exec.CommandContext(t.Context(), binary, "-test.v", "-test.run", "WholeStack", "-seeds", *mutantSeeds)
	run.Env = append(os.Environ(), "TMPDIR="+t.TempDir()) // A process that is killed leaves its files behind.
	output, err := run.StdoutPipe()
	run.Stderr = run.Stdout
	if err = cmp.Or(err, run.Start()); err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`^\s*(seed \d+ found \[.*?\])`)
	for lines := bufio.NewScanner(output); finding == "" && lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "=== RUN   TestWholeStack/") {
			started++
		}
		if strings.HasPrefix(lines.Text(), "panic: ") {
			t.Errorf("the simulation has ended early: %s", lines.Text())
		}
		if match := found.FindStringSubmatch(lines.Text()); match != nil {
			finding = match[1]
		}
	}
	_ = run.Process.Kill() // It may have ended.
	_ = run.Wait()         // The finding is the result.
	return started, finding
}
