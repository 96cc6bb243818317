package cli

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

var cronMinutes = flag.Int("cron", 0, "for how many minutes TestWithCron has Debian's cron start jobs; it needs root and the package cron")

// Debian's cron starts two jobs on five hosts each minute: one that picks up to 0.9 s, and
// one that fails wherever it is run first. Both are done once a minute, and only the failure
// is mailed. A lock of its own for each minute stands for the night.
func TestWithCron(t *testing.T) {
	if *cronMinutes == 0 {
		t.Skip("takes minutes; run it with -cron 20 -timeout 30m")
	}
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	hosts := startMembers(t, fleet.Config{
		Members: fleet.Names(5),
		Flags:   func(string) []string { return []string{"--profile", "wan"} }, // no machine is paused for 10 s
	})
	launch(t, hosts.API("n1"), "lock", "a", "--", "true").want(0) // no machine has just started
	dir := t.TempDir()
	const done = `echo "$DMUTEX_LOCK done" >> runs`
	script(t, dir, "good", `sleep 0.$(date +%M | tail -c 2)`, done)
	script(t, dir, "bad", `mkdir $DMUTEX_LOCK 2>/dev/null && { echo "$DMUTEX_LOCK failed"; exit 1; }`, done)
	script(t, dir, "sendmail", `cat >> mail`)
	var table strings.Builder
	for _, name := range hosts.Nodes() {
		for _, job := range []string{"good", "bad"} {
			fmt.Fprintf(&table, "* * * * *  root  %s=1 DMUTEX_API=%s %s lock %s$(date +\\%%H\\%%M) --once 12h -- %s/%[4]s\n",
				fleet.ProgramVariable, hosts.API(name), exe, job, dir)
		}
	}
	runCron(t, dir, table.String(), time.Duration(*cronMinutes)*time.Minute)
	runs, mail := read(t, dir, "runs"), read(t, dir, "mail")
	t.Logf("%s\n%d mails", runs, strings.Count(mail, "Subject: "))
	for line := range strings.Lines(runs) {
		lock := strings.Fields(line)[0]
		if strings.Count(runs, lock+" done") != 1 {
			t.Errorf("%s was done %d times, want once", lock, strings.Count(runs, lock+" done"))
		}
		if failed := strings.Count(mail, lock+" failed"); strings.HasPrefix(lock, "bad") != (failed == 1) {
			t.Errorf("%s failed %d times", lock, failed)
		}
	}
	if good, bad := strings.Count(runs, "good"), strings.Count(runs, "bad"); good < *cronMinutes || bad != good {
		t.Errorf("%d and %d jobs were done in %d minutes, want one of each a minute", good, bad, *cronMinutes)
	}
	if mails := strings.Count(mail, "Subject: "); mails != strings.Count(runs, "bad") {
		t.Errorf("%d mails, want one for each failure:\n%s", mails, mail)
	}
}

func script(t *testing.T, dir, name string, lines ...string) {
	t.Helper()
	text := "#!/bin/sh\ncd " + dir + "\n" + strings.Join(lines, "\n") + "\n"
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// runCron has cron work by this table and no other, in mounts of its own.
func runCron(t *testing.T, dir, table string, d time.Duration) {
	t.Helper()
	jobs := filepath.Join(dir, "cron.d")
	if err := os.Mkdir(jobs, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(jobs, "jobs"), []byte(table), 0o644); err != nil {
		t.Fatal(err)
	}
	const mailer = "/usr/sbin/sendmail"
	if empty, err := os.OpenFile(mailer, os.O_CREATE|os.O_EXCL, 0o755); err == nil { // a mount needs something under it
		_ = empty.Close()
		t.Cleanup(func() { _ = os.Remove(mailer) })
	}
	cron := exec.Command("sh", "-ec", `
		mount --bind cron.d /etc/cron.d
		mount --bind /dev/null /etc/crontab
		mount -t tmpfs none /var/spool/cron/crontabs
		mount --bind sendmail `+mailer+`
		exec cron -f`)
	cron.Dir, cron.SysProcAttr = dir, &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	var said buffer
	cron.Stdout, cron.Stderr = &said, &said
	if err := cron.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cron.Wait() }()
	select {
	case err := <-ended:
		t.Fatalf("cron ended: %v (it needs root and the package cron): %s", err, said.String())
	case <-time.After(time.Until(time.Now().Truncate(time.Minute).Add(d + 90*time.Second))): // the last ones have half a minute
	}
	_ = cron.Process.Kill()
	<-ended
	if text := said.String(); text != "" {
		t.Errorf("cron says %q", text)
	}
}
