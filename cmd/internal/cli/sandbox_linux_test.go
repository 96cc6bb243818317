//go:build slow && !race

package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// fatal makes a system call kill its process, as SystemCallFilter= of systemd does.
func fatal(call string) restriction {
	return restriction(`ulimit -c 0; exec /usr/bin/python3 -c 'import os, seccomp, sys
f = seccomp.SyscallFilter(seccomp.ALLOW); f.add_rule(seccomp.KILL_PROCESS, sys.argv[1]); f.load()
os.execv(sys.argv[2], sys.argv[2:])' ` + call + ` "$@"`)
}

// systemCalls returns the system calls of a run of the program.
func systemCalls(t *testing.T, run func(restriction)) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "trace")
	run(restriction(`exec strace -Df -o ` + file + ` "$@"`))
	text, _ := os.ReadFile(file)
	var calls []string
	for _, m := range regexp.MustCompile(`(?m)^\d+ +(\w+)\(`).FindAllStringSubmatch(string(text), -1) {
		calls = append(calls, m[1])
	}
	return slices.Compact(slices.Sorted(slices.Values(calls)))
}

// Without these calls, no program could read and write files, serve connections or run a child.
// The Go runtime makes the last ones only now and then.
const basicCalls = `accept4 bind listen shutdown clone wait4 getppid fchmod fsync fdatasync ftruncate
	getdents64 lseek mkdirat pread64 pwrite64 readlinkat renameat unlinkat uname faccessat2 getuid geteuid getgid getegid
	clock_gettime clock_nanosleep exit getpid madvise restart_syscall rt_sigreturn sched_yield tgkill`

// The test forbids each system call that "dmutex lock" or the agent makes beyond the basic ones.
func TestNoForbiddenCallKills(t *testing.T) {
	needsHost(t)
	if err := exec.Command("/usr/bin/python3", "-c", "import seccomp").Run(); err != nil {
		t.Skipf("this test needs python3-seccomp: %v", err)
	}
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	basic := append(systemCalls(t, func(r restriction) { r.launch(t, api, "locks").want(0) }), strings.Fields(basicCalls)...)
	job := func(name string) []string {
		return []string{
			"lock", name, "--once", "ever", "--attempts", "1",
			"--health-cmd", "true", "--health-interval", "1s", "--health-retries", "1", "--", "sleep", "1.5",
		}
	}
	for program, run := range map[string]func(*testing.T, restriction, string){
		"lock": func(t *testing.T, r restriction, call string) {
			if p := r.launch(t, api, job(call)...); p.status() != 0 {
				p.want(exitCannotRun)
				p.wantOneLine(call, "")
				launch(t, api, job(call)...).want(0) // The attempt is not spent.
			}
		},
		"agent": func(t *testing.T, r restriction, call string) {
			addrs := freeport.Addrs(t, 2)
			own := addrs[0]
			p := r.launch(t, "", "agent", "--api", own, "--name", "a", "--peers", "a="+addrs[1], "--state", t.TempDir(), "--ttl", "3s")
			if !p.startsAsAgent() {
				p.want(exitFailure)
				p.wantOneLine(call, "")
				return
			}
			launch(t, own, "init").want(0)
			launch(t, own, "lock", call, "--", "sh", "-c", "kill -9 $(cut -d' ' -f4 /proc/$PPID/stat); sleep 1").status()
			launch(t, own, job(call)...).want(0)
			p.signal(syscall.SIGTERM)
			p.want(0)
		},
	} {
		calls := systemCalls(t, func(r restriction) { run(t, r, "none") })
		if !slices.Contains(calls, "mlock2") {
			t.Errorf("the trace of %s lacks mlock2: %v", program, calls)
		}
		for _, call := range calls {
			if !slices.Contains(basic, call) {
				t.Run(program+" "+call, func(t *testing.T) { run(t, fatal(call), call) })
			}
		}
	}
}

func TestSecretsAsPlatformsDeliverThem(t *testing.T) {
	needsHost(t)
	t.Parallel()
	dir, secret := t.TempDir(), keygen.NewSecret()
	file := filepath.Join(dir, "secret")
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	mounted := func(mode, access string) restriction {
		return restriction("chmod "+mode+" "+file+"; ") + afterMount(fmt.Sprintf("-o bind,%s %s %[2]s", access, dir), unrestricted)
	}
	try := func(r restriction, flag string, starts bool, message string) {
		t.Helper()
		args := "agent --api 127.0.0.1:0 --name a --peers a=" + freeport.Addrs(t, 1)[0] + " --state " + t.TempDir() + " " + flag
		p := r.launch(t, "", strings.Fields(args)...)
		if p.startsAsAgent() != starts || strings.Count(p.stderr.String(), message) != 1 {
			t.Errorf("%s %s: got %s, want %q once", r, flag, &p.stderr, message)
		}
	}
	for _, flag := range []string{"--keys " + dir, "--keys " + file, "--api-token-file " + file} {
		try(mounted("444", "ro"), flag, true, "all users can read")
		try(mounted("644", "ro"), flag, false, "defaultMode")
		try(mounted("444", "rw"), flag, false, "chmod")
	}
	for _, variable := range []string{"DMUTEX_SECRET", "DMUTEX_API_TOKEN"} {
		with := func(text string) restriction { return restriction("export "+variable+"='"+text+"'; ") + unrestricted }
		try(with(secret), "", true, "agent started")
		for _, form := range []string{
			"%.0s", "${%s}", "$(%s)", "$%s", "{{.%s}}", "<%s>", `"%s"`, "op://vault/%s", "arn:aws:ssm:%s",
			"prod-${%s}", "%%{%s}", "__%s__", "@%s@", "ENC[%s]", "/run/secrets/%s", "projects/1/secrets/%s",
		} {
			try(with(fmt.Sprintf(form, "the_secret_of_the_cluster_in_the_vault")), "", false, variable)
		}
	}
	_, api := startAgent(t, "--dev")
	("export DMUTEX_SECRET=x DMUTEX_API_TOKEN=; " + unrestricted).launch(t, api, "lock", "a", "--", "printenv", "DMUTEX_SECRET").want(1)
}
