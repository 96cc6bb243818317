package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// watchEach is how often --watch looks.
const watchEach = time.Second

// shownLocks is how many locks a screen of all shows.
const shownLocks = 20

// looker is a command that shows something of the cluster.
type looker struct {
	agent apiAccess
	json  bool
	watch bool
	out   io.Writer

	// look queries the agent.
	look func(ctx context.Context, client *api.Client, name string) (view, error)
}

// view is the result of one query.
type view struct {
	answer   any    // the output with --json
	text     string // the output without --json
	noQuorum bool   // whether the agent has no quorum, so that the command exits with exitUnavailable
}

// command returns the command. most is how many names it takes.
func (l *looker) command(cmd *cobra.Command, most int, streams Streams) *cobra.Command {
	l.out = streams.Out
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := usageArgs(cobra.MaximumNArgs(most))(cmd, args); err != nil || len(args) == 0 {
			return err
		}
		return checkName("lock name", args[0], 1, dmutex.MaxLockNameBytes)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := l.agent.complete(os.Getenv); err != nil {
			return err
		}
		return l.run(cmd.Context(), strings.Join(args, ""))
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&l.json, "json", false, "one line of JSON, with a version, for programs")
	flags.BoolVar(&l.watch, "watch", false, "look again each second, until interrupted")
	l.agent.define(flags)
	return cmd
}

// client returns a client of the agent.
func (a *apiAccess) client() *api.Client {
	if a.shared == nil {
		a.shared = api.NewClient(client.Config{
			Addr: a.addr, ResolvedAddr: a.resolved, Token: a.token, Clock: runner.Now, BootID: runner.BootID(),
		})
	}
	return a.shared
}

// run shows once, or again and again. Only the first look must succeed: one that watches
// sees an agent come back.
func (l *looker) run(ctx context.Context, name string) error {
	client := l.agent.client()
	v, err := l.once(ctx, client, name)
	if err != nil {
		return agentError(err)
	}
	if l.watch {
		return l.repeat(ctx, client, name, v.text)
	}
	if _, err := io.WriteString(l.out, v.text); err != nil || !v.noQuorum {
		return err
	}
	return &exitError{status: exitUnavailable}
}

// repeat prints text, and then the result of a new query every second until ctx ends.
func (l *looker) repeat(ctx context.Context, client *api.Client, name, text string) error {
	ticker := time.NewTicker(watchEach)
	defer ticker.Stop()
	for {
		if !l.json && isTerminal(l.out) {
			text = "\x1b[H\x1b[2J" + text // home, and clear
		}
		if _, err := io.WriteString(l.out, text); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		switch v, err := l.once(ctx, client, name); {
		case err == nil:
			text = v.text
		case l.json:
			return agentError(err)
		default:
			text = plainText(err.Error()) + "\n"
		}
	}
}

// once queries the agent. With --json, it replaces the text of the view by the encoded answer.
func (l *looker) once(ctx context.Context, client *api.Client, name string) (view, error) {
	v, err := l.look(ctx, client, name)
	if err != nil || !l.json {
		return v, err
	}
	line, err := json.Marshal(v.answer)
	v.text = string(line) + "\n"
	return v, err
}

