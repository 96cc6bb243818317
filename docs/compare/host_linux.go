package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// A namespace is a network namespace, given by the ID of a process in it. It has no name, so the
// kernel removes it with its last process.
type namespace string

func newNamespace(ctx context.Context, undo *cleanup) (namespace, error) {
	p, err := startProcess(ctx, "unshare", "--net", "sh", "-c", "echo $$ && exec cat")
	if err != nil {
		return "", fmt.Errorf("create a network namespace: %w", err)
	}
	undo.add(func() error {
		_ = p.wait() // The process has been killed if ctx is done.
		return nil
	})
	return namespace(p.line), nil
}

// command prepares a process in the namespace. Its environment configures no system.
func (n namespace) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := command(ctx, "nsenter", slices.Concat([]string{"--target", string(n), "--net", "--"}, args)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

// ip runs commands of the program ip in the namespace.
func (n namespace) ip(ctx context.Context, commands ...string) error {
	cmd := n.command(ctx, "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	_, err := output(cmd)
	return err
}

// A host is a simulated machine with one server. It has its own network namespace, and a cgroup
// that contains all of its processes.
type host struct {
	name   string // Also the name of the host's port on the bridge.
	addr   string
	dir    string // The working directory of all processes.
	log    string // The file that receives the output of all processes.
	net    namespace
	hub    namespace // The namespace of the bridge, which has no link to a real network.
	cgroup cgroup

	restartLine []string // The command line with which the server restarts.
	server      *daemon  // Nil while the server is meant to be down.
}

// A daemon is a process that runs in the background.
type daemon struct {
	*os.Process
	exited chan struct{}
}

// newHosts creates n hosts on one bridge. Their directories are in dir, and their logs in logs.
func newHosts(ctx context.Context, n int, dir, logs string, undo *cleanup) ([]*host, error) {
	hub, err := newNamespace(ctx, undo)
	if err != nil {
		return nil, err
	}
	if err := hub.ip(ctx, "link add bridge0 type bridge", "link set bridge0 up"); err != nil {
		return nil, err
	}
	hosts := make([]*host, n)
	for i := range hosts {
		name := fmt.Sprint("host", i)
		hosts[i] = &host{
			name: name,
			addr: fmt.Sprint("192.0.2.", i+1),
			hub:  hub,
			dir:  filepath.Join(dir, name),
			log:  filepath.Join(logs, name+".log"),
		}
		if err := hosts[i].create(ctx, undo); err != nil {
			return nil, err
		}
	}
	return hosts, nil
}

func (h *host) create(ctx context.Context, undo *cleanup) (err error) {
	if h.net, err = newNamespace(ctx, undo); err != nil {
		return err
	}
	if h.cgroup, err = newCgroup(unified, undo); err != nil {
		return err
	}
	return errors.Join(
		os.Mkdir(h.dir, 0o700),
		h.hub.ip(ctx,
			fmt.Sprintf("link add %s type veth peer name eth0 netns %s", h.name, h.net),
			"link set "+h.name+" up",
		),
		h.net.ip(ctx, "link set lo up", "link set eth0 up"),
		h.addAddress(ctx),
		h.connect(ctx),
	)
}

// start starts a process in the background. The process ends with the host's cgroup at the latest.
func (h *host) start(ctx context.Context, args ...string) (*daemon, error) {
	log, err := os.OpenFile(h.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()
	cmd := h.command(ctx, args...)
	cmd.Dir = h.dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr.Setsid = true // Like a service, the process has no terminal.
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	d := &daemon{cmd.Process, make(chan struct{})}
	go func() {
		_ = cmd.Wait() // The log has the reason.
		close(d.exited)
	}()
	return d, nil
}

// query runs a command on the host, and returns its output.
func (h *host) query(ctx context.Context, args ...string) (string, error) {
	return output(h.command(ctx, args...))
}

// command prepares a process on the host. The hosts share /run, so each has another socket for
// dmutex. It lies outside the host's disk, which some faults freeze or fill.
func (h *host) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := h.net.command(ctx, h.cgroup.enter(args)...)
	cmd.Env = append(cmd.Env, "DMUTEX_API="+h.dir+".sock")
	return cmd
}

func (h *host) restartServer(ctx context.Context) (err error) {
	h.server, err = h.start(ctx, h.restartLine...)
	return err
}

// stopServer sends a signal to the server, and waits until the server has exited.
func (h *host) stopServer(ctx context.Context, signal syscall.Signal) error {
	server := h.server
	h.server = nil
	if err := server.Signal(signal); err != nil {
		return fmt.Errorf("stop the server of %s: %w", h.name, err)
	}
	select {
	case <-server.exited:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// checkServer fails if the server has exited by itself.
func (h *host) checkServer() error {
	if h.server == nil {
		return nil
	}
	select {
	case <-h.server.exited:
		return fmt.Errorf("the server of %s has exited", h.name)
	default:
		return nil
	}
}

// disconnect drops all packets from and to the host, whose own link stays up.
func (h *host) disconnect(ctx context.Context) error {
	return h.hub.ip(ctx, "link set "+h.name+" nomaster")
}

func (h *host) connect(ctx context.Context) error {
	return h.hub.ip(ctx, "link set "+h.name+" master bridge0")
}

func (h *host) removeAddress(ctx context.Context) error {
	return h.net.ip(ctx, "address delete "+h.addr+"/24 dev eth0")
}

func (h *host) addAddress(ctx context.Context) error {
	return h.net.ip(ctx, "address add "+h.addr+"/24 dev eth0")
}

func (h *host) freeze(context.Context) error { return h.cgroup.set("cgroup.freeze", "1") }
func (h *host) thaw(context.Context) error   { return h.cgroup.set("cgroup.freeze", "0") }

func (h *host) freezeDisk(ctx context.Context) error { return disk(h.dir).freeze(ctx) }
func (h *host) thawDisk(ctx context.Context) error   { return disk(h.dir).thaw(ctx) }

// cutPower kills all processes of the host. No other host receives a packet about that.
func (h *host) cutPower(ctx context.Context) error {
	h.server = nil
	return errors.Join(h.disconnect(ctx), h.cgroup.kill())
}
