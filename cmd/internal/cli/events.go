package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

func newEventsCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, _ string) (view, error) {
		history, err := agent.History(ctx)
		return view{response: history, text: historyText(history.Entries)}, err
	}}
	return q.command(&cobra.Command{
		Use:   "events",
		Short: "Show what happened at an agent in the last hour",
		Example: `  dmutex events
  dmutex events --watch`,
		Args: lockNameArgs(0),
	}, streams)
}
