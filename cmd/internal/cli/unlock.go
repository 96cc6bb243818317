package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/user"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// unlockOptions are the arguments of "dmutex unlock".
type unlockOptions struct {
	name  string
	force bool
	yes   bool
	lease string
	who   string
	agent apiAccess
}

func newUnlockCommand(streams Streams) *cobra.Command {
	var o unlockOptions
	cmd := &cobra.Command{
		Use:   "unlock --force NAME",
		Short: "End the current lease of a lock by force",
		Long: `unlock ends the current lease of the lock NAME, on whichever machine it is held. There,
"dmutex lock" kills its command at once with SIGKILL and exits with 70. The command gets no
SIGTERM and cannot clean up. The next waiter acquires the lock at the same moment, possibly
while the killed command is still exiting, so the resource should check fencing tokens.

If the holder's agent does not answer, unlock changes nothing. The lock of a machine that is
dead or partitioned becomes free by itself.

This agent and the holder's agent both log a line with audit=true.

The exit status is 0 if the lease was ended, 1 if the lock is free or has another lease, 69 if
this agent or the holder's agent does not answer, and 64 for a usage error.`,
		Example: `  dmutex unlock --force nightly
  dmutex locks nightly                                  # shows the lease ID
  dmutex unlock --force nightly --lease a.18c3f0a1b2c3d4e5.9f8e7d6c5b4a3921.1f.1 --yes --as "ops, ticket 4711"`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := usageArgs(cobra.ExactArgs(1))(cmd, args); err != nil {
				return err
			}
			o.name = args[0]
			return checkName("lock name", o.name, 1, dmutex.MaxLockNameBytes)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.check(streams); err != nil {
				return err
			}
			return o.run(cmd.Context(), streams)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&o.force, "force", false, "required, because the lease belongs to another program")
	flags.StringVar(&o.lease, "lease", "", "end only the lease with this ID, as shown by dmutex locks NAME")
	flags.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	flags.StringVar(&o.who, "as", "", "who ends the lease and why, at most 128 bytes; default USER@HOST")
	o.agent.define(flags)
	return cmd
}

func (o *unlockOptions) check(streams Streams) error {
	switch {
	case !o.force:
		return usageErrorf("only its holder can unlock %[1]s: stop that program, or run dmutex unlock --force %[1]s", console.Escape(o.name))
	case !o.yes && !canConfirm(streams):
		return usageErrorf("there is no terminal for a confirmation: check the holder with dmutex locks, then add --yes")
	}
	if err := checkName("--as", o.who, 0, dmutex.MaxLabelBytes); err != nil {
		return err
	}
	if o.who == "" {
		o.who = operator()
	}
	return o.agent.complete()
}

// operator identifies the current user as USER@HOST.
func operator() string {
	name := os.Getenv("USER")
	if u, err := user.Current(); err == nil {
		name = cmp.Or(u.Username, name)
	}
	host, _ := os.Hostname()
	return label([]string{cmp.Or(name, "unknown") + "@" + cmp.Or(host, "unknown")})
}

// labelWords is the number of words of a command line that other nodes see. Later arguments may be
// secret.
const labelWords = 3

// label turns the first words of a command line into a valid label.
func label(words []string) string {
	text := strings.ToValidUTF8(strings.Join(words[:min(len(words), labelWords)], " "), "")
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, text)
	return strings.ToValidUTF8(text[:min(len(text), dmutex.MaxLabelBytes)], "") // The limit may split the last character.
}

func (o *unlockOptions) run(ctx context.Context, streams Streams) error {
	lock, err := o.agent.client().InspectLock(ctx, o.name)
	if err != nil {
		return agentError(err)
	}
	holder := lock.Holder
	switch {
	case holder == nil && o.lease == "" && !lock.Available:
		return &exitError{status: exitUnavailable, err: fmt.Errorf("the holder of %s is unknown, and the lock %s", o.name, lock.WhyUnavailable())}
	case holder == nil && o.lease == "":
		return &exitError{status: exitFailure, err: fmt.Errorf("nobody holds %s", o.name)}
	case o.lease != "" && hasOtherLease(&lock, o.lease):
		return o.wrongLease(holder)
	case holder != nil && !o.yes:
		if err := o.confirm(holder, streams); err != nil {
			return err
		}
	}
	lease := o.lease
	if lease == "" {
		lease = holder.LeaseID // End the lease that the operator has seen, and never a later one.
	}
	forced, err := o.agent.client().ForceUnlock(ctx, o.name, lease, o.who)
	if err != nil {
		return o.explain(ctx, err)
	}
	_, err = io.WriteString(streams.Out, line("%s no longer holds %s (lease %s)", forced.Node, forced.Lock, forced.LeaseID))
	return err
}

// explain converts the error of a forced unlock to a message for the operator. If the lease has
// already ended, explain looks up the lock's current holder, because the error does not name it.
func (o *unlockOptions) explain(ctx context.Context, err error) error {
	if client.CodeOf(err) == client.CodeNotHeld && o.lease != "" {
		lock, inspectErr := o.agent.client().InspectLock(ctx, o.name)
		if h := lock.Holder; inspectErr == nil && h != nil && h.Holds && h.LeaseID != o.lease {
			return o.wrongLease(h)
		}
	}
	return agentError(err)
}

// wrongLease returns the error for a --lease that is not the current lease. The operator may have
// mistyped the ID, or copied a request ID from a log.
func (o *unlockOptions) wrongLease(holder *status.Holder) error {
	var err error
	switch {
	case holder == nil:
		err = fmt.Errorf("nobody holds %s; the lease %s has ended or is mistyped", o.name, o.lease)
	case o.lease == holder.RequestID:
		err = fmt.Errorf("%s is a request ID; its lease of %s is %s. Nothing was changed", o.lease, o.name, holder.LeaseID)
	default:
		err = fmt.Errorf("%s holds %s with the lease %s; %s has ended or is mistyped. Nothing was changed", holder.Node, o.name, holder.LeaseID, o.lease)
	}
	return &exitError{status: exitFailure, err: err}
}

// hasOtherLease reports whether the lock is certainly not held by the given lease. It compares only
// the request IDs within the lease IDs, because only the holder's node knows which lease of a
// request is current.
func hasOtherLease(l *status.Lock, lease string) bool {
	if l.Holder == nil {
		return len(l.Missing) == 0
	}
	request := func(id string) string { // It returns the three numbers that identify the request.
		parts := strings.Split(id, ".")
		return strings.Join(parts[max(0, len(parts)-4):len(parts)-1], ".")
	}
	return l.Holder.Confirmed && request(l.Holder.LeaseID) != request(lease)
}

// confirm asks the operator for confirmation on the terminal.
func (o *unlockOptions) confirm(h *status.Holder, streams Streams) error {
	about := fmt.Sprintf("%s has held %s for %v", h.Node, o.name, h.Since)
	if h.Label != "" {
		about += fmt.Sprintf(" (%s)", h.Label)
	}
	if h.PID != 0 {
		about += fmt.Sprintf(", pid %d", h.PID)
	}
	fmt.Fprintln(streams.Err, console.Escape(about))
	return confirm(streams, "End this lease? Its command is killed at once with SIGKILL, and cannot clean up.")
}
