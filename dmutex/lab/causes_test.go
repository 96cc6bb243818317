package lab_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestErrorOfALockBlamesNoMemberThatAnswers(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for name, test := range map[string]struct {
		nodes       int
		full, wiped []string
		want        string
	}{
		"this node cannot join":     {3, []string{"n03"}, []string{"n01"}, "has not joined"},
		"the others are empty":      {3, nil, []string{"n02", "n03"}, "n02, n03 run but cannot grant locks"},
		"this node misses a change": {5, []string{"n01"}, []string{"n02"}, "stuck at an older configuration"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := lab.NewMemory(t, lab.Options{Nodes: test.nodes})
			for _, node := range test.full {
				c.SetDiskFull(node, true)
			}
			for _, node := range test.wiped {
				c.Wipe(node)
				if _, err := c.Restart(node); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Minute)
			_, err := c.Node("n01").Mutex("x", dmutex.WithMaxWait(time.Minute)).Lock(t.Context())
			if !errors.Is(err, dmutex.ErrNoQuorum) || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "no answer") {
				t.Errorf("%s: got %v, want %q", name, err, test.want)
			}
		})
	}
}

// An ID that names only the request must not reach the next caller of the same node.
func TestLateForcedUnlockNeverEndsTheNextLease(t *testing.T) {
	for name, lock := range map[string]func(*dmutex.Node, context.Context) (*dmutex.Lease, error){
		"mutex": func(n *dmutex.Node, ctx context.Context) (*dmutex.Lease, error) { return n.Mutex("x").Lock(ctx) },
		"slot": func(n *dmutex.Node, ctx context.Context) (*dmutex.Lease, error) {
			return n.Mutex("x", dmutex.WithLimit(1)).Lock(ctx)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := lab.NewMemory(t, lab.Options{})
			first, _ := lock(c.Node("n01"), t.Context())
			next := make(chan *dmutex.Lease)
			go func() {
				lease, _ := lock(c.Node("n01"), t.Context())
				next <- lease
			}()
			time.Sleep(time.Second)
			_ = first.Unlock()
			second := <-next
			requestID, _, _ := strings.CutLast(first.ID(), ".")
			unnumbered := requestID + ".0"
			err := c.Node("n02").Mutex("x").ForceUnlock(t.Context(), dmutex.UnlockRequest{LeaseID: unnumbered, By: "operator"})
			if !errors.Is(err, dmutex.ErrNotHeld) || second.Unlock() != nil {
				t.Errorf("%s: got %v, want ErrNotHeld and an unharmed lease", name, err)
			}
		})
	}
}
