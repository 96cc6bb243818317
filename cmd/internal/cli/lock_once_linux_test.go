package cli

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestOnceRunsUntilItHasSucceeded(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, status := range []int{exitBusy, 3} {
		p := launch(t, api, "lock", "a", "--once", "@yearly", "--retry-delay", "0", "--", "sh", "-c", fmt.Sprintf("echo ran; exit %d", status))
		p.wantLine("ran")
		p.want(status)
	}
	once := func(want string) {
		t.Helper()
		p := launch(t, api, "lock", "a", "--once", "@yearly", "--retry-delay", "0", "--", "echo", "ran")
		p.wantLine(want)
		p.want(0)
		if text := p.stderr.String(); text != "" {
			t.Errorf("cron would mail %q", text)
		}
	}
	once("ran")
	launch(t, api, "value", "a", "--set", "this is not the record").want(0)
	once("")
	if text := atTerminal(t, api, "lock", "a", "--once", "@yearly", "--", "echo", "ran"); !strings.HasPrefix(text, "dmutex: a was skipped, because an earlier run began on ") {
		t.Errorf("at a terminal it wrote %q, want why nothing ran", text)
	}
	for command, want := range map[string]string{
		"locks a": "a: attempt 3 of 3 began on ", "jobs": "\na    succeeded  ", "jobs a": "exit status 75", "jobs b": "b has no recorded run",
		"jobs b/": "no job under b/", "events": "the job was skipped, because an earlier run began on ",
	} {
		if text := shown(t, api, strings.Fields(command)...); !strings.Contains(text, want) {
			t.Errorf("dmutex %s prints %q, want %q", command, text, want)
		}
	}
	launch(t, api, "__complete", "jobs", "--forget", "").wantLine("a")
	launch(t, api, "jobs", "--forget", "b").want(exitFailure)
	launch(t, api, "jobs", "--forget", "a").want(0)
	once("ran")
}

func TestOmittedAttemptsDoNotRepeatAJobThatRunsAtMostOnce(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "lock", "a", "--once", "ever", "--attempts", "1", "--", "false").want(1)
	launch(t, api, "lock", "a", "--once", "ever", "--", "true").want(exitNoAttempts)
}

func TestCallersDuringARetryDelay(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	job := func(flags ...string) []string {
		return slices.Concat([]string{"lock", "a", "--once", "ever"}, flags, []string{"--", "echo", "ran"})
	}
	launch(t, api, "lock", "a", "--once", "ever", "--retry-delay", "10m", "--", "false").want(1)
	if text := shown(t, api, "jobs"); !regexp.MustCompile(`ever +in (9m|10m0s)`).MatchString(text) {
		t.Errorf("dmutex jobs prints %q, want when the next attempt is due", text)
	}
	for _, flags := range [][]string{{"--try"}, {"--wait", "0"}, {"--wait", "1s"}} {
		p := launch(t, api, job(flags...)...)
		p.want(exitBusy)
		p.wantMessage(`lock "a" is busy: the job was deferred for `)
	}
	launch(t, api, job("--try", "--busy-status", "0")...).want(0)

	waiter := launch(t, api, job("--retry-delay", "1h")...)
	poll.UntilFinal(t, patience, "the caller is deferred", func() bool {
		return regexp.MustCompile(`the job was deferred for (59m|1h)`).MatchString(shown(t, api, "events"))
	})
	launch(t, api, "lock", "a", "--wait", "10s", "--", "true").want(0)
	waiter.signal(syscall.SIGTERM)
	waiter.want(-int(syscall.SIGTERM))

	launch(t, api, "lock", "a", "--once", "ever", "--retry-delay", "0", "--", "false").want(1)
	text := atTerminal(t, api, job("--retry-delay", "1500ms", "--max-hold", "2s")...)
	if !strings.HasPrefix(text, "dmutex: waiting for the next attempt of a: the job was deferred for ") || !strings.Contains(text, "ran") {
		t.Errorf("at a terminal it wrote %q, want the reason for the delay and a run", text)
	}
}

