package cli

import (
	"context"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

const valuesHelp = `values lists the values of all locks, with their size in bytes and their expiry. With PREFIX,
it lists only the names that begin with it. It acquires no lock, and any agent can answer while
a majority of the members is up. "dmutex value NAME" prints or changes one value.

The members store at most 100,000 names. While all voters are up, a name frees its place about
a minute after its value is deleted, or half an hour after the value has expired.

The exit status is 0 on success, 64 for a usage error, and 69 if there is no quorum or no agent
responds.`

func newValuesCommand(streams Streams) *cobra.Command {
	q := &query{fetch: func(ctx context.Context, agent *client.Client, prefix string) (view, error) {
		values, err := listValues(ctx, agent, prefix)
		return view{response: status.ValueList{Values: values}, text: valuesText(values, prefix)}, err
	}}
	return q.command(&cobra.Command{
		Use:   "values [PREFIX]",
		Short: "List the durable values, with their size and expiry",
		Long:  valuesHelp,
		Example: `  dmutex values
  dmutex values orders/ --json | jq -r '.values[].name'`,
	}, 1, streams)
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
