//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/node/lab/srcedit"
)

// cluster is the harness of this package: a fleet of agents and the programs that use them. All of
// them end with the test. [startCluster] configures the agents with flags, and
// [startConfiguredHosts] with files, as an operator does.
type cluster struct {
	*fleet.Fleet

	t         testing.TB
	dir       string // A temporary directory for the files of the test.
	hostsFile string // The /etc/hosts of the hosts, if it is replaced.

	// Only newConfiguredHosts sets these fields. A change applies from the next start of an agent.
	options hostOptions
	stateOf map[string]string // The hosts that use the state directory of another host.
	jobs    *jobs
}

// startCluster starts a cluster, and waits until all members can acquire locks.
func startCluster(t testing.TB, cfg fleet.Config) *cluster {
	t.Helper()
	c := newCluster(t, cfg)
	c.startAll()
	return c
}

// needsHosts skips the test if this machine cannot create network namespaces.
func needsHosts(t *testing.T) {
	t.Helper()
	if err := fleet.HostsAvailable(); err != nil {
		t.Skip(err)
	}
}

// startHosts starts three members, each on a host of its own.
func startHosts(t testing.TB) *cluster {
	t.Helper()
	return startCluster(t, fleet.Config{
		Members: fleet.Names(3), Network: fleet.Hosts, Flags: func(string) []string { return []string{"--insecure"} },
	})
}

// newCluster returns a cluster without starting any agent.
func newCluster(t testing.TB, cfg fleet.Config) *cluster {
	t.Helper()
	if *logs != "" { // Parallel tests use the same agent names.
		cfg.Logs = filepath.Join(*logs, t.Name())
		if err := os.MkdirAll(cfg.Logs, 0o750); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir() // It must be removed after the agents have ended.
	return &cluster{Fleet: fleet.NewForTest(t, cfg), t: t, dir: dir, hostsFile: cfg.HostsFile}
}

// newHostsFile returns a path for [fleet.Config.HostsFile].
func newHostsFile(t testing.TB) string { return filepath.Join(t.TempDir(), "hosts") }

// path returns the path of a file in the directory of the test.
func (c *cluster) path(parts ...string) string { return filepath.Join(c.dir, filepath.Join(parts...)) }

func (c *cluster) startAll() {
	c.t.Helper()
	if err := c.StartAll(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	c.awaitReady()
}

// awaitReady waits until the named agents can acquire locks. Without names, it waits for all
// members.
func (c *cluster) awaitReady(names ...string) {
	c.t.Helper()
	c.MustBeReady(c.t, names...)
}

// launch starts one agent.
func (c *cluster) launch(name string) {
	c.t.Helper()
	if err := c.Start(c.t.Context(), name); err != nil {
		c.t.Fatal(err)
	}
}

// kill kills agents with SIGKILL.
func (c *cluster) kill(names ...string) {
	c.t.Helper()
	for _, name := range names {
		if err := c.Kill(name); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// daemon runs a program until the test ends, and logs its last output if the test fails.
func (c *cluster) daemon(name string, cmd *exec.Cmd) *fleet.Process {
	p, err := c.Run(cmd)
	c.must(err)
	c.t.Cleanup(func() {
		if _ = p.Kill(); c.t.Failed() {
			c.t.Logf("%s wrote: %s", name, p.Stderr())
		}
	})
	return p
}

// address returns the listen address of a member.
func (c *cluster) address(member string) string {
	for _, p := range c.Peers(member) {
		if p.Name == member {
			return p.Addr
		}
	}
	c.t.Fatalf("%s is no member", member)
	return ""
}

// program is a running dmutex command.
type program struct {
	*fleet.Process

	t     testing.TB
	args  []string
	out   bytes.Buffer // Valid after over is closed.
	over  chan struct{}
	ended time.Time // Valid after over is closed.
}

// String returns the command line, without the command that runs under the lock.
func (p *program) String() string {
	call, _, _ := strings.Cut(strings.Join(p.args, " "), " -- ")
	return call
}

// dmutex starts a dmutex command that uses the named agent. The name may be empty.
func (c *cluster) dmutex(agent string, args ...string) *program {
	c.t.Helper()
	if agent == "" {
		return c.program(c.Command(args...), args)
	}
	return c.program(c.On(agent, args...), args)
}

// job is like dmutex, but starts the command in a process group of its own, as a shell does. Only
// such a command can be suspended with SIGTSTP.
func (c *cluster) job(agent string, args ...string) *program {
	c.t.Helper()
	cmd := c.On(agent, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return c.program(cmd, args)
}

func (c *cluster) program(cmd *exec.Cmd, args []string) *program {
	c.t.Helper()
	p := &program{t: c.t, args: args, over: make(chan struct{})}
	cmd.Stdout = &p.out
	var err error
	if p.Process, err = c.Run(cmd); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = p.Kill() })
	go func() {
		<-p.Done()
		p.ended = time.Now()
		close(p.over)
	}()
	return p
}

// lock starts "dmutex lock" at an agent.
func (c *cluster) lock(agent, name string, args ...string) *program {
	c.t.Helper()
	return c.dmutex(agent, append([]string{"lock", name}, args...)...)
}

// wait waits for the program to exit, and returns its exit status.
func (p *program) wait() int {
	p.t.Helper()
	select {
	case <-p.over:
	case <-time.After(patience):
		p.t.Fatalf("%v still runs after %v; it wrote: %s", p, patience, p.Stderr())
	}
	return p.Status()
}

// want waits for the program to exit, and checks its exit status.
func (p *program) want(status int) {
	p.t.Helper()
	got := p.wait()
	expect(p.reporter(), got == status, "%v: exit %d, want %d: %q", p, got, status, p.output())
}

// reporter returns the t for an unexpected exit status. The program must have exited.
func (p *program) reporter() testing.TB { return fleet.Reporter(p.t, p.Status()) }

// output returns everything that the program has written. The program must have exited.
func (p *program) output() string { return strings.TrimSpace(p.out.String() + p.Stderr()) }

// holds checks that the program is still running.
func (p *program) holds(since time.Time) {
	p.t.Helper()
	select {
	case <-p.over:
		p.reporter().Errorf("FAIL the holder exited with %d: %s", p.Status(), p.Stderr())
	default:
		p.t.Logf("ok   the held lock is still held %.1f s after", time.Since(since).Seconds())
	}
}

// buildWith builds the program with some edits, and returns its path.
func buildWith(t testing.TB, edits ...srcedit.Edit) string {
	t.Helper()
	return buildOverlay(t, srcedit.Overlay(t, edits...))
}

func buildOverlay(t testing.TB, overlay string) string {
	t.Helper()
	program, err := fleet.Build(t.Context(), t.TempDir(), "-overlay", overlay)
	if err != nil {
		t.Fatal(err)
	}
	return program
}
