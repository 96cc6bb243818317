package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

const (
	// watchInterval is the time between two queries with --watch.
	watchInterval = time.Second
	// statusLocks is the number of locks that "dmutex status" shows.
	statusLocks = 20
)

// query is a command that prints the response of an agent, once or repeatedly.
type query struct {
	agent apiAccess
	json  bool
	watch bool
	out   io.Writer

	// fetch queries the agent. The name is the command's argument, or empty.
	fetch func(ctx context.Context, agent *client.Client, name string) (view, error)
	// follow replaces the repeated queries of --watch if the argument is the name of a lock. It may
	// be nil.
	follow func(ctx context.Context, name string) error
}

// view is the result of one query.
type view struct {
	response any    // the output with --json
	text     string // the output without --json
	noQuorum bool   // whether the agent has no quorum, so that the command exits with exitUnavailable
}

// command adds the query's flags and behavior to cmd, which accepts up to maxArgs lock names.
func (q *query) command(cmd *cobra.Command, maxArgs int, streams Streams) *cobra.Command {
	q.out = streams.Out
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := usageArgs(cobra.MaximumNArgs(maxArgs))(cmd, args); err != nil || len(args) == 0 {
			return err
		}
		return checkName("lock name", args[0], 1, dmutex.MaxLockNameBytes)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := q.agent.complete(); err != nil {
			return err
		}
		return q.run(cmd.Context(), strings.Join(args, ""))
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&q.json, "json", false, "print the agent's response as one line of JSON")
	flags.BoolVar(&q.watch, "watch", false, `keep the output up to date until interrupted; with --json, a failure is a line with "error"`)
	q.agent.define(flags, streams.Host)
	return cmd
}

// run executes the command. With --watch, only the first query has to succeed, so that the user can
// watch an agent restart.
func (q *query) run(ctx context.Context, name string) error {
	if q.watch && q.follow != nil && !isPrefix(name) {
		return q.follow(ctx, name)
	}
	v, err := q.once(ctx, name)
	if err != nil {
		return agentError(err)
	}
	if q.watch {
		return q.repeat(ctx, name, v.text)
	}
	if _, err := io.WriteString(q.out, v.text); err != nil || !v.noQuorum {
		return err
	}
	return &exitError{status: exitUnavailable}
}

// repeat prints text, and then the result of a new query every second until ctx ends. It
// prints the error of a query instead, and ends only if a retry would fail in the same way.
func (q *query) repeat(ctx context.Context, name, text string) error {
	const clearScreen = "\x1b[H\x1b[2J"
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		if !q.json && console.IsTerminal(q.out) {
			text = clearScreen + text
		}
		if _, err := io.WriteString(q.out, text); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		switch v, err := q.once(ctx, name); {
		case err == nil:
			text = v.text
		case ctx.Err() != nil:
			return nil
		case isRefusal(err):
			return agentError(err)
		case q.json:
			encoded, _ := json.Marshal(map[string]string{"error": err.Error()}) // Strings cannot fail to encode.
			text = string(encoded) + "\n"
		default:
			text = console.Escape(err.Error()) + "\n"
		}
	}
}

// isRefusal reports whether the user must change the command or its credentials after err.
func isRefusal(err error) bool {
	status := exitOf(agentError(err)).status
	return status == exitUsage || status == exitDenied
}

// once queries the agent. With --json, it replaces the text of the view by the encoded response.
func (q *query) once(ctx context.Context, name string) (view, error) {
	v, err := q.fetch(ctx, q.agent.client(), name)
	if err != nil || !q.json {
		return v, err
	}
	line, err := json.Marshal(v.response)
	v.text = string(line) + "\n"
	return v, err
}

// isPrefix reports whether the argument of "dmutex locks" selects several locks.
func isPrefix(name string) bool { return name == "" || strings.HasSuffix(name, "/") }

// holdersLine is one line of "dmutex locks NAME --watch --json".
type holdersLine struct {
	Name    string          `json:"name"`
	Holders []status.Holder `json:"holders"`
	Error   string          `json:"error,omitempty"` // It is set while the holders are unknown.
}

