//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// These tests run the recipes of docs/recipes/PROGRAMS.md with Debian's packages, as root.
// testdata/programs.sh has the fixtures.

// realProgram is a program with a recipe. Its name is that of its lock.
type realProgram struct {
	name, needs string
	user        string         // The default is root.
	stop        syscall.Signal // It makes a server finish its work.
	needsFlag   bool           // SIGTERM to the whole group interrupts that work.
	isClient    bool           // The work runs in a server, which starts first.
}

func realPrograms() []realProgram {
	return []realProgram{
		{name: "celery", needs: "celery", stop: syscall.SIGTERM, needsFlag: true},
		{name: "gunicorn", needs: "gunicorn", stop: syscall.SIGTERM},
		{name: "nginx", needs: "nginx", stop: syscall.SIGQUIT, needsFlag: true},
		{name: "postgres", needs: "pg_ctlcluster", user: "postgres", stop: syscall.SIGINT, needsFlag: true},
		{name: "psql", needs: "pg_ctlcluster", user: "postgres", isClient: true},
		{name: "ssh", needs: "sshd", isClient: true},
		{name: "sudo", needs: "sudo"},
		{name: "address", needs: "arping"},
	}
}

// recipeTrial runs a program of docs/recipes/PROGRAMS.md on the hosts of a cluster.
type recipeTrial struct {
	cluster *cluster
	realProgram

	dir     string // It has a directory for each host.
	recipe  string
	standby *program // The candidate on the second host, once failOver has started it.
}

func deploy(t *testing.T, p realProgram) *recipeTrial {
	t.Helper()
	needsHosts(t)
	if _, err := exec.LookPath(p.needs); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	d := &recipeTrial{cluster: startHosts(t), realProgram: p, dir: t.TempDir()}
	d.recipe = regexp.MustCompile(`.*dmutex lock ` + p.name + ` .*(\n .*)*`).FindString(guideBlocks(t, "recipes/PROGRAMS.md", "sh programs"))
	self, err := os.Executable()
	d.cluster.must(cmp.Or(err, os.Chmod(filepath.Dir(d.dir), 0o755), os.Chmod(d.dir, 0o777))) // Other users need these files.
	d.cluster.must(exec.Command("cp", self, "testdata/programs.sh", d.dir).Run())
	d.cluster.must(os.Rename(filepath.Join(d.dir, filepath.Base(self)), filepath.Join(d.dir, "dmutex")))
	return d
}

// fresh returns the same trial for a subtest, in new directories.
func (d *recipeTrial) fresh(t *testing.T) *recipeTrial {
	t.Helper()
	next := *d
	next.cluster = &cluster{Fleet: d.cluster.Fleet, t: t, dir: d.cluster.dir}
	next.dir = filepath.Join(d.dir, filepath.Base(t.Name()))
	for _, host := range d.cluster.Nodes()[:2] {
		dir := filepath.Join(next.dir, host)
		next.cluster.must(cmp.Or(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o777)))
		if p := next.step(host, "prepare"); p.wait() != 0 {
			t.Fatal(p.output())
		}
		next.step(host, "serve")
	}
	if d.isClient {
		for _, host := range d.cluster.Nodes()[:2] {
			next.shell(host, "sh -c 'until pg_isready || ss -ltn | grep :22; do sleep 0.1; done'").want(0)
		}
	}
	next.cluster.awaitReady()
	return &next
}

// shell executes a command line on a host. Its process group ends with the test.
func (d *recipeTrial) shell(host, line string) *program {
	dmutex := fmt.Sprintf("env %s=1 DMUTEX_API=%s ../../dmutex ", fleet.ProgramVariable, d.cluster.API(host)) // sudo resets the environment.
	user := cmp.Or(d.user, "root")
	cmd := d.cluster.Exec(host, "setpriv", "--reuid", user, "--regid", user, "--clear-groups", "bash", "-c",
		`PATH=$PWD:/usr/sbin:/usr/bin:$(echo /usr/lib/postgresql/*/bin); exec `+strings.ReplaceAll(line, "dmutex ", dmutex))
	cmd.Dir = filepath.Join(d.dir, host)
	cmd.Env = append(cmd.Env, "HOME="+cmd.Dir, "PGHOST=@sockets", "RESTIC_REPOSITORY=../repository", "RESTIC_PASSWORD=test")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	p := d.cluster.program(cmd, []string{host, line})
	d.cluster.t.Cleanup(func() {
		_ = syscall.Kill(-p.PID(), syscall.SIGCONT)
		_ = syscall.Kill(-p.PID(), syscall.SIGTERM)
		if p.wait(); d.cluster.t.Failed() {
			d.cluster.t.Logf("%v wrote: %s", p, p.Stderr())
		}
	})
	return p
}

