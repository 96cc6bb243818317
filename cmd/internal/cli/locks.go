package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/server"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func newLocksCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, name string) (view, error) {
		if isPrefix(name) {
			cluster, err := agent.Inspect(ctx, client.Query{Prefix: name, Limit: server.MaxLimit})
			text := locksText(&cluster)
			if name != "" && len(cluster.Locks) == 0 {
				text = "under " + console.Escape(name) + " " + text
			}
			return view{response: cluster, text: text + silentText(&cluster), noQuorum: cluster.NoQuorum}, err
		}
		lock, err := agent.InspectLock(ctx, name)
		text := lockText(&lock)
		canReadJob := lock.Available || problem.AwaitsStartup(&lock) // Starting members already report jobs.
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
		Example: `  dmutex locks
  dmutex locks nightly --watch
  dmutex locks down/
  dmutex locks --json | jq -r '.locks[] | .name + " " + .holders[].host'`,
		Args: lockNameArgs(1),
	}, streams)
}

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
	for holders, watchErr := range q.agent.Client().Watch(ctx, name) {
		// A nil slice would be encoded as null.
		l := holdersLine{Name: name, Holders: append([]status.Holder{}, holders...)}
		if err = watchErr; err != nil {
			if !responded && status.CodeOf(err) != status.CodeNoQuorum {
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
	return exit.FromAgent(err)
}
