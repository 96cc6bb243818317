package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

const clusterHelp = `cluster starts three agents on this machine, and keeps them until Ctrl-C. It
prints how to call each agent, and the address of its status page.

Type "kill n2" to crash a member, and "restart n2" to bring it back with its
state. A restart of a running member is a clean one, as during an upgrade.

The lease TTL is shorter than the default, so the cluster starts and fails over
in a few seconds. Only you and root can acquire its locks. Its values and its
records of jobs are deleted when it ends.`

const (
	clusterSize = 3
	// clusterTTL is the lease TTL of the agents. Their startup wait is a tenth longer.
	clusterTTL = 5 * time.Second
	// clusterStartTime limits the start on an overloaded machine.
	clusterStartTime = time.Minute
	// exampleLock is the lock that the printed example command acquires.
	exampleLock = "nightly"
)

// cluster is the state of "dmutexlab cluster".
type cluster struct {
	fleet     *fleet.Fleet
	out       io.Writer
	tokenFile string // The file with the API token. It is empty if the agents have sockets.
}

// newClusterCommand returns the subcommand that runs a cluster and stores its exit status.
func newClusterCommand(status *int) *cobra.Command {
	return &cobra.Command{
		Use:   "cluster",
		Short: "Run three agents on this machine until Ctrl-C, to try dmutex",
		Long:  clusterHelp,
		Args:  cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) {
			*status = runExperiment(cmd, func(ctx context.Context) error {
				return runCluster(ctx, cmd.InOrStdin(), cmd.OutOrStdout())
			})
		},
	}
}

// runCluster runs a cluster until ctx ends, which is no error. It leaves nothing behind.
func runCluster(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	surviveClosedPipes()
	ctx, cancel := endWithGoRun(ctx)
	defer cancel()
	dir, err := newScratchDir()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.remove()) }()
	c, err := newCluster(dir.path, out)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.fleet.Close()) }()

	switch err := c.start(ctx); {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	}
	c.printUsage()
	c.serve(ctx, in)
	return nil
}

// newCluster prepares a cluster in a private directory. A secret keeps other users away from the
// members' ports. Sockets keep them away from the API, or an API token on a system without sockets.
func newCluster(dir string, out io.Writer) (*cluster, error) {
	secrets, err := keygen.MakeSecrets(dir)
	if err != nil {
		return nil, err
	}
	c := &cluster{out: out}
	cfg := fleet.Config{Members: fleet.Names(clusterSize), Dir: dir, Sockets: access.HasSockets}
	cfg.Flags = func(string) []string {
		return []string{"--ttl", clusterTTL.String(), "--keys", filepath.Dir(secrets.MemberFile)}
	}
	if !cfg.Sockets {
		cfg.APIToken = keygen.NewSecret()
		c.tokenFile = filepath.Join(dir, "api.token")
		if err := keygen.WriteToken(c.tokenFile, cfg.APIToken); err != nil {
			return nil, err
		}
	}
	c.fleet, err = newFleet(cfg, newClusterName("lab"))
	return c, err
}

// start founds the cluster, and returns when all members can grant locks.
func (c *cluster) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, clusterStartTime)
	defer cancel()
	fmt.Fprintln(c.out, "Starting three agents, which takes a few seconds.")
	if err := c.fleet.StartAll(ctx); err != nil {
		return err
	}
	if err := c.fleet.AwaitReady(ctx); err != nil {
		return err
	}
	return c.fleet.AwaitMembers(ctx, exampleLock)
}

// printUsage prints commands that need only a checkout and Go, and the status pages.
func (c *cluster) printUsage() {
	names := c.fleet.Nodes()
	fmt.Fprint(c.out, "The cluster is ready. Call its agents from another terminal, at the top of the repository:\n\n")
	fmt.Fprintf(c.out, "  go run ./cmd/dmutex status %s\n", c.callerFlags(names[0]))
	fmt.Fprintf(c.out, "  go run ./cmd/dmutex lock %s %s -- go version\n", exampleLock, c.callerFlags(names[1]))
	fmt.Fprintf(c.out, "  go run ./cmd/dmutex events %s\n", c.callerFlags(names[2]))
	fmt.Fprint(c.out, "\nEvery command works with every agent. Each agent also has a status page:\n\n")
	for _, name := range names {
		fmt.Fprintf(c.out, "  %s  %s\n", name, c.fleet.Page(name))
	}
	if c.tokenFile != "" {
		fmt.Fprintf(c.out, "\nThe pages ask for the API token in %s.\n", c.tokenFile)
	}
	fmt.Fprintf(c.out, "\n%s\n", c.commandsText())
}

// callerFlags returns the flags with which the dmutex command calls an agent.
func (c *cluster) callerFlags(name string) string {
	if c.tokenFile == "" {
		return "--api " + c.fleet.API(name)
	}
	return fmt.Sprintf(`--api %s --api-token-file "%s"`, c.fleet.API(name), c.tokenFile)
}

func (c *cluster) commandsText() string {
	return fmt.Sprintf(`Type "kill NAME" or "restart NAME" here, where NAME is one of %s. Ctrl-C deletes the cluster.`,
		strings.Join(c.fleet.Nodes(), ", "))
}

// serve executes the lines of in until ctx ends. The cluster outlives the end of the input.
func (c *cluster) serve(ctx context.Context, in io.Reader) {
	lines := make(chan string)
	go func() { // A read cannot be canceled, so this goroutine may last until the process exits.
		for scanner := bufio.NewScanner(fromForeground(in)); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case line := <-lines:
			if err := c.execute(ctx, strings.Fields(line)); err != nil && ctx.Err() == nil {
				fmt.Fprintln(c.out, "dmutexlab:", err)
			}
		}
	}
}

// execute executes the words of one line.
func (c *cluster) execute(ctx context.Context, words []string) error {
	namesMember := len(words) == 2 && slices.Contains(c.fleet.Nodes(), words[1])
	switch {
	case namesMember && words[0] == "kill":
		return c.kill(words[1])
	case namesMember && words[0] == "restart":
		return c.restart(ctx, words[1])
	case len(words) > 0:
		fmt.Fprintln(c.out, c.commandsText())
	}
	return nil
}

func (c *cluster) kill(name string) error {
	if err := c.fleet.Kill(name); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "%s was killed. Type \"restart %[1]s\" to bring it back.\n", name)
	return nil
}

// restart starts a member with its state directory. It first shuts down a member that is running.
func (c *cluster) restart(ctx context.Context, name string) error {
	remark := " After a crash, it grants no locks for a few seconds."
	if c.fleet.Check(name) == nil {
		remark = ""
		if err := c.fleet.Shutdown(ctx, name); err != nil {
			return err
		}
	}
	if err := c.fleet.Start(ctx, name); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "%s has restarted.%s\n", name, remark)
	return nil
}