func (d *recipeTrial) step(host, step string) *program {
	return d.shell(host, "bash ../../programs.sh "+d.name+" "+step)
}

// writes returns the times at which the program has written on a host.
func (d *recipeTrial) writes(host string) (times []float64) {
	text, _ := os.ReadFile(filepath.Join(d.dir, host, "writes"))
	for line := range strings.Lines(string(text)) {
		var at float64
		if _, err := fmt.Sscan(line, &at); err == nil && strings.HasSuffix(line, "\n") {
			times = append(times, at)
		}
	}
	return times
}

func (d *recipeTrial) awaitWrites(host string, n int) {
	d.cluster.t.Helper()
	n += len(d.writes(host))
	poll.Until(d.cluster.t, patience/4, "writes on "+host, func() bool { return len(d.writes(host)) >= n })
}

func (d *recipeTrial) expectClean(want bool) {
	d.cluster.t.Helper()
	time.Sleep(200 * time.Millisecond) // A client may not have noticed the end yet.
	clean := d.step("n1", "clean").wait() == 0
	expect(d.cluster.t, clean == want, "the program has finished its work: %t", clean)
}

// holderPID returns the process of "dmutex lock".
func (d *recipeTrial) holderPID(p *program) int {
	if d.name == "sudo" {
		return childOf(d.cluster.t, p.PID())
	}
	return p.PID()
}

// programEvent ends the turn of a holder.
type programEvent struct {
	name, flags string
	planned     bool
	status      int // The exit status of "dmutex lock", unless it is zero.
	apply       func(d *recipeTrial, holder int)
}

func programEvents() []programEvent {
	return []programEvent{
		{name: "stop", planned: true, apply: func(d *recipeTrial, holder int) { signal(d.cluster.t, syscall.SIGTERM, holder) }},
		{name: "handoff", planned: true, status: 71, apply: func(d *recipeTrial, _ int) { d.cluster.dmutex("n3", "unlock", d.name).want(0) }},
		{name: "max-hold", flags: " --max-hold 6s", planned: true, status: 124, apply: func(*recipeTrial, int) {}},
		{name: "crash", status: 137, apply: func(d *recipeTrial, holder int) {
			signal(d.cluster.t, syscall.SIGKILL, childOf(d.cluster.t, childOf(d.cluster.t, holder)))
		}},
		{name: "kill", apply: func(d *recipeTrial, holder int) { signal(d.cluster.t, syscall.SIGKILL, holder) }},
		{name: "pause", apply: func(d *recipeTrial, holder int) { signal(d.cluster.t, syscall.SIGSTOP, holder) }},
		{name: "partition", status: 70, apply: func(d *recipeTrial, _ int) {
			d.cluster.Faults().Isolate("n1")
			d.cluster.t.Cleanup(d.cluster.Faults().Heal)
		}},
	}
}

// reloadOnAllHosts reloads a server as configuration management does, and then stops the leader.
func reloadOnAllHosts() programEvent {
	return programEvent{planned: true, apply: func(d *recipeTrial, holder int) {
		signal(d.cluster.t, syscall.SIGHUP, d.standby.PID())
		d.reload(holder)
		signal(d.cluster.t, syscall.SIGTERM, holder)
	}}
}

// reload reloads the server on the first host, and waits until it works again.
func (d *recipeTrial) reload(pid int) {
	signal(d.cluster.t, syscall.SIGHUP, pid)
	d.step("n1", "reloaded").want(0)
	d.awaitWrites("n1", 40) // This is more than one task.
}

func TestPrograms(t *testing.T) {
	for _, p := range realPrograms() {
		t.Run(p.name, func(t *testing.T) {
			d := deploy(t, p)
			for _, e := range programEvents() {
				t.Run(e.name, func(t *testing.T) { d.fresh(t).failOver(e) })
			}
			if _, command, _ := strings.Cut(d.recipe, " -- "); p.stop != 0 {
				t.Run("reload", func(t *testing.T) { d.fresh(t).reloadAndStop(d.recipe, syscall.SIGTERM, true) })
				t.Run("reload-on-all-hosts", func(t *testing.T) { d.fresh(t).failOver(reloadOnAllHosts()) })
				t.Run("control", func(t *testing.T) { d.fresh(t).reloadAndStop(command, p.stop, true) })
				t.Run("no-flag", func(t *testing.T) {
					d.fresh(t).reloadAndStop("dmutex lock x --stop-timeout 3s -- "+command, 0, !p.needsFlag)
				})
			}
		})
	}
}

