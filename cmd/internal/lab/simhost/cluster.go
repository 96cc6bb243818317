// Package simhost runs the dmutex program on simulated machines, in virtual time. It is the
// counterpart of package fleet, which runs real processes.
package simhost

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/transport/x/durable"
)

// These are the ports of every agent.
const (
	PeerPort       = dmutex.DefaultPort
	APIPort        = 7980
	MonitoringPort = 7990
)

// TokenFile is the name of the file with the API token that commands use.
const TokenFile = "token"

// Options describes a [Cluster].
type Options struct {
	// Machines has the names of all machines, including those that only run callers.
	Machines []string
	// Link is the link between any two machines.
	Link lab.Link
	// Seed drives the random choices of the network.
	Seed uint64
	// Dir is the real directory for settings, credentials and API tokens. All machines see it.
	Dir string
	// MaxConns limits the connections to the API of each agent.
	MaxConns int
}

// Cluster is the harness for whole programs in virtual time. It is a network of machines, on which
// a test starts agents and commands. The test must end their processes.
type Cluster struct {
	// Net has the machines, and injects faults.
	Net *lab.TCPNetwork
	// MaxConns is [Options.MaxConns]. A change applies to later processes.
	MaxConns int

	t   testing.TB
	dir string
}

// NewCluster returns a cluster in which no process runs yet.
func NewCluster(t testing.TB, opts Options) *Cluster {
	net := lab.NewTCPNetwork(opts.Seed, opts.Machines...)
	net.SetAll(func(string, string) lab.Link { return opts.Link })
	return &Cluster{Net: net, MaxConns: opts.MaxConns, t: t, dir: opts.Dir}
}

// Path returns the path of a file in [Options.Dir].
func (c *Cluster) Path(name string) string { return filepath.Join(c.dir, name) }

// WriteFile replaces a file in [Options.Dir] atomically, because an agent may be reading it.
func (c *Cluster) WriteFile(name, text string) {
	path := c.Path(name)
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = os.WriteFile(path+".next", []byte(text), 0o600)
	}
	if err == nil {
		err = durable.Rename(path+".next", path)
	}
	if err != nil {
		c.t.Error(err)
	}
}

// Addr returns the address of a port of a machine.
func (c *Cluster) Addr(machine string, port uint16) string { return c.Net.Machine(machine).Addr(port) }

// Peers returns the setting "peers" for members that run on the machines with their names.
func (c *Cluster) Peers(members []string) string {
	var peers []string
	for _, name := range members {
		peers = append(peers, name+"="+c.Addr(name, PeerPort))
	}
	return strings.Join(peers, ",")
}

// APIFlags returns the flags with which a command reaches the agent on a machine.
func (c *Cluster) APIFlags(machine string) []string {
	return []string{"--api", "http://" + c.Addr(machine, APIPort), "--api-token-file", c.Path(TokenFile)}
}

// NewProcess returns a new process on a machine. It runs nothing yet.
func (c *Cluster) NewProcess(machine string) *Process {
	return &Process{
		Process:  c.Net.Machine(machine).Start(),
		machine:  machine,
		maxConns: c.MaxConns,
		started:  make(chan struct{}),
		exited:   make(chan struct{}),
	}
}

// AgentOptions says how [Cluster.StartAgent] runs an agent.
type AgentOptions struct {
	// Settings are passed as flags. If Settings is nil, the agent reads the file that
	// [Cluster.WriteSettings] has written for its machine.
	Settings *Settings
	// Log receives the output of the agent.
	Log io.Writer
}

// StartAgent runs "dmutex agent" in a new process until it exits or ctx ends. It does not block;
// see [Process.Started] and [Process.Exited].
func (c *Cluster) StartAgent(ctx context.Context, p *Process, opts AgentOptions) {
	args := []string{"agent"}
	if opts.Settings == nil {
		args = append(args, "--config", c.Path(settingsFile(p.machine)))
	} else {
		args = append(args, c.flagsOf(p.machine, *opts.Settings)...)
	}
	go p.Run(ctx, cli.Streams{Out: opts.Log, Err: opts.Log}, args...)
}

// StartNode starts a node of the library in a process, and closes it when the test ends.
func (c *Cluster) StartNode(p *Process, cfg dmutex.Config) *dmutex.Node {
	c.t.Helper()
	p.Configure(&cfg)
	n, err := dmutex.Start(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = n.Close(c.t.Context()) // The context has ended, so Close does not wait for the holders.
		<-n.Done()
	})
	return n
}

// RunCommand runs a command in a new process, and returns its exit status and its output. Its
// streams are real files, as "dmutex lock" requires.
func (c *Cluster) RunCommand(ctx context.Context, p *Process, in *os.File, args ...string) (int, string) {
	out, err := os.CreateTemp(c.dir, "output")
	if err != nil {
		c.t.Error(err)
		return 0, ""
	}
	defer func() { _ = out.Close() }()
	status := p.Run(ctx, cli.Streams{In: in, Out: out, Err: out}, args...)
	text, err := os.ReadFile(out.Name())
	if err != nil {
		c.t.Error(err)
	}
	return status, string(text)
}