func TestBusyStatus(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	holder := launch(t, api, "lock", "b", "--", "sh", "-c", "echo in; cat")
	holder.wantLine("in")
	p := launch(t, api, "lock", "b", "--try", "--busy-status", "200", "--", "true")
	p.want(200)
	p.wantMessage("busy")
	p = launch(t, api, "lock", "b", "--try", "--busy-status", "0", "--", "true")
	p.want(0)
	if text := p.stderr.String(); text != "" {
		t.Errorf("--busy-status 0 wrote %q", text)
	}
}

// A job that handles a signal can exit with 0 before its work is complete (hashicorp/nomad#3691).
func TestInterruptedJobHasFailed(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	const job = "trap 'exit 0' TERM INT HUP USR1; echo started; while :; do sleep 0.05; done"
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		p := launch(t, api, "lock", "a", "--once", "ever", "--retry-delay", "0", "--", "sh", "-c", job)
		p.wantLine("started")
		p.signal(sig)
		p.want(-int(sig))
		p.wantMessage("counts as failed")
	}
	p := launch(t, api, "lock", "a", "--once", "ever", "--", "sh", "-c", job)
	p.want(exitNoAttempts)
	p.wantMessage("interrupted by a signal")
	p = launch(t, api, "lock", "a", "--once", "ever", "--attempts", "4", "--retry-delay", "0", "--", "sh", "-c", job)
	p.wantLine("started")
	p.signal(syscall.SIGUSR1) // SIGUSR1 is not a request to terminate.
	p.want(0)

	service := launch(t, api, "lock", "a", "--", "sh", "-c", job)
	service.wantLine("started")
	service.signal(syscall.SIGTERM)
	service.want(0) // Without --once, the exit status is that of the command.
}

func TestInvalidJobFlags(t *testing.T) {
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"a", "--once", "0s", "--", "true"}, "divides a day"},
		{[]string{"a", "--once", "", "--", "true"}, "hourly, daily, weekly, monthly, ever"},
		{[]string{"a", "--once", "daily Mars/Olympus", "--", "true"}, "is no known time zone"},
		{[]string{"a", "--once", "daily", "--attempts", "-1", "--", "true"}, "use 1"},
		{[]string{"a", "--once", "daily", "--attempts", "0", "--", "true"}, "use 1"},
		{[]string{"a", "--attempts", "1", "--", "true"}, "add --once"},
		{[]string{"a", "--retry-delay", "1s", "--", "true"}, "add --once"},
		{[]string{"a", "--once", "daily", "--retry-delay", "-1s", "--", "true"}, "use 0 to retry at once"},
		{[]string{"a", "--once", "0 3 30 2 *", "--", "true"}, "never fires: use hourly"},
		{[]string{"a", "--once", "0 24 * * *", "--", "true"}, `"24" does not select an hour (0-23): use hourly`},
		{[]string{"a", "--max-hold", "-1s", "--", "true"}, "more than 0"},
		{[]string{"a", "--once", "12h"}, "needs a command"},
		{[]string{"a", "--max-hold", "2h"}, "needs a command"},
		{[]string{"a", "--busy-status", "256", "--", "true"}, "0 to 255"},
	} {
		if status, _, stderr := run(t, append([]string{"lock"}, test.args...)...); status != exitUsage || !strings.Contains(stderr, test.want) {
			t.Errorf("%.60q: status %d, %q, want %d and %q", test.args, status, stderr, exitUsage, test.want)
		}
	}
}

