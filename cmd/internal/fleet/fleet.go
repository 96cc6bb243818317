package fleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/quorum"
)

const (
	startTime  = 20 * time.Second // for an agent to answer after its start
	answerTime = 2 * time.Second  // for one answer: whoever else has taken its port may never give any
	endTime    = 40 * time.Second // for one to end: T and half a minute, as it says itself
	pollEvery  = 10 * time.Millisecond
)

// Config says which agents a [Fleet] has.
type Config struct {
	// Members are the names of the cluster's members. Others are those of agents beside
	// them: clients, and what is not to be let in.
	Members, Others []string
	// Program is the dmutex program, with the arguments that come before "agent".
	Program []string
	// ProgramOn returns what one host has instead of Program at the moment, or nil. It may be nil.
	ProgramOn func(name string) []string
	// Env is added to the environment of what the fleet starts.
	Env []string
	// Lock has the options of [Fleet.Acquire].
	Lock client.Options
	// Tokens makes [Fleet.Acquire] fetch a fencing token for each lease.
	Tokens bool
	// Flags returns the flags of an agent beside --name, --peers and --api, at each of its
	// starts; nil: there are none.
	Flags func(name string) []string
	// NoPeers leaves out --peers, which would win over a file that Flags names.
	NoPeers bool
	// Network is how the members reach each other. Seed decides what relays lose.
	Network Network
	Seed    uint64
	// Delay is how long a packet takes from one of [Hosts] to another; it needs [TapDevice].
	Delay time.Duration
	// HostsFile is what [Hosts] have for /etc/hosts; empty: that of this machine. Change it in place.
	HostsFile string
	// Logs is a folder for what the agents say; empty: only the end of it is kept.
	Logs string
}

// Fleet is the agents of one cluster, each under its name. Several goroutines may use it,
// but those methods that start, end, stop and continue an agent one at a time for each.
type Fleet struct {
	cfg      Config
	net      network
	launcher *launcher
	clients  sync.Map // The *client.Client for each agent and address.

	mu     sync.Mutex
	agents map[string]*Process // that are to run
}

// Names are names for n members: n1, n2 and so on, with as many digits as the last
// one needs, since trees are laid out in the order of the names as bytes.
func Names(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("n%0*d", len(strconv.Itoa(n)), i+1)
	}
	return names
}

// Build compiles the dmutex program into a folder, and returns its path. Flags are those
// of "go build".
func Build(ctx context.Context, dir string, flags ...string) (string, error) {
	path := filepath.Join(dir, "dmutex")
	if runtime.GOOS == "windows" {
		path += ".exe"
	}
	args := slices.Concat([]string{"build", "-o", path}, flags, []string{"github.com/treequorum/dmutex/cmd/dmutex"})
	if text, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the program: %w\n%s", err, text)
	}
	return path, nil
}

// New returns a fleet of which nothing runs yet. The caller closes it.
func New(cfg Config) (*Fleet, error) {
	f := &Fleet{cfg: cfg, agents: make(map[string]*Process)}
	var err error
	if f.net, err = newNetwork(&f.cfg); err != nil {
		return nil, err
	}
	if err := f.net.choose(); err != nil {
		return nil, errors.Join(err, f.net.close())
	}
	f.launcher = newLauncher()
	return f, nil
}

// Close ends all agents at once, and on Linux all else that the fleet has started.
func (f *Fleet) Close() error {
	err := f.killAll()
	for _, c := range f.clients.Range {
		c.(*client.Client).Close()
	}
	f.launcher.close()
	return errors.Join(err, f.net.close())
}

func (f *Fleet) killAll() error {
	f.mu.Lock()
	agents := f.agents
	f.agents = make(map[string]*Process)
	f.mu.Unlock()
	var errs []error
	for _, a := range agents {
		errs = append(errs, a.Kill())
	}
	return errors.Join(errs...)
}

// Command returns the dmutex program with arguments, for [Fleet.Run].
func (f *Fleet) Command(args ...string) *exec.Cmd {
	return f.command(slices.Concat(f.cfg.Program, args))
}

// On is Command on the host of a member, whose agent it asks.
func (f *Fleet) On(name string, args ...string) *exec.Cmd {
	cmd := f.commandOn(name, args)
	cmd.Env = append(cmd.Env, "DMUTEX_API="+f.API(name))
	return cmd
}

