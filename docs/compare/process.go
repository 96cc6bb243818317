package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// The roles of the child processes that run clients.
const (
	roleHolder = "holder"
	roleOutage = "outage"
	roleIdle   = "idle"
)

// A process is a child process that has printed its first line.
type process struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout io.ReadCloser
	stderr bytes.Buffer
	line   string
}

// startProcess runs a command line, and waits until the process prints a line. The caller must call
// wait or kill.
func startProcess(ctx context.Context, args ...string) (*process, error) {
	p := &process{cmd: command(ctx, args[0], args[1:]...)}
	p.cmd.Stderr = &p.stderr
	stdin, errIn := p.cmd.StdinPipe()
	stdout, errOut := p.cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, p.cmd.Start()); err != nil {
		return nil, err
	}
	p.stdin = stdin
	p.stdout = stdout
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%q has printed nothing", args), p.wait())
	}
	p.line = strings.TrimSpace(line)
	return p, nil
}

// wait closes the standard input and output of the process, and waits until the process exits.
func (p *process) wait() error {
	p.stdin.Close()
	p.stdout.Close()
	if err := p.cmd.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	return nil
}

// kill sends SIGKILL. It fails if the process has exited before.
func (p *process) kill() error {
	err := p.cmd.Process.Kill()
	if ended := p.wait(); p.cmd.ProcessState.Exited() {
		return errors.Join(errors.New("the holder ended too early"), ended)
	}
	return err
}

// output runs a command, and returns what it has printed. An error includes that text.
func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%q: %w: %s", cmd.Args, err, bytes.TrimSpace(out))
	}
	return string(out), nil
}

// startClients starts a process with clients of c. Their connections end with that process.
func (c *cluster) startClients(ctx context.Context, role string, ttl time.Duration) (*process, error) {
	return startProcess(ctx, append([]string{"", "clients", role, c.title, ttl.String()}, c.listen...)...)
}

// runClients is the main function of a process that startClients has started.
func runClients(ctx context.Context, role, title, ttl string, addrs []string) error {
	run := map[string]func(context.Context, system, view) error{
		roleHolder: runHolder,
		roleOutage: runOutages,
		roleIdle:   runIdle,
	}[role]
	i := slices.IndexFunc(allSystems(), func(s system) bool { return s.title == title })
	if run == nil || i < 0 {
		return fmt.Errorf("no role %q or no system %q", role, title)
	}
	leaseTTL, err := time.ParseDuration(ttl)
	if err != nil {
		return err
	}
	return run(ctx, allSystems()[i], view{addrs: addrs, ttl: leaseTTL, callers: 1})
}
