package fleet

import (
	"cmp"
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

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/server"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node/lab/srcedit"
)

const (
	startTime  = 20 * time.Second // How long an agent may take to respond after its start.
	answerTime = 2 * time.Second  // Limits one request. Another program on the agent's port may never respond.
	endTime    = 40 * time.Second // How long an agent may take to exit: its lease TTL plus 30 s.
	pollEvery  = 10 * time.Millisecond

	inspectEvery = 100 * time.Millisecond // A member limits the rate of inspections.
)

// Config describes the agents of a [Fleet].
type Config struct {
	// Members are the names of the cluster's members. Others are the names of additional agents,
	// such as clients and agents that the cluster should reject.
	Members, Others []string
	// Program is the dmutex program, with any arguments that precede the subcommand.
	Program []string
	// ProgramOn, if set, returns the program to run on the named host instead of Program, or nil to
	// keep Program.
	ProgramOn func(name string) []string
	// Env is added to the environment of every process that the fleet starts.
	Env []string
	// APIToken, if set, is the API token of all agents, commands and clients of the fleet.
	APIToken string
	// Lock holds the options that [Fleet.Acquire] uses.
	Lock client.Options
	// Tokens makes [Fleet.Acquire] fetch a fencing token for each lease.
	Tokens bool
	// TTL, if set, is passed to each agent as --ttl.
	TTL time.Duration
	// Flags, if set, is called at each start of an agent. It returns the flags to pass in addition
	// to --name, --peers, --state and --api.
	Flags func(name string) []string
	// NoPeers omits --peers, which would override a configuration file.
	NoPeers bool
	// Network connects the members. Seed drives the random choices of [Relays].
	Network Network
	Seed    uint64
	// Delay is the one-way delay between [Hosts]. It requires [TapDevice].
	Delay time.Duration
	// MTU, if set, makes the links between [Hosts] drop larger packets without any notice.
	MTU int
	// HostsFile, if set, replaces /etc/hosts on [Hosts]. It is bind-mounted, so modify it in place.
	HostsFile string
	// Logs, if set, is a directory that receives the complete log of each agent.
	Logs string
	// Dir, if set, is an existing directory that replaces the fleet's temporary directory. Close
	// removes it.
	Dir string
	// Sockets gives each agent a socket in that directory. Its port then only shows the status.
	Sockets bool
}

// Fleet manages the agents of one cluster by name. It is safe for concurrent use, but the methods
// that start, stop, pause and resume an agent must not be called concurrently for the same agent.
type Fleet struct {
	cfg      Config
	dir      string // The temporary directory that contains the agents' state directories.
	net      network
	launcher *launcher
	clients  sync.Map // The *client.Client for each agent and address.

	open     context.Context //nolint:containedctx // It ends the goroutines of Init at Close.
	endInits context.CancelFunc
	inits    sync.WaitGroup

	mu     sync.Mutex
	agents map[string]*Process // The agents that should be running.
}

// Names returns the names n1, n2 and so on for n members. The numbers are padded with zeros,
// because quorum trees order their members by name.
func Names(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("n%0*d", len(strconv.Itoa(n)), i+1)
	}
	return names
}

// Build compiles the dmutex program into dir and returns its path. The flags are for "go build".
func Build(ctx context.Context, dir string, flags ...string) (string, error) {
	path := filepath.Join(dir, "dmutex")
	if runtime.GOOS == "windows" {
		path += ".exe"
	}
	root, err := srcedit.Root() // A nested module may select other versions of the dependencies.
	if err != nil {
		return "", err
	}
	args := slices.Concat([]string{"build", "-C", root, "-o", path}, flags, []string{"./cmd/dmutex"})
	if text, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the program: %w\n%s", err, text)
	}
	return path, nil
}