// AgentCommand is what [Fleet.Start] runs. The fleet does not look after an agent that is run otherwise.
func (f *Fleet) AgentCommand(name string) *exec.Cmd {
	return f.commandOn(name, append([]string{"agent"}, f.flags(name)...))
}

func (f *Fleet) commandOn(name string, args []string) *exec.Cmd {
	var program []string
	if f.cfg.ProgramOn != nil {
		program = f.cfg.ProgramOn(name)
	}
	if program == nil {
		program = f.cfg.Program
	}
	return f.command(f.net.on(name, slices.Concat(program, args)))
}

func (f *Fleet) command(line []string) *exec.Cmd {
	cmd := exec.Command(line[0], line[1:]...)                                                //nolint:noctx // it outlives any one call; Close ends it
	settings := func(variable string) bool { return strings.HasPrefix(variable, "DMUTEX_") } // of another agent
	cmd.Env = append(slices.DeleteFunc(os.Environ(), settings), f.cfg.Env...)
	return cmd
}

// Run starts a command, and keeps the end of what it writes to standard error.
func (f *Fleet) Run(cmd *exec.Cmd) (*Process, error) { return f.launcher.start(cmd, nil) }

// API is the address of an agent's HTTP API.
func (f *Fleet) API(name string) string { return f.net.api(name) }

// Peers is the list of members as an agent is told it. Its own entry is where it listens.
func (f *Fleet) Peers(name string) []dmutex.Peer { return f.net.peers(name) }

// Client returns the client of an agent's API. All callers share it, and so its connections.
func (f *Fleet) Client(name string) *client.Client {
	cfg := client.Config{Addr: f.net.api(name), Dial: f.net.dial(name), Clock: proxy.Now, BootID: runner.BootID()}
	shared, _ := f.clients.LoadOrStore(name+" "+cfg.Addr, client.New(cfg))
	return shared.(*client.Client)
}

// HTTP returns a plain client on an agent's host.
func (f *Fleet) HTTP(name string) *http.Client {
	return &http.Client{Timeout: answerTime, Transport: &http.Transport{DialContext: f.net.dial(name), DisableKeepAlives: true}}
}

// Faults is the network between the members; nil when it is [Direct].
func (f *Fleet) Faults() dmutextest.Faults { return f.net.faults() }

// Nodes are the names of the members.
func (f *Fleet) Nodes() []string { return f.cfg.Members }

// Now reads the clock of the deadlines that the agents tell.
func (f *Fleet) Now() time.Duration { return proxy.Now() }

// errPortTaken says that another process took a port between its choice and its use.
var errPortTaken = errors.New("a port that was free is taken")

// StartAll starts all members, and returns once each answers. When another process was
// faster to take one of their ports, they get others.
func (f *Fleet) StartAll(ctx context.Context) error {
	const tries = 5
	for try := 1; ; try++ {
		errs := make([]error, len(f.cfg.Members))
		var wg sync.WaitGroup
		for i, name := range f.cfg.Members {
			wg.Go(func() { errs[i] = f.start(ctx, name) })
		}
		wg.Wait()
		err := errors.Join(errs...)
		if !errors.Is(err, errPortTaken) || try == tries {
			return err
		}
		if again := errors.Join(f.killAll(), f.net.choose()); again != nil {
			return errors.Join(err, again)
		}
	}
}

// Start starts an agent that does not run, and returns once it answers. When another
// process has its port for the moment, it waits a little.
func (f *Fleet) Start(ctx context.Context, name string) error {
	const tries, pause = 20, 100 * time.Millisecond
	for try := 1; ; try++ {
		err := f.start(ctx, name)
		if !errors.Is(err, errPortTaken) || try == tries || ctx.Err() != nil {
			return err
		}
		time.Sleep(pause)
	}
}

