package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/cmd/internal/ui"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/dmutex/proxy"
)

// devName is the only member of a --dev cluster.
const devName = "dev"

func newAgentCommand(streams Streams) *cobra.Command {
	var o agentOptions
	cmd := &cobra.Command{
		Use:   "agent --peers LIST --keys DIR",
		Short: "Run one node of the cluster, with an HTTP API for programs on this machine",
		Long: `agent runs one member of the cluster, or with --client a node that only asks, until
SIGINT or SIGTERM. A second signal ends it at once. Members may be started in any
order; after its start a member grants nothing for about T, because it cannot know
what it granted before, unless it was stopped cleanly and has a state folder.

Each flag can also be set by the environment (DMUTEX_ and its name, as in
DMUTEX_MAX_CLOCK_DRIFT) and in the file of --config (TOML, the names of the flags
as keys). Flags win over the environment, and that over the file. A file may be

  peers = ["h1.example.net", "h2.example.net", "h3.example.net"]
  keys  = "/etc/dmutex"

and be the same on all hosts: "dmutex keygen" makes a folder of keys for each node, and
the certificate in it says which node it is. Without keys an agent listens on loopback
addresses only, unless it is told --insecure. It reads keys and the token again at
SIGHUP, and certificates within a minute after they have changed; keys that cannot be
used change nothing but the log. SIGHUP also takes new peers and a new log-level from
the file of --config; the log names what else has changed there and needs a restart.

Add or remove one member at a time: changing several at once can cause two holders. To add
a member, start it with the new peers. Once it is ready, give the other members the same
peers and send them SIGHUP. Locks stay held. "dmutex members" shows the remaining steps.

--check prints each setting with its value and where it is from (default, profile,
certificate, FILE:LINE, variable, flag), contents of secret files left out, and ends:
with status 0, or with 64 and all faults at once. An agent ends with 64 as well when its
settings are wrong, with 69 when the host that it is to listen on cannot be looked up,
and with 1 when it has to stop for another reason. If this node's agent is running,
--check also says what new peers or a new T would change, and in which order to go.

With --api-token-file, requests to the API must carry the token of that file, and the
API may listen where other machines reach it; what it says is not encrypted. It
answers GET /readyz (200 when this node can get locks, else 503 and why),
/healthz (503 when it hangs), /v1/status (what it knows of the members) and, for
browsers, /ui: a page with the tree, the locks and who holds and waits.

SIGTERM restarts without interrupting commands, if the agent has a state directory (--state,
on Linux). Commands keep running and waiters keep their places, provided that the next agent
starts within about 2 seconds (2/3 of --ttl). Otherwise "dmutex lock" terminates the commands
before their leases expire. While members are down the limit can be as short as 1/6 of --ttl,
so restart one agent at a time. --dev has a state directory for each API address, in /tmp or
$TMPDIR.

SIGINT drains the agent, and so does SIGTERM without a state directory. The commands receive
SIGTERM, and the agent renews their leases for up to 25 seconds while they exit. After that
they are killed. The systemd unit sends SIGINT for a stop and SIGTERM for a restart.`,
		Example: `  dmutex agent --dev
  dmutex agent --name a --peers a=127.0.0.1:7946,b=127.0.0.1:7947,c=127.0.0.1:7948
  dmutex agent --keys /etc/dmutex --peers h1.example.net,h2.example.net,h3.example.net
  dmutex agent --config /etc/dmutex.toml --log-format json
  dmutex agent --config /etc/dmutex.toml --check`,
		Args: noMorePeers,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd, streams) },
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	defineSettings(flags)
	flags.StringVar(&o.file, "config", "", "file with settings (TOML); also DMUTEX_CONFIG")
	flags.BoolVar(&o.dev, "dev", false, "a single node without a configuration, for development")
	flags.BoolVar(&o.check, "check", false, "check and print the whole configuration, and start nothing")
	flags.BoolVar(&o.asJSON, "json", false, "with --check: print it as JSON")
	return cmd
}