func (l *holdersLine) text() string {
	var holders []string
	for i := range l.Holders {
		holders = append(holders, holderText(&l.Holders[i]))
	}
	state := "is held by " + cmp.Or(strings.Join(holders, ", "), "nobody")
	if l.Error != "" {
		state = "has an unknown holder: " + l.Error
	}
	return line("%s  %s %s", time.Now().Format(time.TimeOnly), l.Name, state)
}

// followHolders prints a line with the holders of a lock, and another one at each change, until ctx
// ends. It fails if the agent does not respond to the first poll, and retries after later failures.
func (q *query) followHolders(ctx context.Context, name string) error {
	var err error
	responded := false
	for holders, watchErr := range q.agent.client().Watch(ctx, name) {
		l := holdersLine{Name: name, Holders: append([]status.Holder{}, holders...)} // A nil slice would be encoded as null.
		if err = watchErr; err != nil {
			if !responded && client.CodeOf(err) != client.CodeNoQuorum {
				break
			}
			l.Error = err.Error()
		}
		responded = true
		text := l.text()
		if q.json {
			encoded, _ := json.Marshal(l) // Plain fields cannot fail to encode.
			text = string(encoded) + "\n"
		}
		if _, err := io.WriteString(q.out, text); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return agentError(err)
}

func newLocksCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, name string) (view, error) {
		if isPrefix(name) {
			cluster, err := agent.Inspect(ctx, client.Query{Prefix: name, Limit: api.MaxLimit})
			text := locksText(&cluster)
			if name != "" && len(cluster.Locks) == 0 {
				text = "under " + console.Escape(name) + " " + text
			}
			return view{response: cluster, text: text + silentText(cluster.Silent), noQuorum: cluster.NoQuorum}, err
		}
		lock, err := agent.InspectLock(ctx, name)
		text := lockText(&lock)
		canReadJob := lock.Available || lock.AwaitsStartup() // Starting members already report jobs.
		if err == nil && canReadJob {
			if job, _ := agent.Job(ctx, name); job.Name != "" { // Members without state directories have no jobs.
				text += line("%s", jobSummary(&job))
			}
		}
		return view{response: lock, text: text, noQuorum: !lock.Available}, err
	}}
	q.follow = q.followHolders
	return q.command(&cobra.Command{
		Use:   "locks [NAME | PREFIX/]",
		Short: "Show the holders and the waiters of locks",
		Long: `locks lists the locks that have a holder or a waiter. The agent asks all members, which takes
2 seconds at most. With NAME, locks lists all waiters of that lock, any members that are
missing for a quorum, and the latest run of the job with that name ("dmutex lock --once").
A name that ends in a slash selects all locks that begin with it.

The readers of a shared lock and the slots of a semaphore have one row each, below the name of
their lock. A holder in parentheses is first in line, but may not hold the lock yet. Callers are
named by their hosts. If a caller's agent has another name, the column AGENT shows it.

With NAME, --watch does not poll. It prints the holders, and another line as soon as they
change, so a follower can use it to find a leader. While the holders are unknown, the line says
why; with --json, it has the field "error" and no holders.

If the agent has no quorum, holders may be missing from the output, and the exit status is 69.`,
		Example: `  dmutex locks
  dmutex locks nightly --watch
  dmutex locks down/
  dmutex locks --json | jq -r '.locks[] | .name + " " + .holders[].host'`,
	}, 1, streams)
}

func newMembersCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, _ string) (view, error) {
		cluster, err := agent.Inspect(ctx, client.Query{})
		return view{response: cluster, text: summaryText(&cluster) + membersText(cluster.Members) + startsText(cluster.Members)}, err
	}}
	cmd := q.command(&cobra.Command{
		Use:   "members",
		Short: "Show the voters, which of them are up, and the progress of a change",
		Long: `members summarizes the health of the cluster, and lists the members as one agent sees them.
A member is "down" if no member reaches it, and "unreachable from here" if only this agent
cannot reach it. A member that is "starting" will grant locks in a moment. A member that is
"joining" has a new state directory, and waits to become a voter. A member that is "failing"
answers but cannot grant locks, and a warning says why. VOTE is the kind of quorum that the
member supports: a path of the tree, or a majority. SESSION numbers the session that this
agent has with the member, and changes when a new one begins.

The last lines show which members made a clean restart, and why the others did not. A clean
restart does not change STARTED.

The lines below the summary show the configuration. The voters grant locks. A learner is in
its own peers, and waits to become a voter. "Pending" says what the next change of the voters
waits for, and which agents may be switched off. "Warning" reports problems such as a full disk.

With --ok-to-stop, members prints one line instead. It exits with 0 only if locks and values
stay available at all other voters when the agent in --api stops. In any doubt, it says why and
exits with 69. The answer reserves nothing, so stop one member at a time. Callers that use the
stopped agent still lose their locks.`,
		Example: `  dmutex members
  dmutex members --api 127.0.0.1:7981 --watch
  dmutex members --wait-for h1,h2,h3 && echo "h4 may be switched off"
  dmutex members --ok-to-stop --wait 5m && systemctl restart dmutex-agent`,
	}, 0, streams)
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) > 0 {
			return usageErrorf("unexpected %q: members asks the agent on this machine, or the one in --api", args[0])
		}
		return nil
	}
	return addConditions(cmd, q, streams.Err)
}

func newTreeCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, name string) (view, error) {
		cluster, err := agent.Inspect(ctx, client.Query{Lock: name})
		return view{response: cluster, text: treeText(&cluster) + silentText(cluster.Silent)}, err
	}}
	return q.command(&cobra.Command{
		Use:   "tree [NAME]",
		Short: "Draw the quorum tree of a lock",
		Long: `tree draws the quorum tree of the lock NAME. Each member is marked [+] up, [x] down,
[~] starting or [-] left, followed by its round-trip time from this agent. The members from
which this agent would request the lock now are marked with "<- quorum". The agent chooses the
nearest quorum. It bypasses a member that is far away if the members below it are nearer.

The last line shows how long the quorum takes to grant a free lock. "dmutex lock" also waits
for the nearest majority, which may be farther away than the quorum.

Without NAME, tree draws an example and marks no quorum.`,
		Example: `  dmutex tree
  dmutex tree nightly --watch`,
	}, 1, streams)
}

func newStatusCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, _ string) (view, error) {
		c, err := agent.Inspect(ctx, client.Query{Limit: statusLocks})
		text := summaryText(&c) + locksText(&c) + "\n" + membersText(c.Members) +
			"\nQuorum tree, in which the members are arranged to grant locks:\n" + treeText(&c) + "\n" + nodeText(&c.Node)
		return view{response: c, text: text, noQuorum: !c.Available}, err
	}}
	return q.command(&cobra.Command{
		Use:   "status",
		Short: "Show the health of the cluster, its locks and its members",
		Long: fmt.Sprintf(`The first line of status summarizes the health of the cluster, and says how many more
members can fail before locks stop. It is followed by the first %d locks, the members, their
tree, and the agent that answered. "dmutex members --help" explains the columns of the members.

The exit status is 0 if the agent can acquire locks, and 69 if it cannot or does not answer.
Fencing tokens, values and jobs can fail while locks work. The first line then says so.`, statusLocks),
		Example: `  dmutex status
  dmutex status --watch`,
	}, 0, streams)
}

func newEventsCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, _ string) (view, error) {
		history, err := agent.History(ctx)
		return view{response: history, text: historyText(history.Entries)}, err
	}}
	return q.command(&cobra.Command{
		Use:   "events",
		Short: "Show what happened at an agent in the last hour",
		Long: fmt.Sprintf(`events lists what happened at one agent in the last hour, most recent first. That includes
members that went down or came back, the locks of the agent's callers, new certificates, and
warnings. A member also lists the leases of all hosts that have lasted for 2 seconds, and how
they ended. An event that repeats takes one line. The agent keeps %d lines in memory, and
forgets them when it stops. For earlier holders, search the log of any member.`, agent.MaxHistory),
		Example: `  dmutex events
  dmutex events --watch`,
	}, 0, streams)
}