// New returns a fleet without starting any agent. Each agent gets an empty state directory. The
// caller must close the fleet.
func New(cfg Config) (*Fleet, error) {
	f := &Fleet{cfg: cfg, dir: cfg.Dir, agents: make(map[string]*Process)}
	var err error
	if f.net, err = newNetwork(&f.cfg); err != nil {
		return nil, err
	}
	if err := f.net.choose(); err != nil {
		return nil, errors.Join(err, f.net.close())
	}
	if f.dir == "" {
		if f.dir, err = os.MkdirTemp("", "dmutex-fleet-"); err != nil {
			return nil, errors.Join(fmt.Errorf("create the state directories: %w", err), f.net.close())
		}
	}
	f.launcher = newLauncher()
	f.open, f.endInits = context.WithCancel(context.Background())
	return f, nil
}

// Close kills all agents and removes their state directories. On Linux it also kills all other
// processes that the fleet has started.
func (f *Fleet) Close() error {
	f.endInits()
	f.inits.Wait()
	err := f.killAll()
	for _, c := range f.clients.Range {
		c.(*client.Client).Close()
	}
	f.launcher.close()
	return errors.Join(err, f.net.close(), os.RemoveAll(f.dir))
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

// Command returns a command that runs the dmutex program with args. Pass it to [Fleet.Run].
func (f *Fleet) Command(args ...string) *exec.Cmd {
	return f.command(slices.Concat(f.cfg.Program, args))
}

// On is like Command, but the command runs on a member's host and uses that member's agent.
func (f *Fleet) On(name string, args ...string) *exec.Cmd {
	cmd := f.commandOn(name, args)
	cmd.Env = append(cmd.Env, "DMUTEX_API="+f.API(name))
	return cmd
}

// Exec returns a command that runs any program on a member's host.
func (f *Fleet) Exec(name string, line ...string) *exec.Cmd { return f.command(f.net.on(name, line)) }

// AgentCommand returns the command that [Fleet.Start] runs. If the caller runs the command itself,
// the fleet does not track that agent.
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
	cmd := exec.Command(line[0], line[1:]...) //nolint:noctx // The process outlives this call, and Close kills it.
	// Drop the inherited DMUTEX_ variables, which may describe a real agent on this machine.
	settings := func(variable string) bool { return strings.HasPrefix(variable, "DMUTEX_") }
	cmd.Env = append(slices.DeleteFunc(os.Environ(), settings), f.cfg.Env...)
	cmd.Env = append(cmd.Env, "CI=") // It makes commands print more.
	if f.cfg.APIToken != "" {
		cmd.Env = append(cmd.Env, "DMUTEX_API_TOKEN="+f.cfg.APIToken)
	}
	return cmd
}

// Run starts a command and records the end of its standard error.
func (f *Fleet) Run(cmd *exec.Cmd) (*Process, error) { return f.launcher.start(cmd, nil) }

// API returns the address of an agent's HTTP API: its socket if it has one, and otherwise its port.
func (f *Fleet) API(name string) string {
	e := f.endpoints(name)
	return cmp.Or(e.Socket, e.Port)
}

// Page returns the URL of an agent's status page.
func (f *Fleet) Page(name string) string { return "http://" + f.net.api(name) + server.PagePath }

func (f *Fleet) endpoints(name string) access.Endpoints {
	e := access.Endpoints{Port: f.net.api(name)}
	if f.cfg.Sockets {
		e.Socket = filepath.Join(f.dir, name+".sock")
	}
	return e
}

// StateDir returns the path of an agent's state directory. The agent creates the directory.
func (f *Fleet) StateDir(name string) string { return filepath.Join(f.dir, name) }

// Peers returns the members as the named agent sees them. The agent's own entry is its listen
// address.
func (f *Fleet) Peers(name string) []dmutex.Peer { return f.net.peers(name) }

// Client returns the client of an agent's API. All callers share that client and its connections.
func (f *Fleet) Client(name string) *client.Client {
	cfg := client.Config{
		Addr:   f.API(name),
		Token:  f.cfg.APIToken,
		Dial:   f.net.dial(name),
		Clock:  leaseclock.Now,
		BootID: runner.BootID(),
	}
	shared, _ := f.clients.LoadOrStore(name+" "+cfg.Addr, client.New(cfg))
	return shared.(*client.Client)
}

