package demo

import (
	"context"
	"fmt"
	"io"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// Print is like [Run], but writes one line to out for each event, and then the result. It ends
// with [chaos.ErrInterrupted] if it cannot write an event, as after its reader has exited.
func Print(ctx context.Context, f *fleet.Fleet, o chaos.DemoOptions, out io.Writer) (*Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := newStory(f.Nodes(), o.For)
	fmt.Fprintf(out, "%s.\n%s\n\n", s.title(), idea)
	result, err := Run(ctx, f, o, func(e chaos.Event) {
		printed := len(s.lines)
		s.add(e)
		for _, l := range s.lines[printed:] {
			if _, err := fmt.Fprintln(out, l.clock()+l.text); err != nil {
				cancel()
			}
		}
	})
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(out)
	for _, c := range result.costs() {
		fmt.Fprintf(out, "%s: %d %s\n", c.label, c.messages, c.source)
	}
	word, reason := result.verdict()
	fmt.Fprintf(out, "%s: %s\n", word, reason)
	return result, nil
}

// cost is one row of the comparison of messages.
type cost struct {
	label    string
	messages int
	source   string // Where the number comes from.
}

// costs returns the short lock and then the broadcast, or nothing if a check has failed.
func (r *Result) costs() []cost {
	if !r.OK {
		return nil
	}
	return []cost{
		{"Messages for a short lock", r.Messages.ShortLock, "(measured in this run)"},
		{"Messages for a broadcast", r.Messages.Broadcast, "(3 for each other member)"},
	}
}

// verdict returns PASS or FAIL, and one sentence. Result.Err has the details of a failure.
func (r *Result) verdict() (word, reason string) {
	if !r.OK {
		return "FAIL", "The checker found a violation."
	}
	kills := r.Faults[chaos.Kill]
	return "PASS", fmt.Sprintf("%d kills survived, never two holders, and fencing tokens only rose.", kills)
}
