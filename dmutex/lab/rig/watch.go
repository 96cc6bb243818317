package rig

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Describe formats a caller as its node, followed by its label and its kind.
func Describe(c status.Caller) string {
	text := c.Node + c.Label
	switch {
	case c.Shared:
		text += "(shared)"
	case c.Limit > 0:
		text += fmt.Sprintf("(%d/%d)", c.Slot, c.Limit)
	}
	return text
}

// DescribeHolders joins the results of [Describe] with spaces.
func DescribeHolders(holders []status.Holder) string {
	var all []string
	for _, h := range holders {
		all = append(all, Describe(h.Caller))
	}
	return strings.Join(all, " ")
}

// Follower receives a description of each element of a watch. It is closed when the watch ends.
type Follower chan string

// Follow watches a lock until ctx ends.
func Follow(ctx context.Context, n *dmutex.Node, name string) Follower {
	f := make(Follower, 64)
	go func() {
		defer close(f)
		for holders, err := range n.Mutex(name).Watch(ctx) {
			if err != nil {
				f <- err.Error()
			} else {
				f <- DescribeHolders(holders)
			}
		}
	}()
	return f
}

// Want lets messages arrive, and checks that there is a new element and that the latest is text.
func (f Follower) Want(t *testing.T, text string) {
	t.Helper()
	time.Sleep(Quiet)
	got := "no new element"
	for len(f) > 0 {
		got = <-f
	}
	if got != text {
		t.Errorf("the watch yields %q, want %q", got, text)
	}
}