// failOver checks that the standby's program writes only after the holder's has ended.
func (d *recipeTrial) failOver(e programEvent) {
	holder := d.shell("n1", strings.Replace(d.recipe, " -- ", e.flags+" -- ", 1))
	d.awaitWrites("n1", 3)
	d.standby = d.shell("n2", d.recipe)
	poll.UntilFinal(d.cluster.t, patience, "the standby waits", func() bool {
		lock, _ := d.cluster.Client("n3").InspectLock(d.cluster.t.Context(), d.name)
		return lock.Waiting > 0 || d.writes("n2") != nil
	})
	e.apply(d, d.holderPID(holder))
	d.awaitWrites("n2", 10)
	gap := d.writes("n2")[0] - slices.Max(d.writes("n1"))
	expect(d.cluster.t, gap > 0, "the holder's last write is %.2f s before the standby's first", gap)
	if e.status != 0 {
		holder.want(e.status)
	}
	if e.planned && d.stop != 0 {
		d.expectClean(true)
	}
}

// reloadAndStop reloads a server in the middle of its work. It then stops the server with a signal,
// or with a handoff if that is zero.
func (d *recipeTrial) reloadAndStop(line string, stop syscall.Signal, wantClean bool) {
	server := d.shell("n1", line)
	d.awaitWrites("n1", 3)
	if stop == 0 {
		d.cluster.dmutex("n1", "unlock", "x", "--wait", "0")
	} else {
		d.reload(server.PID())
		signal(d.cluster.t, stop, server.PID())
	}
	server.wait()
	d.expectClean(wantClean)
}

// Each retry would add a copy of a job that dmutex cannot stop.
func TestProgramsOutOfReachDoNotMultiply(t *testing.T) {
	d := deploy(t, realProgram{name: "ssh", needs: "sshd", isClient: true}).fresh(t)
	const job = "dmutex lock job --once ever --max-hold 3s --retry-delay 0 -- ssh db timeout 8 ./job"
	d.shell("n1", job).want(124)
	retry := d.shell("n2", job)
	retry.want(76)
	d.awaitWrites("n1", 3)
	expect(t, d.writes("n2") == nil && strings.Contains(retry.output(), "--max-hold"), "only one copy runs, and the retry says why")
	d.shell("n1", "pidwait -f '^timeout 8 ./job'").wait()
}

func TestProgramsThatCannotBeKilledAreNamed(t *testing.T) {
	d := deploy(t, realProgram{name: "sudo", needs: "sudo"}).fresh(t)
	d.cluster.must(os.WriteFile(filepath.Join(d.dir, "sudoers"), []byte("Defaults !fqdn\nnobody ALL=(ALL) NOPASSWD: ALL\n"), 0o440))
	holder := d.shell("n1", `unshare --mount sh -c 'mount --bind ../sudoers /etc/sudoers &&
		exec setpriv --reuid nobody dmutex lock job -- sudo sh -c "timeout 12 ./job; true"'`)
	d.awaitWrites("n1", 3)
	d.cluster.Faults().Isolate("n1")
	holder.want(70)
	expect(t, regexp.MustCompile(`cannot kill process \d+ \("job"\).*sudo dmutex lock`).MatchString(holder.output()), "the job is named")
}

// restic trusts the lock of another host for 30 minutes.
func TestProgramsWithTheirOwnLock(t *testing.T) {
	all := deploy(t, realProgram{name: "restic", needs: "restic"})
	force := func(d *recipeTrial, _ int) { d.cluster.dmutex("n3", "unlock", "--force", "--yes", d.name).want(0) }
	for _, e := range append(programEvents(), programEvent{name: "force", status: 70, apply: force}) {
		t.Run(e.name, func(t *testing.T) {
			d := all.fresh(t)
			d.shell("n1", "sh -c 'restic init && truncate -s 1T data && touch ../n2/data'").want(0)
			holder := d.shell("n1", `unshare --uts sh -c 'hostname other; exec "$@"' sh `+strings.Replace(d.recipe, " -- ", e.flags+" -- ", 1))
			poll.Until(t, patience, "restic locks its repository", func() bool {
				locks, _ := filepath.Glob(filepath.Join(d.dir, "repository", "locks", strings.Repeat("?", 64)))
				return locks != nil
			})
			backup := childOf(t, childOf(t, childOf(t, holder.PID())))
			e.apply(d, holder.PID())
			if e.name == "force" { // After SIGTERM, newer versions remove their lock.
				control := d.shell("n2", strings.Replace(d.recipe, " --remove-all", "", 1))
				expect(t, control.wait() != 0 && strings.Contains(control.output(), "already locked"), "a plain retry fails")
			}
			d.shell("n2", strings.Replace(d.recipe, "'", fmt.Sprintf("'! test -e /proc/%d/exe && ", backup), 1)).want(0)
			d.shell("n2", "restic check").want(0)
			if e.status != 0 {
				holder.want(e.status)
			}
		})
	}
}
