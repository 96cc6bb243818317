package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// Defaults and limits of chaos.
const (
	chaosNodes    = 7
	chaosFor      = time.Minute
	maxChaosFor   = 24 * time.Hour
	maxChaosNodes = 15
)

// chaosRun runs package cmd/internal/chaos on agents, as the flags of "dmutexlab chaos" say.
type chaosRun struct {
	nodes   int
	span    time.Duration
	seed    uint64
	faults  string // kinds, with commas; empty: all
	rtt     time.Duration
	plain   bool // no TLS; then bits are not flipped
	workers int
	locks   int
	kept    bool
	json    bool
	plan    bool
	svg     string
	kernel  bool
	logs    string
	out     io.Writer
	flags   *pflag.FlagSet
}

func newChaosCommand(status *int) *cobra.Command {
	var c chaosRun
	cmd := &cobra.Command{
		Use:   "chaos",
		Short: "Hurt a cluster of real processes, and judge whether its locks hold",
		Long: `chaos starts agents on 127.0.0.1, with keys made for the run, each behind small relays
that delay, lose, cut, throttle and garble what it sends and is sent. A schedule of faults, decided by the
seed, kills and restarts agents, stops them for a while (SIGSTOP), moves them to
other addresses, and hurts the network between them. Meanwhile workers fight for
some locks, and one judge, which is no part of the cluster, watches them: every
enter and every leave is told to it inside the hold.

The verdict is PASS when no two were inside at once, fencing tokens rose, a lock was
held in 90 % of the seconds in which a connected majority was there, everybody got a
lock in time once all was healed, and the agent that ran longest uses no more than
it does after a restart. The exit status is 0 then, 1 when not, 130 when interrupted.

--faults chooses kinds of faults, with commas:
  kill restart move stop rolling all-down freeze     processes
  isolate deaf mute cut one-way split bridge         the network is cut
  slow throttle loss break ripple                    the network is bad
  flip                                               and turns bits over`,
		Example: `  dmutexlab chaos
  dmutexlab chaos --for 10m --nodes 15 --seed 1 --svg run.svg
  dmutexlab chaos --faults kill,stop --json | jq .overlaps`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("seed") {
				c.seed = uint64(rand.Uint32()) // short enough to type again
			}
			return c.run(cmd, status)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	c.flags = flags
	flags.IntVar(&c.nodes, "nodes", chaosNodes, "number of agents, best 3, 7 or 15")
	flags.DurationVar(&c.span, "for", chaosFor, "how long there are faults; some seconds come on top")
	flags.Uint64Var(&c.seed, "seed", 0, "decides the faults (default random)")
	flags.StringVar(&c.faults, "faults", "", "kinds of faults, separated by commas (default all)")
	flags.DurationVar(&c.rtt, "rtt", 0, "round trip between any two agents, at most 50ms")
	flags.BoolVar(&c.plain, "plain", false, "no TLS; then bits are not flipped")
	flags.IntVar(&c.workers, "workers", chaos.DefaultWorkers, "workers at each agent")
	flags.IntVar(&c.locks, "locks", chaos.DefaultLocks, "locks that they fight for")
	flags.BoolVar(&c.kept, "kept", false, "add a lock that one worker takes again and again, so that its agent keeps it")
	flags.BoolVar(&c.kernel, "netns", false, "hosts in network namespaces, cut off in the kernel (root; needs ip and nft)")
	flags.BoolVar(&c.json, "json", false, "print the report as one JSON object, and nothing else")
	flags.BoolVar(&c.plan, "plan", false, "print the schedule as one JSON object, and do nothing")
	flags.StringVar(&c.svg, "svg", "", "draw the run into this file")
	flags.StringVar(&c.logs, "logs", "", "keep the agents' logs in this folder")
	return cmd
}

// run blocks until the run is over, which SIGINT and SIGTERM end, and leaves no process
// behind.
func (c *chaosRun) run(cmd *cobra.Command, status *int) error {
	c.out = cmd.OutOrStdout()
	options, plan, err := c.options()
	if err != nil {
		return err
	}
	if c.plan {
		return c.printJSON(plan)
	}
	if c.svg != "" { // one that cannot be written is known before the run, not after it
		if err := os.WriteFile(c.svg, nil, 0o644); err != nil { //nolint:gosec // a picture to look at
			return fmt.Errorf("chaos: the picture cannot be written: %w", err)
		}
	}
	*status = runExperiment(cmd, func(ctx context.Context) error {
		report, err := c.hurt(ctx, options, len(plan.Faults))
		if report == nil {
			return err
		}
		return errors.Join(err, c.conclude(report), report.Err())
	})
	return nil
}

// hurt runs the agents, and what is done to them.
func (c *chaosRun) hurt(ctx context.Context, options chaos.Options, faults int) (report *chaos.Report, err error) {
	dir, err := os.MkdirTemp("", "dmutex-chaos-")
	if err != nil {
		return nil, fmt.Errorf("chaos: make a folder for keys and state: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	f, err := c.fleet(dir)
	if err != nil {
		return nil, fmt.Errorf("chaos: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	target, err := f.Target()
	if err != nil {
		return nil, fmt.Errorf("chaos: %w", err)
	}
	if !c.json {
		where, security := "loopback", "with TLS"
		if c.kernel {
			where = "hosts of their own"
		}
		if c.plain {
			security = "without TLS"
		}
		fmt.Fprintf(c.out, "%d agents on %s, %s, T = %v; %d faults in %v; seed %d\n", c.nodes, where, security, options.TTL, faults, c.span, c.seed)
		options.Note = func(at time.Duration, text string) {
			fmt.Fprintf(c.out, "%8.2f s  %s\n", at.Seconds(), text)
		}
	}
	return chaos.Run(ctx, target, options)
}

// options are those of the run, checked, with their plan.
func (c *chaosRun) options() (chaos.Options, *chaos.Plan, error) {
	var o chaos.Options
	if c.workers < 1 || c.locks < 1 { // 0 has another meaning further down
		return o, nil, fmt.Errorf("--workers %d --locks %d: choose 1 to %d workers at each agent, and 1 to %d locks",
			c.workers, c.locks, chaos.MaxWorkers, chaos.MaxLocks)
	}
	if c.nodes < chaos.MinNodes || c.nodes > maxChaosNodes {
		return o, nil, fmt.Errorf("chaos: %d nodes: choose %d to %d, best 3, 7 or 15", c.nodes, chaos.MinNodes, maxChaosNodes)
	}
	if c.span > maxChaosFor {
		return o, nil, fmt.Errorf("chaos: %v is too long: choose at most %v", c.span, maxChaosFor)
	}
	kinds, err := c.kinds()
	if err != nil {
		return o, nil, err
	}
	o = chaos.Options{For: c.span, TTL: dmutex.DefaultLocalConfig().LeaseTTL, Seed: c.seed, Kinds: kinds, Workers: c.workers, Locks: c.locks, Kept: c.kept, RTT: c.rtt}
	plan, err := chaos.NewPlan(chaos.PlanOptions{Nodes: fleet.Names(c.nodes), For: o.For, TTL: o.TTL, Seed: o.Seed, Kinds: o.Kinds})
	if err == nil {
		err = o.Validate()
	}
	return o, plan, err
}

// kinds are the kinds of faults to do, of those that the network can.
func (c *chaosRun) kinds() ([]chaos.Kind, error) {
	kinds, err := chaos.ParseKinds(c.faults)
	if err != nil {
		return nil, err
	}
	if c.plain { // a flipped bit is outside of what plain connections promise to live through
		if c.faults != "" && slices.Contains(kinds, chaos.Flip) {
			return nil, errors.New("chaos: flip needs TLS, which is what finds it: leave --plain out")
		}
		kinds = slices.DeleteFunc(kinds, func(k chaos.Kind) bool { return k == chaos.Flip })
	}
	switch {
	case !c.kernel:
		return kinds, nil
	case c.rtt > 0:
		return nil, errors.New("chaos: the kernel cuts but does not delay: leave --rtt or --netns out")
	}
	possible := slices.DeleteFunc(slices.Clone(kinds), needsRelays)
	if c.faults != "" && len(possible) < len(kinds) {
		return nil, fmt.Errorf("chaos: of %s, the kernel can do %v only: leave the others or --netns out", c.faults, possible)
	}
	return possible, nil
}

// needsRelays reports whether the kernel's packet filter cannot do it: it delays
// nothing, turns no bit over, and leads nobody to another address.
func needsRelays(k chaos.Kind) bool {
	return k == chaos.Slow || k == chaos.Ripple || k == chaos.Flip || k == chaos.Move
}

// fleet readies the agents, with keys and state folders that are made for this run alone.
func (c *chaosRun) fleet(dir string) (*fleet.Fleet, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cluster, names := fmt.Sprintf("chaos-%d", os.Getpid()), fleet.Names(c.nodes)
	if !c.plain {
		const days = 2 // longer than any run
		var nodes []keygen.Node
		for _, name := range names {
			nodes = append(nodes, keygen.Node{Member: true, Name: name})
		}
		if _, err := keygen.Make(keygen.Config{Dir: dir, Cluster: cluster, Nodes: nodes, Days: days, Now: time.Now()}); err != nil {
			return nil, fmt.Errorf("make keys: %w", err)
		}
	}
	network := fleet.Relays
	if c.kernel {
		network = fleet.Hosts
	}
	return fleet.New(fleet.Config{
		Members: names, Program: []string{program}, Env: []string{fleet.ProgramVariable + "=1"}, Network: network, Seed: c.seed, Logs: c.logs,
		Lock: client.Options{Label: "chaos", Brief: c.kept}, Tokens: true,
		Flags: func(name string) []string {
			flags := []string{"--profile", "local", "--cluster", cluster, "--state", filepath.Join(dir, "state", name)}
			switch {
			case !c.plain:
				flags = append(flags, "--keys", filepath.Join(dir, name))
			case c.kernel:
				flags = append(flags, "--insecure") // nobody else is on that network
			}
			return flags
		},
	})
}

// conclude prints the report, and draws it.
func (c *chaosRun) conclude(report *chaos.Report) error {
	if c.json {
		return errors.Join(c.printJSON(report), c.picture(report))
	}
	fmt.Fprintf(c.out, "\n%s", report.Text())
	fmt.Fprintf(c.out, "again: dmutexlab chaos --nodes %d --for %v --seed %d%s\n", c.nodes, c.span, c.seed, c.rest())
	return c.picture(report)
}

// picture draws the run, if that is wanted.
func (c *chaosRun) picture(report *chaos.Report) error {
	if c.svg == "" {
		return nil
	}
	var picture bytes.Buffer
	err := report.SVG(&picture)
	if err == nil {
		err = os.WriteFile(c.svg, picture.Bytes(), 0o644) //nolint:gosec // a picture to look at
	}
	if err != nil {
		return fmt.Errorf("chaos: write the picture: %w", err)
	}
	return nil
}

func (c *chaosRun) printJSON(v any) error {
	if err := json.NewEncoder(c.out).Encode(v); err != nil {
		return fmt.Errorf("chaos: print: %w", err)
	}
	return nil
}

// rest are the other flags that were given and decide what happens, to be typed again.
func (c *chaosRun) rest() string {
	text := ""
	c.flags.Visit(func(f *pflag.Flag) {
		if !slices.Contains([]string{"nodes", "for", "seed", "json", "svg", "logs"}, f.Name) {
			text += " --" + f.Name + "=" + f.Value.String()
		}
	})
	return text
}