// agentOptions are the flags of agent that are no settings.
type agentOptions struct {
	file               string // of settings
	dev, check, asJSON bool
}

// run reads the settings, and runs or checks what they say.
func (o *agentOptions) run(cmd *cobra.Command, streams Streams) error {
	if o.asJSON && !o.check {
		return usageErrorf("--json is for --check; for logs in JSON use --log-format json")
	}
	if o.file == "" && !o.dev {
		o.file = os.Getenv(envPrefix + "CONFIG")
	}
	if o.file != "" && o.dev {
		return usageErrorf("--config is not for --dev, which is a single node without a configuration")
	}
	var hangups chan os.Signal // nil: SIGHUP ends the agent, as a terminal that is closed does
	if !o.dev && !o.check {    // caught before anything is read: it would end an agent that is on its way up
		hangups = make(chan os.Signal, 1)
		signal.Notify(hangups, syscall.SIGHUP)
		defer signal.Stop(hangups)
	}
	read := func() (*agentConfig, error) { return readSettings(cmd.Flags(), os.Getenv, o.file, o.dev) }
	c, err := read()
	err = errors.Join(err, c.complete(cmd.Context(), o.dev))
	if o.check {
		running := c.askRunning(cmd.Context())
		if c.borrowsState(running) { // and what is wrong may depend on the list file
			c, err = read()
			c.node.StateDir, c.sources["state"] = running.StateDir, "running agent"
			err = errors.Join(err, c.complete(cmd.Context(), o.dev))
		}
		return c.check(cmd.Context(), streams, o.asJSON, running, err)
	}
	if err != nil {
		return usageErrorf("%w", err)
	}
	if o.dev {
		if c.node.StateDir, err = devState(c.api); err != nil {
			return startError(err)
		}
	}
	c.reread, c.hangups = read, hangups
	return runAgent(cmd.Context(), c, streams.Err)
}

// noMorePeers refuses arguments, most of all peers that a space has cut off.
func noMorePeers(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && cmd.Flags().Changed("peers") {
		return usageErrorf("unexpected %q: write the peers in one argument, with commas", args[0])
	}
	return usageArgs(cobra.NoArgs)(cmd, args)
}

// complete fills in what follows from the rest, and checks all. It reports all
// faults at once, each with where the settings that it is about were found.
func (c *agentConfig) complete(ctx context.Context, dev bool) error {
	if dev {
		c.node.Name = devName
		c.node.Peers = []dmutex.Peer{{Name: devName}}
		c.node.Standalone = true
		return errors.Join(inFlags(c.node.Validate()), c.completeAccess(ctx))
	}
	var errs []error
	fault := func(err error, about ...string) {
		for _, fault := range splitFaults(err) {
			errs = append(errs, c.withSources(fault, about))
		}
	}
	if c.sources["peers"] == "" && !c.unread {
		fault(c.noPeers())
	}
	if c.node.Client && c.node.Listen != "" {
		fault(errors.New("a client listens on nothing: leave --listen out, or --client"), "client", "listen")
	}
	fault(inFlags(c.loadKeys()), "keys", "insecure")
	fault(c.deriveName(), "listen")
	if c.node.Name != "" && len(c.node.Peers) > 0 { // else the reason is said
		fault(inFlags(c.node.Validate()), "name", "peers", "client", "cluster")
	}
	fault(c.checkExposed(ctx), "listen", "peers")
	return errors.Join(append(errs, c.completeAccess(ctx))...)
}

// noPeers says where to write the members down.
func (c *agentConfig) noPeers() error {
	if c.file == "" {
		return errors.New("no peers: name a file of settings with --config, like /etc/dmutex/agent.toml, or list all members with --peers; " +
			"to try dmutex on this machine alone, use --dev")
	}
	return fmt.Errorf(`no peers: list all members in %s, as in peers = ["h1.example.net", "h2.example.net", "h3.example.net"]`, c.file)
}

