package cli

import (
	"context"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func newValuesCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, prefix string) (view, error) {
		values, err := listValues(ctx, agent, prefix)
		return view{response: wire.ValueList{Values: values}, text: valuesText(values, prefix)}, err
	}}
	return q.command(&cobra.Command{
		Use:   "values [PREFIX]",
		Short: "List the durable values, with their size and expiry",
		Example: `  dmutex values
  dmutex values orders/ --json | jq -r '.values[].name'`,
		Args: lockNameArgs(1),
	}, streams)
}

// listValues reads all pages of the values whose names begin with prefix.
func listValues(ctx context.Context, agent *client.Client, prefix string) ([]status.ValueInfo, error) {
	values := []status.ValueInfo{}
	for after := ""; ; {
		page, err := agent.ListValues(ctx, prefix, after)
		values = append(values, page.Values...)
		if err != nil || page.Next == "" {
			return values, err
		}
		after = page.Next
	}
}

func valuesText(values []status.ValueInfo, prefix string) string {
	switch {
	case len(values) == 0 && prefix == "":
		return "there are no values\n"
	case len(values) == 0:
		return line("no value has a name that begins with %s", prefix)
	}
	rows := [][]string{{"NAME", "SIZE", "EXPIRES"}}
	for _, v := range values {
		expires := "never"
		if !v.Expires.IsZero() {
			expires = timeCell(v.Expires, time.RFC3339)
		}
		rows = append(rows, []string{v.Name, strconv.Itoa(v.Size), expires})
	}
	return console.Table(rows)
}