func (f *Fleet) start(ctx context.Context, name string) error {
	log, err := f.log(name)
	if err != nil {
		return err
	}
	cmd := f.AgentCommand(name)
	if _, err := cmd.StdinPipe(); err != nil { // open for as long as this process lives: a sign to those that read it
		return err
	}
	a, err := f.launcher.start(cmd, log)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	if err := f.await(ctx, name, a, func(status.Node) bool { return true }); err != nil {
		return errors.Join(err, a.Kill())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.agents[name] = a
	return nil
}

// AwaitReady waits until agents can get locks; without a name, all members.
func (f *Fleet) AwaitReady(ctx context.Context, names ...string) error {
	if len(names) == 0 {
		names = f.cfg.Members
	}
	for _, name := range names {
		a, err := f.Agent(name)
		if err == nil {
			err = f.await(ctx, name, a, func(s status.Node) bool { return s.Ready })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// await waits until an agent answers what is wanted.
func (f *Fleet) await(ctx context.Context, name string, a *Process, wanted func(status.Node) bool) error {
	client := f.Client(name)
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		once, cancel := context.WithTimeout(ctx, answerTime)
		status, err := client.Status(once)
		cancel()
		if err == nil && wanted(status) {
			return nil
		}
		select {
		case <-tick.C:
		case <-a.done:
			return fmt.Errorf("the agent of %s ended at its start: %w", name, a.failure())
		case <-ctx.Done():
			return fmt.Errorf("the agent of %s, at %s, does not get ready: %w: %s", name, f.net.api(name), ctx.Err(), a.Said())
		}
	}
}

// log opens the file for what an agent says, if that is wanted.
func (f *Fleet) log(name string) (io.WriteCloser, error) {
	if f.cfg.Logs == "" {
		return nil, nil //nolint:nilnil // there is none
	}
	const flags, mode = os.O_CREATE | os.O_APPEND | os.O_WRONLY, 0o600
	file, err := os.OpenFile(filepath.Join(f.cfg.Logs, name+".log"), flags, mode)
	if err != nil {
		return nil, fmt.Errorf("keep the log of %s: %w", name, err)
	}
	return file, nil
}

// flags are those of one agent.
func (f *Fleet) flags(name string) []string {
	peers := make([]string, 0, len(f.cfg.Members))
	for _, p := range f.net.peers(name) {
		peers = append(peers, p.Name+"="+p.Addr)
	}
	flags := []string{"--name", name, "--api", f.net.api(name)}
	if !f.cfg.NoPeers {
		flags = append(flags, "--peers", strings.Join(peers, ","))
	}
	if f.cfg.Flags != nil {
		flags = append(flags, f.cfg.Flags(name)...)
	}
	return flags
}

// Agent returns the process of an agent that is to run, and an error when it does not.
func (f *Fleet) Agent(name string) (*Process, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.agents[name]
	if a == nil {
		return nil, fmt.Errorf("the agent of %s does not run", name)
	}
	select {
	case <-a.done:
		return nil, fmt.Errorf("the agent of %s has ended by itself: %w", name, a.failure())
	default:
		return a, nil
	}
}

// take returns an agent's process, which is not to run any longer.
func (f *Fleet) take(name string) (*Process, error) {
	a, err := f.Agent(name)
	if err == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.agents, name)
	}
	return a, err
}

// Check returns an error when an agent that is to run does not.
func (f *Fleet) Check(name string) error {
	_, err := f.Agent(name)
	return err
}

// Kill ends an agent without a word, and returns when it is dead.
func (f *Fleet) Kill(name string) error {
	a, err := f.take(name)
	if err != nil {
		return err
	}
	return a.Kill()
}

// Shutdown asks an agent to end, and returns when it has.
func (f *Fleet) Shutdown(ctx context.Context, name string) error {
	a, err := f.take(name)
	if err != nil {
		return err
	}
	if err := a.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	if err := a.wait(ctx); err != nil {
		return errors.Join(err, a.Kill())
	}
	if a.Status() != 0 {
		return fmt.Errorf("the agent of %s was asked to end, and failed: %w", name, a.failure())
	}
	return nil
}

// Move has a member that does not run listen at another address from its next start.
func (f *Fleet) Move(name string) error { return f.net.move(name) }

// Root returns the member at the root of a lock's tree.
func (f *Fleet) Root(lock string) (string, error) {
	root, _, err := f.Tree(lock)
	return root, err
}

// Tree returns the member at the root of a lock's tree, and the tree as text.
func (f *Fleet) Tree(lock string) (root, drawn string, err error) {
	members := slices.Sorted(slices.Values(f.cfg.Members))
	tree, err := quorum.New(len(members), quorum.Rotation(lock, len(members)))
	if err != nil {
		return "", "", err
	}
	return members[tree.Root()], tree.Draw(func(member int) string { return members[member] }), nil
}

// Status returns the status of an agent.
func (f *Fleet) Status(ctx context.Context, name string) (status.Node, error) {
	s, err := f.Client(name).Status(ctx)
	if err != nil {
		return s, fmt.Errorf("status of %s: %w", name, err)
	}
	return s, nil
}