// HTTP returns an HTTP client that connects from an agent's host.
func (f *Fleet) HTTP(name string) *http.Client {
	return &http.Client{
		Timeout:   answerTime,
		Transport: &http.Transport{DialContext: f.net.dial(name), DisableKeepAlives: true},
	}
}

// Faults returns the network between the members, or nil if the network is [Direct].
func (f *Fleet) Faults() chaos.Network { return f.net.faults() }

// Nodes returns the names of the members.
func (f *Fleet) Nodes() []string { return f.cfg.Members }

// Now reads the clock on which the agents report deadlines.
func (f *Fleet) Now() time.Duration { return leaseclock.Now() }

// errPortTaken means that a program that does not know package freeport has taken a reserved port.
var errPortTaken = errors.New("another process took the port")

// StartAll starts all members and returns when each responds. The members then found their cluster
// in the background, unless it exists.
func (f *Fleet) StartAll(ctx context.Context) error {
	err := f.StartMembers(ctx)
	if err == nil {
		f.Init(f.cfg.Members...)
	}
	return err
}

// Init lets the named agents found a cluster, and does not block. Like "dmutex init", it repeats
// its call until the agent knows a cluster. The agent need not run yet.
func (f *Fleet) Init(names ...string) {
	for _, name := range names {
		f.inits.Go(func() {
			tick := time.NewTicker(pollEvery)
			defer tick.Stop()
			for f.open.Err() == nil {
				if _, err := f.Client(name).Init(f.open, time.Time{}); err == nil {
					return
				}
				<-tick.C
			}
		})
	}
}

// StartMembers starts all members and returns when each responds. If another process has taken one
// of their ports, StartMembers chooses new ports and tries again.
func (f *Fleet) StartMembers(ctx context.Context) error {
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

// Start starts an agent and returns when it responds. If another process is using its port, Start
// retries for a few seconds.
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
	// The pipe closes when this process exits, which dmutexlab's agents detect.
	if _, err := cmd.StdinPipe(); err != nil {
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

// AwaitReady waits until the named agents can acquire locks. Without names, it waits for all
// members.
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

// AwaitMembers waits until every member reports that all members can grant the lock. That takes
// longer than [Fleet.AwaitReady], for which a quorum is enough.
func (f *Fleet) AwaitMembers(ctx context.Context, lock string) error {
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	tick := time.NewTicker(inspectEvery)
	defer tick.Stop()
	for names := f.cfg.Members; len(names) > 0; {
		c, err := f.Client(names[0]).Inspect(ctx, client.Query{Lock: lock})
		if err == nil && allCanGrant(&c) {
			names = names[1:]
			continue
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("the agent of %s does not reach all members: %w", names[0], ctx.Err())
		}
	}
	return nil
}

// allCanGrant reports whether all members can grant the inspected lock. The states of the members
// can lag behind their answers about the lock, so both must agree.
func allCanGrant(c *status.Cluster) bool {
	isNotUp := func(m status.Member) bool { return m.State != status.StateUp }
	return c.Lock != nil && len(c.Lock.Missing) == 0 && !slices.ContainsFunc(c.Members, isNotUp)
}

// await polls an agent until its status satisfies wanted.
func (f *Fleet) await(ctx context.Context, name string, a *Process, wanted func(status.Node) bool) error {
	// The exit of the agent also ends a call in progress, which may wait for another process that
	// has the agent's port.
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		select {
		case <-a.done:
			stop(os.ErrProcessDone)
		case <-ctx.Done():
		}
	}()

	client := f.Client(name)
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		once, cancel := context.WithTimeout(ctx, answerTime)
		status, err := client.Status(once)
		cancel()
		if err == nil && wanted(status) {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	if errors.Is(context.Cause(ctx), os.ErrProcessDone) {
		return fmt.Errorf("the agent of %s exited during its start: %w", name, a.failure())
	}
	return fmt.Errorf("the agent of %s, at %s, did not become ready: %w: %s",
		name, f.API(name), ctx.Err(), a.Stderr())
}

// log opens an agent's log file. It returns nil if Config.Logs is not set.
func (f *Fleet) log(name string) (io.WriteCloser, error) {
	if f.cfg.Logs == "" {
		return nil, nil //nolint:nilnil // Having no log is not an error.
	}
	const flags, mode = os.O_CREATE | os.O_APPEND | os.O_WRONLY, 0o600
	file, err := os.OpenFile(filepath.Join(f.cfg.Logs, name+".log"), flags, mode)
	if err != nil {
		return nil, fmt.Errorf("open the log of %s: %w", name, err)
	}
	return file, nil
}

// flags returns the command-line flags of an agent.
func (f *Fleet) flags(name string) []string {
	peers := make([]string, 0, len(f.cfg.Members))
	for _, p := range f.net.peers(name) {
		peers = append(peers, p.Name+"="+p.Addr)
	}
	flags := []string{"--name", name, "--api", f.endpoints(name).String(), "--state", f.StateDir(name)}
	if !f.cfg.NoPeers {
		flags = append(flags, "--peers", strings.Join(peers, ","))
	}
	if f.cfg.TTL != 0 {
		flags = append(flags, "--ttl", f.cfg.TTL.String())
	}
	if f.cfg.Flags != nil {
		flags = append(flags, f.cfg.Flags(name)...)
	}
	return flags
}

// Agent returns the process of an agent, or an error if the agent is not running.
func (f *Fleet) Agent(name string) (*Process, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.agents[name]
	if a == nil {
		return nil, fmt.Errorf("the agent of %s is not running", name)
	}
	select {
	case <-a.done:
		return nil, fmt.Errorf("the agent of %s exited unexpectedly: %w", name, a.failure())
	default:
		return a, nil
	}
}

// take returns the process of an agent and stops tracking it.
func (f *Fleet) take(name string) (*Process, error) {
	a, err := f.Agent(name)
	if err == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.agents, name)
	}
	return a, err
}

