package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"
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
	all   bool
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

A shared lock or a semaphore can have several holders. Choose one with --lease, or end all
leases that "dmutex locks NAME" lists with --all.

If the holder's agent does not answer, unlock changes nothing. The lock of a machine that is
dead or partitioned becomes free by itself.

This agent and the holder's agent both log a line with audit=true.

The exit status is 0 if the lease was ended, 1 if the lock is free, has another lease or needs
--all, 69 if this agent or the holder's agent does not answer, and 64 for a usage error.`,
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
	flags.BoolVar(&o.all, "all", false, "end the leases of all readers, or of all slots of a semaphore")
	flags.BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	flags.StringVar(&o.who, "as", "", "who ends the lease and why, at most 128 bytes; default USER@HOST")
	o.agent.define(flags, streams.Host)
	return cmd
}

func (o *unlockOptions) check(streams Streams) error {
	switch {
	case !o.force:
		return usageErrorf("only its holder can unlock %[1]s: stop that program, or run dmutex unlock --force %[1]s", console.Escape(o.name))
	case o.all && o.lease != "":
		return usageErrorf("--all and --lease exclude each other")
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
	began := time.Now()
	lock, err := o.agent.client().InspectLock(ctx, o.name)
	if err != nil {
		return agentError(err)
	}
	holders, err := o.choose(&lock)
	if err == nil && len(lock.Holders) > 0 && !o.yes {
		err = o.confirm(holders, streams)
	}
	if err != nil {
		return err
	}
	if o.lease != "" {
		return o.forceLease(ctx, o.lease, streams.Out)
	}
	var errs []error
	for _, h := range holders { // End the leases that the operator has seen, and never later ones.
		if err := o.forceLease(ctx, h.LeaseID, streams.Out); !o.all || client.CodeOf(err) != client.CodeNotHeld {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil || !o.all {
		return err
	}
	return o.checkNoneLeft(ctx, holders, began)
}

// checkNoneLeft returns an error if the lock has holders that were missing from the list of --all,
// because an inspection lists only so many readers. It ignores the holders that came later.
func (o *unlockOptions) checkNoneLeft(ctx context.Context, ended []status.Holder, began time.Time) error {
	lock, _ := o.agent.client().InspectLock(ctx, o.name) // The leases have ended even if this fails.
	for i := range lock.Holders {
		h := &lock.Holders[i]
		listed := slices.ContainsFunc(ended, func(e status.Holder) bool { return e.RequestID == h.RequestID })
		if !listed && time.Duration(h.Since) > time.Since(began) {
			return &exitError{status: exitFailure, err: fmt.Errorf("%s has more holders than one list can show: repeat this command", o.name)}
		}
	}
	return nil
}

// choose returns the holders whose leases the operator wants to end. With --lease, the result is
// empty if that lease may exist although the inspection does not show it.
func (o *unlockOptions) choose(lock *status.Lock) ([]status.Holder, error) {
	switch holders := lock.Holders; {
	case o.lease != "":
		i := slices.IndexFunc(holders, func(h status.Holder) bool { return requestOf(h.LeaseID) == requestOf(o.lease) })
		if i >= 0 {
			return holders[i : i+1], nil
		}
		if listsAllLeases(lock) {
			return nil, o.wrongLease(holders)
		}
		return nil, nil
	case len(holders) == 0 && !lock.Available:
		return nil, &exitError{status: exitUnavailable, err: fmt.Errorf("the holder of %s is unknown, and the lock %s", o.name, lock.WhyUnavailable())}
	case len(holders) == 0:
		return nil, &exitError{status: exitFailure, err: fmt.Errorf("nobody holds %s", o.name)}
	case len(holders) > 1 && !o.all:
		return nil, &exitError{status: exitFailure, err: fmt.Errorf(
			`%s has %d holders: add --all, or choose one with --lease ID from "dmutex locks %[1]s". Nothing was changed`, o.name, len(holders))}
	default:
		return holders, nil
	}
}

// forceLease ends one lease. If that lease has already ended, forceLease looks up the lock's
// current holders, because the agent's error does not name them.
func (o *unlockOptions) forceLease(ctx context.Context, lease string, out io.Writer) error {
	forced, err := o.agent.client().ForceUnlock(ctx, o.name, lease, o.who)
	if err == nil {
		_, err = io.WriteString(out, line("%s no longer holds %s (lease %s)", forced.Host, forced.Lock, forced.LeaseID))
		return err
	}
	if client.CodeOf(err) == client.CodeNotHeld && o.lease != "" {
		lock, _ := o.agent.client().InspectLock(ctx, o.name) // Without holders, the agent's error is enough.
		if others := slices.DeleteFunc(lock.Holders, func(h status.Holder) bool { return !h.Holds || h.LeaseID == o.lease }); len(others) > 0 {
			return o.wrongLease(others)
		}
	}
	return agentError(err)
}

// wrongLease returns the error for a --lease that is not a current lease. The operator may have
// mistyped the ID, or copied a request ID from a log.
func (o *unlockOptions) wrongLease(holders []status.Holder) error {
	var err error
	switch i := slices.IndexFunc(holders, func(h status.Holder) bool { return h.RequestID == o.lease }); {
	case len(holders) == 0:
		err = fmt.Errorf("nobody holds %s; the lease %s has ended or is mistyped", o.name, o.lease)
	case i >= 0:
		err = fmt.Errorf("%s is a request ID; its lease of %s is %s. Nothing was changed", o.lease, o.name, holders[i].LeaseID)
	case len(holders) > 1:
		err = fmt.Errorf(`"dmutex locks %s" lists %d other leases; %s has ended or is mistyped. Nothing was changed`, o.name, len(holders), o.lease)
	default:
		err = fmt.Errorf("%s holds %s with the lease %s; %s has ended or is mistyped. Nothing was changed", holders[0].Host, o.name, holders[0].LeaseID, o.lease)
	}
	return &exitError{status: exitFailure, err: err}
}

// listsAllLeases reports whether the lock certainly has no lease other than the listed ones.
func listsAllLeases(l *status.Lock) bool {
	if len(l.Holders) == 0 {
		return len(l.Missing) == 0
	}
	h := &l.Holders[0]
	return h.Confirmed && kindText(&h.Caller) == "" // A list of readers or slots may be incomplete.
}

// requestOf returns the three numbers in a lease ID that identify its request. Only the holder's
// node knows which lease of a request is current.
func requestOf(leaseID string) string {
	parts := strings.Split(leaseID, ".")
	return strings.Join(parts[max(0, len(parts)-4):len(parts)-1], ".")
}

// confirm asks the operator for confirmation on the terminal.
func (o *unlockOptions) confirm(holders []status.Holder, streams Streams) error {
	for _, h := range holders {
		fmt.Fprint(streams.Err, line("%s has held %s for %v", holderText(&h), o.name, h.Since))
	}
	if len(holders) > 1 {
		return confirm(streams, "End all of these leases? Their commands are killed at once with SIGKILL, and cannot clean up.")
	}
	return confirm(streams, "End this lease? Its command is killed at once with SIGKILL, and cannot clean up.")
}
