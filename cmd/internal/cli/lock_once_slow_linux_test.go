//go:build slow

package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// cronLine returns the command that the README shows for cron, with the given programs.
func cronLine(t testing.TB, dmutex, backup string) string {
	t.Helper()
	readme, err := os.ReadFile("../../../README.md")
	_, line, _ := strings.Cut(string(readme), "\n0 3 * * *  root  dmutex ")
	line, _, _ = strings.Cut(line, "\n")
	if !strings.Contains(line, "/usr/local/bin/backup") {
		t.Fatalf("the README shows no line for cron: %q (error: %v)", line, err)
	}
	daily := fmt.Sprintf("'0 %d * * *'", (time.Now().Hour()+12)%24) // The test may run at midnight.
	line = strings.Replace(line, "daily", daily, 1)
	return dmutex + " " + strings.ReplaceAll(line, "/usr/local/bin/backup", backup)
}

// cronRun runs the line on all hosts at once, as cron does, and returns what it would mail.
func cronRun(t testing.TB, line string, hosts *fleet.Fleet) string {
	t.Helper()
	var mail bytes.Buffer
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i, name := range hosts.Nodes() {
		api := hosts.API(name)
		wg.Go(func() {
			time.Sleep(time.Duration(i%3) * 100 * time.Millisecond) // The clocks of the hosts differ.
			cmd := exec.Command("/bin/sh", "-c", line)
			cmd.Env = []string{
				"SHELL=/bin/sh", "PATH=/usr/bin:/bin", "HOME=/root", "LOGNAME=root", fleet.ProgramVariable + "=1", "GORACE=atexit_sleep_ms=0", "DMUTEX_API=" + api,
			}
			text, err := cmd.CombinedOutput()
			mu.Lock()
			defer mu.Unlock()
			mail.Write(text)
			if err != nil && len(text) == 0 {
				fmt.Fprintf(&mail, "%s: %v\n", api, err)
			}
		})
	}
	wg.Wait()
	return mail.String()
}

// Five hosts run the line for cron at the same time. One of them runs the job, however short it is,
// and cron has nothing to mail. If the job fails, the next host runs it after a delay, which
// outlasts an outage of its database (dkron-io/dkron#414).
func TestCronLineRunsOnce(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		exe, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		hosts := startMembers(t, fleet.Config{Members: fleet.Names(5)})
		for _, name := range fleet.Names(5) { // Until the cluster exists, a waiting caller rightly says so.
			launch(t, hosts.API(name), "init").want(0)
		}
		kill(t, hosts, fleet.Names(5)...)
		if err := hosts.StartMembers(t.Context()); err != nil {
			t.Fatal(err)
		}
		if mail := cronRun(t, exe+" lock a -- true", hosts); mail != "" {
			stall.Timing(t).Fatalf("on machines that have just started cron mails %q, want nothing", mail)
		}
		dir := t.TempDir()
		backup := filepath.Join(dir, "backup")
		for _, test := range []struct {
			job, mail string
			runs      int
		}{
			{"", "", 1},
			{"sleep 0.3", "", 1},
			{"cd " + dir + "; [ -e back ] || echo $(($(date +%s) + 20)) >back; [ $(date +%s) -ge $(cat back) ] || { echo no database; exit 1; }", "no database\n", 2},
		} {
			script := fmt.Sprintf("#!/bin/sh\necho run >> %s/runs\n%s\nexit 0\n", dir, test.job)
			if err := os.WriteFile(backup, []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
			mail := cronRun(t, cronLine(t, exe, backup), hosts)
			if strings.Contains(mail, "lost nightly") { // A job that has lost its lock may run again.
				stall.Timing(t).Fatalf("job %q: cron mails %q", test.job, mail)
			}
			if mail != test.mail {
				t.Errorf("job %q: cron mails %q, want %q", test.job, mail, test.mail)
			}
			runs, _ := os.ReadFile(filepath.Join(dir, "runs"))
			if got := strings.Count(string(runs), "run"); got != test.runs {
				t.Errorf("job %q: ran %d times, want %d", test.job, got, test.runs)
			}
			_ = os.Remove(filepath.Join(dir, "runs"))
			launch(t, hosts.API("n1"), "jobs", "--forget", "nightly").want(0)
		}
	})
}

// After a power cut, a timer may start a job before the agent listens (dkron-io/dkron#256).
func TestJobWaitsForItsAgent(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		first, api := startAgent(t, "--dev")
		first.signal(syscall.SIGTERM)
		first.want(0)
		job := launch(t, api, "lock", "a", "--once", "ever", "--", "echo", "ran")
		for _, flags := range [][]string{{"--once", "ever", "--try"}, {"--once", "ever", "--wait", "1s"}, nil} {
			launch(t, api, slices.Concat([]string{"lock", "a"}, flags, []string{"--", "true"})...).want(exitUnavailable)
		}
		startAgent(t, "--dev", "--api", api)
		job.wantLine("ran")
		job.want(0)
		if text := job.stderr.String(); text != "" {
			stall.Timing(t).Errorf("cron would mail %q", text)
		}
	})
}

// A job runs while a majority is up. Without a majority, it fails with a message.
func TestOnceNeedsAMajority(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		f := startMembers(t, fleet.Config{Members: fleet.Names(5)})
		launch(t, f.API("n5"), "lock", "a", "--", "true").want(0)
		kill(t, f, "n1", "n2")
		p := launch(t, f.API("n5"), "lock", "a", "--once", "ever", "--wait", "20s", "--", "echo", "ran")
		p.wantLine("ran")
		p.want(0)
		kill(t, f, "n3", "n4")
		p = launch(t, f.API("n5"), "lock", "b", "--once", "ever", "--wait", "5s", "--", "echo", "ran")
		p.want(exitUnavailable)
		p.wantMessage("no quorum")
		if line := p.line(); line != "" {
			t.Errorf("it ran without a quorum: %q", line)
		}
	})
}

// A hung job and its descendants are terminated after --max-hold, even if lock is stopped or the
// whole job is suspended. Such a run has failed.
func TestMaxHoldEndsTheJob(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		_, api := startAgent(t, "--dev", "--ttl", "10s")
		for _, stop := range []syscall.Signal{0, syscall.SIGSTOP, syscall.SIGTSTP} {
			began := time.Now()
			p := launchJob(t, api, "lock", "a", "--once", "ever", "--attempts", "3", "--retry-delay", "0", "--max-hold", "3s", "--stop-timeout", "300ms", "--", "sh", "-c", "trap 'echo told' TERM; setsid sleep 60 & echo $!; while :; do sleep 0.1; done")
			pid := p.number()
			p.signal(stop)
			p.wantLine("told")
			if took := time.Since(began); took < 3*time.Second {
				t.Errorf("the job received SIGTERM after %v, want 3 s", took)
			}
			poll.UntilFinal(t, patience, "the process that left the group has exited", func() bool { return !runs(pid) })
			if stop == syscall.SIGSTOP {
				p.signal(syscall.SIGCONT)
			}
			p.want(exitOverdue)
			p.wantMessage("--max-hold")
		}
		if text := shown(t, api, "jobs", "a"); strings.Count(text, "(--max-hold)\n") != 3 {
			t.Errorf("dmutex jobs prints %q, want three runs that were terminated", text)
		}
		p := launch(t, api, "lock", "a", "--once", "ever", "--attempts", "4", "--retry-delay", "0", "--max-hold", "1h", "--", "echo", "next")
		p.wantLine("next")
		p.want(0)
	})
}