func newLocksCommand(streams Streams) *cobra.Command {
	l := &looker{look: func(ctx context.Context, client *api.Client, name string) (view, error) {
		if name == "" || strings.HasSuffix(name, "/") {
			answer, err := client.Locks(ctx, name, api.MaxLocks)
			text := locksText(answer.Locks, answer.Truncated, answer.NoQuorum)
			if name != "" && len(answer.Locks) == 0 {
				text = "under " + plainText(name) + " " + text
			}
			return view{answer: answer, text: text + silentText(answer.Silent), noQuorum: answer.NoQuorum}, err
		}
		answer, err := client.OneLock(ctx, name)
		text := lockText(&answer.Lock)
		if err == nil && answer.Lock.Holder == nil {
			if mark, err := client.OneLock(ctx, name+dmutex.DoneSuffix); err == nil && doneJob(&mark.Lock) != "" {
				text += lockText(&mark.Lock)
			}
		}
		return view{answer: answer, text: text, noQuorum: !answer.Lock.Obtainable}, err
	}}
	return l.command(&cobra.Command{
		Use:   "locks [NAME | PREFIX/]",
		Short: "Show who holds which lock, and who waits",
		Long: `locks shows the locks that somebody holds or waits for, and the jobs that are done ("dmutex
lock --once"). It asks all members, through any agent, and takes 2 s at most. With NAME it
shows everybody who waits for that lock and, if nobody can lock it, which members are
missing. A name that ends in a slash shows all locks that begin with it.

A holder in brackets may not have the lock: the members only say that it is first in line.

If the agent has no quorum, holders may be missing from the output, and the exit status is 69.`,
		Example: `  dmutex locks
  dmutex locks nightly --watch
  dmutex locks down/
  dmutex locks --json | jq -r '.locks[] | .name + " " + .holder.node'`,
	}, 1, streams)
}

func newMembersCommand(streams Streams) *cobra.Command {
	l := &looker{look: func(ctx context.Context, client *api.Client, _ string) (view, error) {
		answer, err := client.Members(ctx)
		text := summaryText(answer.Summary, &answer.Lists) + membersText(answer.Members) + startsText(answer.Members)
		return view{answer: answer, text: text}, err
	}}
	return l.command(&cobra.Command{
		Use:   "members",
		Short: "Show which members are up",
		Long: `members says whether all is well, and shows the members as one agent sees them, with what
they say of themselves. A member that is starting takes part in locks in a moment. VOTE is
how it votes for locks: by the tree, or by the majority of members. The last lines say whose
start was a clean restart, and why the others started from scratch. A clean restart does not
change STARTED.

While the members change, it shows those of all lists, and says who still has the old list
and what is left to do.`,
		Example: `  dmutex members
  dmutex members --api 127.0.0.1:7981 --watch`,
	}, 0, streams)
}

func newTreeCommand(streams Streams) *cobra.Command {
	l := &looker{look: func(ctx context.Context, client *api.Client, name string) (view, error) {
		answer, err := client.Tree(ctx, name)
		return view{answer: answer, text: treeText(answer.Members) + silentText(answer.Silent)}, err
	}}
	return l.command(&cobra.Command{
		Use:   "tree [NAME]",
		Short: "Draw the tree of members",
		Long: `tree draws the members as the tree of the lock NAME: [+] up, [x] down, [~] starting, [-] left.
Members that would be asked for that lock now are marked with "<- asked".`,
		Example: `  dmutex tree
  dmutex tree nightly --watch`,
	}, 1, streams)
}

// statusAnswer is what status --json prints.
type statusAnswer struct {
	Version  int          `json:"version"`
	Status   api.Status   `json:"status"`
	Snapshot api.Snapshot `json:"snapshot"`
}

func newStatusCommand(streams Streams) *cobra.Command {
	l := &looker{look: func(ctx context.Context, client *api.Client, _ string) (view, error) {
		status, err := client.Status(ctx)
		if err != nil {
			return view{}, err
		}
		s, err := client.Snapshot(ctx, "", shownLocks)
		text := summaryText(s.Summary, &s.Lists) + locksText(s.Locks, s.Truncated, s.NoQuorum) + "\n" + membersText(s.Members) + "\n" +
			treeText(s.Tree) + "\n" + nodeText(&status)
		answer := statusAnswer{Version: api.Version, Status: status, Snapshot: s}
		return view{answer: answer, text: text, noQuorum: s.NoQuorum || s.Health == api.HealthCritical}, err
	}}
	return l.command(&cobra.Command{
		Use:   "status",
		Short: "Show whether all is well, who holds which lock, and the members",
		Long: fmt.Sprintf(`status says in its first line whether all is well, and how many more members can fail before
locks stop. Then come the first %d locks, each member, their tree, and the agent that was
asked.

The exit status is 0 if the agent can acquire locks, and 69 if it has no quorum or does not
answer.`, shownLocks),
		Example: `  dmutex status
  dmutex status --watch`,
	}, 0, streams)
}