// The first attempt is recorded, but its caller receives an error instead of the response.
func TestJobAsksAgainUntilItHasStarted(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for name, failure := range map[string]string{"lost": `"code": "not_held", "reason": "expired"`, "slow": `"code": "overloaded"`} {
		var failed atomic.Bool
		agent := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
		agent.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {} // A release cancels a renewal.
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/locks/"+name+"/begin" && !failed.Swap(true) {
				agent.ServeHTTP(httptest.NewRecorder(), r)
				http.Error(w, "{"+failure+"}", http.StatusConflict)
				return
			}
			agent.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		p := launch(t, server.Listener.Addr().String(), "lock", name, "--once", "ever", "--attempts", "1", "--", "echo", "ran")
		p.wantLine("ran")
		p.want(0)
	}
}

// A caller that the agent has refused has not tried the lock, and other hosts may fare no better.
func TestJobWithTryOutlastsAnOverloadedAgent(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	var calls atomic.Int32
	agent := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
	agent.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {} // A release cancels a renewal.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/acquire") && calls.Add(1) <= 3 {
			http.Error(w, `{"code":"overloaded","message":"too many calls"}`, http.StatusServiceUnavailable)
			return
		}
		agent.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	p := launch(t, server.Listener.Addr().String(), "lock", "a", "--once", "ever", "--try", "--", "echo", "ran")
	p.wantLine("ran")
	p.want(0)
}

func TestJobFollowsTheTimeZoneOfItsCaller(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	inZone := func(zone string) *process {
		return launchCommand(t, api, exec.Command("env", "TZ="+zone, exe, "lock", "a", "--once", "daily", "--retry-delay", "0", "--", "false"))
	}
	p := inZone("Mars/Olympus")
	p.want(exitUsage)
	p.wantMessage("cannot load the time zone")
	inZone("UTC").want(1)
	p = inZone("Asia/Tokyo")
	p.want(1)
	p.wantMessage("used the time zone UTC+00:00, but this one uses UTC+09:00")
	if text := shown(t, api, "jobs", "a"); !strings.Contains(text, "period: daily Asia/Tokyo") {
		t.Errorf("dmutex jobs prints %q, want the time zone of the latest caller", text)
	}
}

func TestJobThatStepsDownHasFailed(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	const job = "trap 'exit 0' TERM; echo started; while :; do sleep 0.05; done"
	p := launch(t, api, "lock", "a", "--once", "ever", "--attempts", "1", "--", "sh", "-c", job)
	p.wantLine("started")
	launch(t, api, "unlock", "a").want(0)
	p.want(exitSteppedDown)
	p = launch(t, api, "lock", "a", "--once", "ever", "--", "true")
	p.want(exitNoAttempts)
	p.wantMessage("stepped down")
}

// refuseResults starts a proxy that refuses the first results of jobs, and counts all results.
func refuseResults(t testing.TB, api string, refusals int64) (address string, results *atomic.Int64) {
	results = new(atomic.Int64)
	agent := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
	agent.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {} // A release cancels a renewal.
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/finish") && results.Add(1) <= refusals {
			http.Error(w, `{"code":"overloaded","message":"too many calls"}`, http.StatusServiceUnavailable)
			return
		}
		agent.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String(), results
}

func TestResultIsRetriedButOnlyBrieflyAfterASignal(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	flaky, _ := refuseResults(t, api, 3)
	launch(t, flaky, "lock", "a", "--once", "ever", "--", "true").want(0)
	launch(t, api, "lock", "a", "--once", "ever", "--", "false").want(0) // The job is skipped.

	broken, _ := refuseResults(t, api, math.MaxInt64)
	p := launch(t, broken, "lock", "b", "--once", "ever", "--", "sh", "-c", "echo started; exec sleep 600")
	p.wantLine("started")
	p.signal(syscall.SIGTERM)
	p.want(-int(syscall.SIGTERM))
	p.wantMessage("may not have been recorded")

	broken, results := refuseResults(t, api, math.MaxInt64)
	p = launch(t, broken, "lock", "c", "--once", "ever", "--", "true")
	poll.Until(t, patience, "the result is retried", func() bool { return results.Load() > 1 })
	p.signal(syscall.SIGTERM)
	p.want(0)
	p.wantMessage("has succeeded, but may run again")
}

