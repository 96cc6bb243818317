// The tests repeat thousands of handshakes, and the classic key exchange is faster.
//go:debug tlsmlkem=0

package diagnosis

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// delay is the one-way delay of all links.
	delay = 5 * time.Millisecond
	// ttl is the lease TTL of the members.
	ttl = proxy.DefaultLeaseTTL
	// startupWait is the startup wait of a member.
	startupWait = ttl * 11 / 10
	// edge is the name of the client node.
	edge = "edge"
	// apiToken is the API token of all agents.
	apiToken = "0123456789abcdef0123456789abcdef"
)

func members() []string { return []string{"h1", "h2", "h3"} }

func TestMain(m *testing.M) {
	// "dmutex lock" handles signals. The goroutines for that must start outside of a bubble.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGWINCH)
	testsize.CollectRarely()
	testsize.UseOneProcessor()
	m.Run()
}

// operator runs the agents of three members and a client node in a cluster. It issues their
// credentials, runs commands, and reads the logs.
type operator struct {
	*simhost.Cluster

	t      *testing.T
	ca     *testca.CA
	agents map[string]*process
}

// simulate runs a test in virtual time. All nodes have valid certificates, and none has started.
func simulate(t *testing.T, test func(op *operator)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		nodes := append(members(), edge)
		op := &operator{t: t, agents: make(map[string]*process)}
		op.Cluster = simhost.NewCluster(t, simhost.Options{
			Machines: nodes,
			Link:     lab.Link{Delay: delay},
			Seed:     1,
			Dir:      dir,
			MaxConns: 100,
		})
		op.WriteFile(simhost.TokenFile, apiToken)
		op.ca = op.newCA(year)
		op.issue(op.ca, year, nodes...)
		defer func() {
			for name := range op.agents {
				op.stop(name, os.Kill)
			}
			time.Sleep(time.Minute)
		}()
		test(op)
	})
}

const year = 365 * 24 * time.Hour

func (op *operator) must(err error) {
	op.t.Helper()
	if err != nil {
		op.t.Fatal(err)
	}
}

func (op *operator) newCA(life time.Duration) *testca.CA {
	return testca.New(op.t, testca.ValidFor(life))
}

// issue gives nodes new certificates, and makes them trust only that CA.
func (op *operator) issue(ca *testca.CA, life time.Duration, names ...string) {
	for _, name := range names {
		issue := ca.Member
		if name == edge {
			issue = ca.Client
		}
		ca.Write(op.Path(name), issue("dmutex", name, testca.ValidFor(life)))
	}
}

// share replaces the credentials of nodes by a new secret.
func (op *operator) share(names ...string) {
	secret := keygen.NewSecret()
	for _, name := range names {
		op.must(os.RemoveAll(op.Path(name)))
		op.WriteFile(name+"/"+mtls.SecretFile, secret)
	}
}

// start starts agents, and lets each found the cluster.
func (op *operator) start(names ...string) {
	for _, name := range names {
		op.launch(name)
		go func(n *dmutex.Node) { _ = n.Init(op.t.Context()) }(op.node(name))
	}
}

// launch starts agents. An agent without a directory of credentials runs without TLS.
func (op *operator) launch(names ...string) {
	for _, name := range names {
		settings := simhost.Settings{
			Name:     name,
			Peers:    op.Peers(members()),
			Client:   name == edge,
			StateDir: op.Path("absent/state"),
		}
		if name != edge {
			settings.TTL = ttl
		}
		if _, err := os.Stat(op.Path(name)); err == nil {
			settings.Keys = op.Path(name)
		}
		p := op.newProcess(name)
		op.agents[name] = p
		op.StartAgent(context.Background(), p.Process, simhost.AgentOptions{Settings: &settings, Log: p})
		select {
		case <-p.Started():
		case <-p.Exited():
			op.t.Fatalf("%s does not start: %s", name, p.log())
		}
	}
}

func (op *operator) stop(name string, sig os.Signal) {
	p := op.agents[name]
	delete(op.agents, name)
	p.Signal(sig)
	if p.Node() != nil { // An impostor runs no command.
		<-p.Exited()
	}
}

func (op *operator) node(name string) *dmutex.Node { return op.agents[name].Node() }

// command runs dmutex on the machine of a node, and returns its output on one line.
func (op *operator) command(name, line string) string {
	_, output := op.run(name, line)
	return output
}

// run is like command, and also returns the exit status.
func (op *operator) run(name, line string) (status int, output string) {
	return op.runIn(op.newProcess(name), name, line)
}

// runIn is like run, in a process that the caller may kill.
func (op *operator) runIn(p *process, name, line string) (status int, output string) {
	// With a closed pipe, "lock" without a command fails only after it has acquired the lock. If it
	// kept the lock, the agent would watch the real process, and virtual time would stop.
	in, writer, err := os.Pipe()
	op.must(err)
	op.must(writer.Close())
	defer in.Close()
	status, output = op.RunCommand(op.t.Context(), p.Process, in, append(strings.Fields(line), op.APIFlags(name)...)...)
	return status, strings.Join(strings.Fields(output), " ")
}

// process is one run of dmutex. It records its log.
type process struct {
	*simhost.Process

	mu    sync.Mutex
	lines []string
}

func (op *operator) newProcess(machine string) *process {
	return &process{Process: op.NewProcess(machine)}
}

func (p *process) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lines = append(p.lines, string(line))
	return len(line), nil
}

// log returns the log without the warnings that every agent of these tests has at its start.
func (p *process) log() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(slices.DeleteFunc(slices.Clone(p.lines), func(line string) bool {
		return strings.Contains(line, "expires soon") || strings.Contains(line, "can reach the API")
	}), "")
}

// limited makes a call of the library with a time limit, and returns the text of its error.
func (op *operator) limited(call func(ctx context.Context) error) string {
	ctx, cancel := context.WithTimeout(op.t.Context(), 5*time.Second)
	defer cancel()
	return fmt.Sprint(call(ctx))
}