// Check returns an error if an agent is not running.
func (f *Fleet) Check(name string) error {
	_, err := f.Agent(name)
	return err
}

// Kill kills an agent with SIGKILL and returns when it is dead.
func (f *Fleet) Kill(name string) error {
	a, err := f.take(name)
	if err != nil {
		return err
	}
	return a.Kill()
}

// Shutdown sends SIGTERM to an agent and returns when it has exited. On Linux, the agent leaves its
// leases to a successor.
func (f *Fleet) Shutdown(ctx context.Context, name string) error {
	return f.shutDown(ctx, name, syscall.SIGTERM)
}

// StopForGood sends SIGINT to an agent and returns when it has exited. The agent first waits for its
// leases to be released.
func (f *Fleet) StopForGood(ctx context.Context, name string) error {
	return f.shutDown(ctx, name, syscall.SIGINT)
}

func (f *Fleet) shutDown(ctx context.Context, name string, sig syscall.Signal) error {
	a, err := f.take(name)
	if err != nil {
		return err
	}
	if err := a.Signal(sig); err != nil {
		return errors.Join(err, a.Kill())
	}
	if err := a.wait(ctx); err != nil {
		return errors.Join(err, a.Kill())
	}
	if a.Status() != 0 {
		return fmt.Errorf("the agent of %s failed during its shutdown: %w", name, a.failure())
	}
	return nil
}

// Move assigns a new address to a member that is down. The member uses it from its next start.
func (f *Fleet) Move(name string) error { return f.net.move(name) }

// Tree asks the first member for the quorum tree of a lock, which it returns in preorder.
func (f *Fleet) Tree(ctx context.Context, lock string) ([]status.TreeMember, error) {
	cluster, err := f.Client(f.cfg.Members[0]).Inspect(ctx, client.Query{Lock: lock})
	return cluster.Tree, err
}

// Status returns the status of an agent.
func (f *Fleet) Status(ctx context.Context, name string) (status.Node, error) {
	s, err := f.Client(name).Status(ctx)
	if err != nil {
		return s, fmt.Errorf("status of %s: %w", name, err)
	}
	return s, nil
}