// Arguments often contain passwords, and every member logs what an agent knows about a holder.
func TestArgumentsOfACommandDoNotReachTheAgent(t *testing.T) {
	t.Parallel()
	const password = "correct-horse"
	agent, api := startAgent(t, "--dev", "--ttl", longTTL, "--log-level", "debug")
	for _, kind := range []string{"a", "b --once ever", "c --shared", "d --limit 2", "e f"} {
		command := []string{"--", "env", "PASSWORD=" + password, "sh", "-c", "echo ran; exec sleep 600", password}
		p := launch(t, api, slices.Concat([]string{"lock"}, strings.Fields(kind), command)...)
		p.wantLine("ran")
		text := shown(t, api, "locks", "--json")
		p.signal(syscall.SIGTERM)
		p.status()
		text += shown(t, api, "events", "--json") + shown(t, api, "jobs", "--json") + agent.stderr.String()
		if strings.Contains(text, password) || !strings.Contains(text, `"env"`) {
			t.Fatalf("lock %s: want the program without its arguments, got:\n%s", kind, text)
		}
	}
}

func TestRetriesOfAResultEndOneTTLAfterTheJobMustStop(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	stall.Try(t, func(t testing.TB) { // The first command must start within its --max-hold.
		_, api := startAgent(t, "--dev", "--ttl", "5s")
		broken, _ := refuseResults(t, api, math.MaxInt64)
		overdue := launch(t, broken, "lock", "a", "--once", "ever", "--max-hold", "1s", "--", "sleep", "600")
		finished := launch(t, broken, "lock", "b", "--once", "ever", "--max-hold", "2s", "--", "true")
		unlocked := launch(t, broken, "lock", "c", "--once", "ever", "--", "sh", "-c", "echo started; exec sleep 600")
		unlocked.wantLine("started")
		launch(t, api, "unlock", "c").want(0)
		for _, p := range []*process{overdue, finished, unlocked} {
			p.status()
			p.wantMessage("may not have been recorded")
		}
	})
}

func TestJobThatCannotStartWithinMaxHoldKeepsItsAttempt(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	late := launch(t, api, "lock", "a", "--once", "ever", "--max-hold", "1ns", "--", "echo", "ran")
	late.want(exitOverdue)
	late.wantMessage("a was not started within 1ns (--max-hold)\n")
	launch(t, api, "lock", "a", "--once", "ever", "--", "echo", "ran").wantLine("ran")
}

// The holder is new at the first refusal. The caller must not rely on that once the read has ended.
func TestSlowReadOfTheRecordDoesNotHideALastingHolder(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "lock", "a", "--once", "@yearly", "--", "true").want(0)
	toAgent := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: api})
	var delay sync.Once
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/jobs" {
			delay.Do(func() { time.Sleep(3 * time.Second) })
		}
		toAgent.ServeHTTP(w, r)
	}))
	defer slow.Close()
	launch(t, api, "lock", "a", "--", "sh", "-c", "echo in; cat").wantLine("in")
	launch(t, slow.Listener.Addr().String(), "lock", "a", "--once", "@yearly", "--try", "--", "true").want(exitBusy)
}