// completeAccess reads the API's token and checks the API's address.
func (c *agentConfig) completeAccess(ctx context.Context) error {
	var errs []error
	token, err := apiToken(c.tokenFile, os.Getenv)
	c.token = token
	given := token != "" || err != nil // a wrong token is reported, not a missing one
	if err != nil {
		errs = append(errs, c.withSources(err, []string{tokenFileSetting}))
	}
	if _, _, err := apiAddress(c.savedAPI(ctx), given); err != nil {
		errs = append(errs, c.withSources(err, []string{"api"}))
	}
	return errors.Join(errs...)
}

// withSources adds where settings were found that are given elsewhere than by flags,
// which the message names already.
func (c *agentConfig) withSources(err error, about []string) error {
	var found []string
	for _, name := range about {
		source := c.sources[name]
		if source == fromCertificate && name != "name" {
			continue // the name is enough to tell whose it is
		}
		if source != "" && !strings.HasPrefix(source, "--") {
			found = append(found, "--"+name+" is from "+source)
		}
	}
	if len(found) == 0 {
		return err
	}
	return fmt.Errorf("%w (%s)", err, strings.Join(found, ", "))
}

// inFlags replaces the names of the library's fields in an error by the names of the settings.
func inFlags(err error) error {
	settings := map[string]string{
		"LeaseTTL": "ttl", "MaxClockDrift": "max-clock-drift", "StateDir": "state", "TLS": "keys", "Standalone": "dev",
	}
	var errs []error
	for _, fault := range splitFaults(err) {
		if invalid, ok := errors.AsType[*dmutex.FieldError](fault); ok {
			fault = fmt.Errorf("--%s: %w", cmp.Or(settings[invalid.Field], strings.ToLower(invalid.Field)), invalid.Err)
		}
		errs = append(errs, fault)
	}
	return errors.Join(errs...)
}

// runAgent runs a node and its API until ctx ends or a signal comes.
func runAgent(ctx context.Context, c *agentConfig, stderr io.Writer) error {
	runner.SurviveBrokenPipes() // a pager or a head that is gone must not end it
	log, endLog := newQueuedLogger(c, stderr)
	defer endLog()
	events := new(history)
	events.attach(log, &c.node)
	for _, name := range unknownVariables(os.Environ()) {
		log.WithField(logfield.Variable, name).Warn("this environment variable is not a setting, and is ignored" + nearestVariable(name))
	}
	listener, loopback, err := c.listenAPI(ctx)
	if err != nil {
		return err
	}
	if !loopback {
		log.WithField(logfield.API, listener.Addr().String()).Warn("other machines can reach the API, and the token crosses the network as it is: " +
			"use a network that you trust, or a tunnel")
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM) // before Start removes the memory file: only a clean stop writes it again
	defer signal.Stop(signals)
	node, err := dmutex.Start(c.node)
	if err != nil {
		_ = listener.Close()
		return startError(err)
	}
	events.node.Store(node)
	defer c.keepAPIAddress(ctx, node, listener, log)()
	server := api.NewServer(api.ServerConfig{
		Node: node, Locks: node.Proxy(), TTL: c.node.LeaseTTL, Drift: c.node.MaxClockDrift,
		Clock: proxy.Now, BootID: runner.BootID(), Processes: runner.Processes{}, Log: log.WithField(logfield.Node, c.node.Name),
		Token: c.token, AnyHost: !loopback, Metrics: metricsHandler(node), History: events.entries,
	})
	c.warnOfRole(log.WithField(logfield.Node, node.Name()))
	defer keepKeys(ctx, c, node, server, log)()
	manager := notifySystemd(ctx, os.Getenv, node, log)
	defer manager.end()
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	log.WithFields(logrus.Fields{
		logfield.Node: node.Name(), logfield.Members: len(c.node.Peers), logfield.Client: c.node.Client,
		logfield.TTL: c.node.LeaseTTL.String(), logfield.Addr: node.Addr(), logfield.API: listener.Addr().String(),
		logfield.Page: "http://" + pageHost(listener.Addr()) + ui.Path, logfield.PID: os.Getpid(),
	}).Info("agent started")
	var failure error
	select {
	case <-ctx.Done():
	case sig := <-signals:
		log.WithFields(logrus.Fields{logfield.Node: node.Name(), logfield.Signal: sig.String()}).Info("agent is closing; a second signal ends it at once")
		if sig == os.Interrupt { // SIGTERM announces a restart. After SIGINT no successor is expected.
			server.Drain()
		}
	case <-node.Done():
		failure = stopError(node)
	case err := <-served:
		failure = fmt.Errorf("the HTTP API failed: %w", err)
	}
	manager.stopping()
	return closeAgent(context.WithoutCancel(ctx), node, server, c.node.LeaseTTL, signals, failure)
}

