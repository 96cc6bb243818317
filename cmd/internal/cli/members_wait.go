package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
)

// maxVotersWait limits how long "dmutex members --wait-for" waits.
const maxVotersWait = time.Hour

// addWaitFor adds the flag --wait-for to the command "members".
func addWaitFor(cmd *cobra.Command, access *apiAccess, log io.Writer) *cobra.Command {
	names := cmd.Flags().StringArray("wait-for", nil, "first wait until exactly these `NAMES` are the voters, for up to an hour; use commas")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if *names == nil {
			return nil
		}
		want := slices.Compact(slices.Sorted(slices.Values(agent.SplitList(*names...))))
		if len(want) == 0 {
			return usageErrorf("--wait-for needs the names of the voters, as in --wait-for h1,h2,h3")
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), maxVotersWait)
		defer cancel()
		return awaitVoters(ctx, *access, want, log)
	}
	return cmd
}

// awaitVoters polls until the voters are the sorted names in want. It logs each new reason to wait.
// The agent need not run yet, and its name need not resolve yet.
func awaitVoters(ctx context.Context, access apiAccess, want []string, log io.Writer) error {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	var logged string
	for {
		err := checkVoters(ctx, access, want)
		if err == nil || exitOf(err).status != exitUnavailable {
			return err
		}
		if err.Error() != logged {
			logged = err.Error()
			console.PrintError(log, fmt.Errorf("waiting: %w", err))
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return err
		}
	}
}

// isJoining reports whether another node answers in place of the voter with that name.
func isJoining(m status.Member) bool { return m.State == status.StateJoining }

// checkVoters returns nil if the voters are those in want and no lease relies on a previous voter.
// An error with the status exitUnavailable means that the caller should poll again. Each call uses
// a new client, which looks up the agents again.
func checkVoters(ctx context.Context, access apiAccess, want []string) error {
	err := access.complete()
	defer access.client().Close()
	if err != nil {
		return err
	}
	node, err := access.client().Status(ctx)
	switch voters := node.Membership.Voters; {
	case err != nil:
		return agentError(err)
	case node.Membership.Version == 0:
		err = fmt.Errorf("%s has not joined a cluster yet", node.Name)
	case !slices.Equal(voters, want):
		err = fmt.Errorf("the voters are %s", strings.Join(voters, ", "))
	case slices.ContainsFunc(node.Members, isJoining), slices.Contains(want, node.Name) && node.Membership.Role == status.RoleLearner:
		err = errors.New("a member with a new state directory is not a voter yet")
	case len(node.Members) > len(voters):
		err = fmt.Errorf("leases may still rely on a voter from before configuration %d", node.Membership.Version)
	default:
		return nil
	}
	return &exitError{status: exitUnavailable, err: err}
}