func TestTryIsSilentOnlyForTheRunOfItsPeriod(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	try := func(name, period string) *process {
		return launch(t, api, "lock", name, "--once", period, "--try", "--", "sh", "-c", "echo in; cat")
	}
	exited := make(chan *process, 5)
	for range cap(exited) { // All callers of one tick start together.
		p := try("a", "@yearly")
		go func() { p.exit <- <-p.exit; exited <- p }()
	}
	for range cap(exited) - 1 {
		p := <-exited
		if p.want(0); p.stderr.String() != "" {
			t.Errorf("cron would mail %q", p.stderr.String())
		}
	}

	try("earlier", "1s").wantLine("in")
	launch(t, api, "lock", "done", "--once", "@yearly", "--", "true").want(0)
	for _, name := range []string{"plain", "done"} {
		launch(t, api, "lock", name, "--", "sh", "-c", "echo in; cat").wantLine("in")
	}
	try("import", "ever").wantLine("in")
	for _, p := range []*process{try("plain", "@yearly"), try("done", "@yearly"), try("import", "ever"), try("earlier", "@yearly")} {
		p.want(exitBusy)
	}
	try("earlier", "1s").want(exitBusy) // The calls above have taken more than a period.
}

// cronie starts the line every minute by CRON_TZ. In UTC, the hour of the line is over.
func TestJobFailsInsteadOfSkippingATickOfItsScheduler(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	tokyo := time.Now().In(time.FixedZone("", 9*60*60))
	line := fmt.Sprintf("* %d,%d,%d * * *", (tokyo.Hour()+23)%24, tokyo.Hour(), (tokyo.Hour()+1)%24)
	earlier := time.Now().Add(-time.Minute)
	caller := client.New(client.Config{Addr: api, Wall: func() time.Time { return earlier }})
	lease, err := caller.Lock(t.Context(), "a", client.Options{Job: &wire.JobRequest{Period: line + " UTC", Asked: earlier}})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(lease.FinishJob(t.Context(), nil), lease.Unlock(t.Context())); err != nil {
		t.Fatal(err)
	}
	for once, want := range map[string]int{line: exitUsage, line + " UTC": exitOK} {
		p := launchCommand(t, api, exec.Command("env", "TZ=UTC", "CRON_TZ=Asia/Tokyo", os.Args[0], "lock", "a", "--once", once, "--", "false"))
		p.want(want)
		p.wantMessage("--once '" + line + " Asia/Tokyo'")
	}
}

// The messages after --max-hold are true, also if the result is not recorded, and lead to a rerun.
func TestMessagesOfAJobThatHangs(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	hang := func(name, stopTimeout string) *process {
		return launch(t, api, "lock", name, "--once", "ever", "--max-hold", "1s", "--stop-timeout", stopTimeout, "--",
			"sh", "-c", "trap 'echo told' TERM; while :; do sleep 0.1; done")
	}
	recorded, lost := hang("a b", "100ms"), hang("c", "1m")
	lost.wantLine("told")
	launch(t, api, "unlock", "c", "--force", "--yes").want(0)
	if lost.status(); strings.Contains(lost.stderr.String(), "not retried") {
		t.Errorf("a job without a record says %q", lost.stderr.String())
	}
	lost.wantMessage("another caller may retry it")
	recorded.want(exitOverdue)
	recorded.wantMessage("it is not retried in this period")
	rerun := launch(t, api, "lock", "a b", "--once", "ever", "--", "true")
	rerun.want(exitNoAttempts)
	rerun.wantMessage("--attempts 2 --retry-delay 0), or first run: dmutex jobs --forget 'a b'")
	if text := shown(t, api, "status"); !strings.Contains(text, "a b has failed") || !strings.Contains(text, `To do: see "dmutex jobs"`) {
		t.Errorf("dmutex status prints %q, want the failed job", text)
	}
}

func TestLockMayHaveTheNameOfAPeriod(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "lock", "db", "daily", "--", "true").want(0)
}

func TestMistakesInFlagsNameTheirCure(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"lock a --onse daily -- true": "did you mean --once?", "value a --set b --wait 25h": "at most a day",
		"jobs --forget a --wait 2d": "at most a day", "lock a --tyr -- true": "did you mean --try?",
		"lock a —once daily -- true": "typographic dash",
	} {
		p := launch(t, "127.0.0.1:1", strings.Fields(line)...)
		p.want(exitUsage)
		p.wantMessage(want)
	}
}