// warnOfRole says when an agent is neither a member of a cluster nor a client.
func (c *agentConfig) warnOfRole(log logrus.FieldLogger) {
	switch {
	case c.node.Standalone:
		log.Warn("this agent runs alone (--dev): its locks count on this machine only")
	case c.hasLeft():
		log.Warn("this agent is no longer on its list of peers: it grants nothing, and tells others where the members are; " +
			`stop it once "dmutex members" shows that the change is over`)
	}
}

// startError gives what kept a node from starting its exit status.
func startError(err error) error {
	status := exitFailure
	if _, lookUp := errors.AsType[*net.DNSError](err); lookUp {
		status = exitUnavailable // it may be there at the next try
	}
	if _, wrong := errors.AsType[*dmutex.FieldError](err); wrong {
		status, err = exitUsage, inFlags(err)
	}
	return &exitError{status: status, err: fmt.Errorf("cannot start: %w", err)}
}

// pageHost is the API's address as a browser on this machine takes it.
func pageHost(addr net.Addr) string {
	host, port, err := net.SplitHostPort(addr.String())
	if err == nil && net.ParseIP(host).IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr.String()
}

// stopError says why a node stopped by itself.
func stopError(node *dmutex.Node) error {
	err := node.Err()
	if errors.Is(err, dmutex.ErrReplaced) {
		err = dmutex.ErrReplaced // that it is closed as well says nothing
	}
	return fmt.Errorf("node %q had to stop: %w", node.Name(), err)
}

// closeAgent drains the agent if necessary, and then closes the node and the API. If commands are
// still running after the time limit, their locks are not released. The members then keep those
// locks until the leases expire.
func closeAgent(ctx context.Context, node *dmutex.Node, server *api.Server, ttl time.Duration, signals <-chan os.Signal, failure error) error {
	const (
		// It is added to a third of the TTL, during which the node renews the leases that it saves.
		nodeTime = 5 * time.Second
		// It is added to the TTL, and must exceed the time for which a draining agent renews
		// leases.
		drainTime = 30 * time.Second
	)
	done := make(chan error, 1)
	go func() {
		draining, cancel := context.WithTimeout(ctx, ttl+drainTime)
		defer cancel()
		done <- server.Shutdown(draining, func() error {
			last, cancelLast := context.WithTimeout(ctx, ttl/3+nodeTime)
			defer cancelLast()
			return node.Close(last)
		})
	}()
	const together = 500 * time.Millisecond // Terminating a process group often delivers two signals at once.
	first := time.Now()
	for over := false; !over; {
		select {
		case err := <-done:
			failure, over = errors.Join(failure, err), true
		case sig := <-signals:
			if time.Since(first) >= together {
				failure, over = errors.Join(failure, fmt.Errorf("ended at once by a second signal (%v): its locks remain held until their leases expire", sig)), true
			}
		}
	}
	if failure != nil {
		return &exitError{status: exitFailure, err: failure}
	}
	return nil
}
