package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// unlockOptions are what a call of dmutex unlock asks for.
type unlockOptions struct {
	name  string
	force bool
	yes   bool
	hold  string
	who   string
	agent apiAccess
}

func newUnlockCommand(streams Streams) *cobra.Command {
	var o unlockOptions
	cmd := &cobra.Command{
		Use:   "unlock --force NAME",
		Short: "Take a lock away from whoever has it",
		Long: `unlock takes the lock NAME away from whoever has it, on any machine. "dmutex lock" there
kills the command under it at once with SIGKILL, and exits with 70: no SIGTERM first, no
cleanup (temporary files, a transaction, a lock file of its own). The next in line gets
the lock at that moment, perhaps while the killed command is still dying: let the resource
check fencing tokens.

If the holder's agent does not answer, unlock changes nothing: if that machine is dead or
cut off, the lock becomes free by itself.

Both agents, this one and the holder's, write a line with audit=true to their logs.

Exit status: 0 if the lock was taken away, 1 if nobody has it (or not by that hold), 69 if
no agent answers here or where the holder is, 64 for wrong usage.`,
		Example: `  dmutex unlock --force nightly
  dmutex locks nightly                                  # shows the hold
  dmutex unlock --force nightly --hold a.18c3f0a1b2c3d4e5.9f8e7d6c5b4a3921.1f.1 --yes --as "ann, ticket 4711"`,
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
	flags.BoolVar(&o.force, "force", false, "required, because the lock is somebody else's")
	flags.StringVar(&o.hold, "hold", "", "take it away only if this is still its hold, as dmutex locks NAME shows it")
	flags.BoolVar(&o.yes, "yes", false, "do not ask")
	flags.StringVar(&o.who, "as", "", "who wants it and why, at most 128 bytes; default USER@HOST")
	o.agent.define(flags)
	return cmd
}

func (o *unlockOptions) check(streams Streams) error {
	switch {
	case !o.force:
		return usageErrorf("only its holder can unlock %s: end that program, or take the lock away with dmutex unlock --force %s",
			plainText(o.name), plainText(o.name))
	case !o.yes && (streams.In == nil || !isTerminal(streams.In)):
		return usageErrorf("there is no terminal to ask on: look at dmutex locks first, then add --yes")
	}
	if err := checkName("--as", o.who, 0, dmutex.MaxLabelBytes); err != nil {
		return err
	}
	if o.who == "" {
		o.who = operator()
	}
	return o.agent.complete(os.Getenv)
}

// operator names who runs this.
func operator() string {
	name := os.Getenv("USER")
	if u, err := user.Current(); err == nil {
		name = cmp.Or(u.Username, name)
	}
	host, _ := os.Hostname()
	return label([]string{cmp.Or(name, "unknown") + "@" + cmp.Or(host, "unknown")})
}

// labelWords is how much of a command line is shown to others: arguments may be secret.
const labelWords = 3

// label joins the first words to what a label may be.
func label(words []string) string {
	text := strings.ToValidUTF8(strings.Join(words[:min(len(words), labelWords)], " "), "")
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, text)
	for len(text) > dmutex.MaxLabelBytes {
		_, size := utf8.DecodeLastRuneInString(text)
		text = text[:len(text)-size]
	}
	return text
}

func (o *unlockOptions) run(ctx context.Context, streams Streams) error {
	client := o.agent.client()
	answer, err := client.OneLock(ctx, o.name)
	if err != nil {
		return agentError(err)
	}
	holder := answer.Lock.Holder
	switch {
	case holder == nil && o.hold == "" && !answer.Lock.Obtainable:
		return &exitError{status: exitUnavailable, err: fmt.Errorf("nobody who answers knows who has %s: %s", plainText(o.name), plainText(answer.Lock.WhyNot()))}
	case holder == nil && o.hold == "":
		return &exitError{status: exitFailure, err: fmt.Errorf("nobody has %s", plainText(o.name))}
	case o.hold != "" && otherHold(&answer.Lock, o.hold):
		return &exitError{status: exitFailure, err: errors.New(plainText(notThatHold(o.name, o.hold, holder)))}
	case holder != nil && !o.yes:
		if err := o.confirm(holder, streams); err != nil {
			return err
		}
	}
	hold := o.hold
	if hold == "" {
		hold = holder.Hold // the one that was shown, and no later one
	}
	forced, err := client.Force(ctx, o.name, api.Force{Who: o.who, Hold: hold})
	if err != nil {
		return o.notForced(ctx, client, err)
	}
	text := fmt.Sprintf("%s no longer has %s (hold %s)", forced.Node, forced.Lock, forced.Hold)
	if job, mark := strings.CutSuffix(forced.Lock, dmutex.DoneSuffix); mark {
		text = job + " no longer counts as done"
	}
	_, err = fmt.Fprintln(streams.Out, plainText(text))
	return err
}

// notForced says why nothing was done. The holder's node knows only that its hold is not
// the one that was named.
func (o *unlockOptions) notForced(ctx context.Context, agent *api.Client, err error) error {
	if client.CodeOf(err) == client.CodeNotHeld && o.hold != "" {
		now, lookErr := agent.OneLock(ctx, o.name)
		if h := now.Lock.Holder; lookErr == nil && h != nil && h.Holds && h.Hold != o.hold {
			return &exitError{status: exitFailure, err: errors.New(plainText(notThatHold(o.name, o.hold, h)))}
		}
	}
	return agentError(err)
}

// notThatHold says who has a lock that is not held as the operator says. They may have
// mistyped it, or have given the id of the request, which logs have, too.
func notThatHold(name, hold string, holder *api.Holder) string {
	switch {
	case holder == nil:
		return fmt.Sprintf("nobody has %s; the hold %s is over, or mistyped", name, hold)
	case hold == holder.ID:
		return fmt.Sprintf("%s is the id of a request, whose hold of %s is %s. Nothing was done", hold, name, holder.Hold)
	}
	return fmt.Sprintf("%s has %s now, by the hold %s; %s is over, or mistyped. Nothing was done", holder.Node, name, holder.Hold, hold)
}

// otherHold reports whether it is certain that a lock is not held as the hold says: who
// has it says so, or all answered and nobody has. The last part of a name tells holds of
// one request apart; that is left to the holder's node.
func otherHold(l *api.Lock, hold string) bool {
	if l.Holder == nil {
		return len(l.Missing) == 0
	}
	request := func(hold string) string { // without the node's name, which may be left out
		parts := strings.Split(hold, ".")
		return strings.Join(parts[max(0, len(parts)-4):len(parts)-1], ".")
	}
	return l.Holder.KnownFrom == holderSays && l.Holder.Holds && request(l.Holder.Hold) != request(hold)
}

// confirm asks on the terminal.
func (o *unlockOptions) confirm(h *api.Holder, streams Streams) error {
	about := fmt.Sprintf("%s has had %s for %s", h.Node, o.name, spell(h.SinceMS))
	if h.Label != "" {
		about += fmt.Sprintf(" (%s)", h.Label)
	}
	if h.PID != 0 {
		about += fmt.Sprintf(", pid %d", h.PID)
	}
	fmt.Fprintf(streams.Err, "%s\nTake it away? A command under it is killed at once (SIGKILL): no SIGTERM first, no cleanup. [y/N] ", plainText(about))
	reply, _ := bufio.NewReader(io.LimitReader(streams.In, 64)).ReadString('\n')
	if reply = strings.ToLower(strings.TrimSpace(reply)); reply != "y" && reply != "yes" {
		return &exitError{status: exitFailure, err: fmt.Errorf("nothing was done")}
	}
	return nil
}
