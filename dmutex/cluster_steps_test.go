package dmutex

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file has the steps with which a test changes a cluster, and the checks that follow them. The
// nodes of such a cluster have one letter as their name, and share a log.

func letters(text string) []string { return strings.Split(text, "") }

func peersOf(names string) (peers []Peer) {
	for _, name := range letters(names) {
		peers = append(peers, Peer{name, name + ":1"})
	}
	return peers
}

// do takes steps such as "run de abcde, set abc abcde, wait". Each step has a verb, the nodes to
// which it applies, and their peers. After the last step, do lets half a lease TTL pass.
func (cl *cluster) do(steps string) {
	cl.t.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		if step == "wait" {
			time.Sleep(4 * cl.ttl)
		}
		words := append(strings.Fields(step), "", "", "")
		for _, name := range letters(words[1]) {
			if err := cl.step(words[0], name, words[2]); err != nil {
				cl.t.Fatalf("%s: %v", step, err)
			}
		}
	}
	time.Sleep(cl.ttl / 2)
}

func (cl *cluster) step(verb, name, peers string) (err error) {
	switch verb {
	case "found", "run", "fixed", "client":
		cl.stop(name)
		_, err = cl.tryStart(name, cl.settings(verb, name, peers))
		if verb == "found" && err == nil {
			initInBackground(cl.t, cl.at(name))
		}
	case "set":
		err = cl.at(name).SetPeers(peersOf(peers))
	case "stop":
		cl.stop(name)
	case "kill":
		cl.hosts.Crash(name)
	case "wipe":
		cl.hosts.Crash(name)
		cl.memory(name).Wipe()
	case "fill", "free":
		cl.memory(name).SetFull(verb == "fill")
	case "cut", "heal":
		cl.net.SetOffline(name, verb == "cut")
	default:
		err = fmt.Errorf("there is no step %q", verb)
	}
	return err
}

// settings configures a member with a state directory ("run", or "found" if it calls Init), a
// member without a state directory ("fixed"), or a client.
func (cl *cluster) settings(verb, name, peers string) func(*Config) {
	log, wall := logrus.New(), cl.walls[name]
	log.SetOutput(&cl.log)
	return func(c *Config) {
		c.Name, c.Peers, c.Role, c.Logger, c.LeaseTTL = name, peersOf(peers), clientIf(verb == "client"), log, cl.ttl
		c.NoStateDir = verb == "fixed"
		c.inputs().Wall = func() time.Time { return time.Now().Add(wall) }
		if verb == "found" || verb == "run" {
			c.StateDir, c.inputs().Disk = cl.disk(name).Path(""), cl.disk(name)
		}
	}
}

func (cl *cluster) stop(name string) {
	if n := cl.at(name); n != nil {
		closeWithin(n, time.Second)
	}
}

// split partitions two groups of nodes from each other, or joins them again.
func (cl *cluster) split(one, other string, apart bool) {
	for _, a := range letters(one) {
		for _, b := range letters(other) {
			cl.net.SetConnected(a, b, !apart)
		}
	}
}

// votersOf returns the voters that a node knows, such as "abc".
func votersOf(n *Node) string { return strings.Join(n.Status().Membership.Voters, "") }

// wantVoters checks that the named nodes know exactly these voters, and are ready.
func (cl *cluster) wantVoters(names, want string) {
	cl.t.Helper()
	for _, name := range letters(names) {
		if n := cl.at(name); votersOf(n) != want || n.Ready() != nil {
			cl.t.Errorf("%s has %+v and Ready returns %v, want it ready with the voters %s", name, n.Status().Membership, n.Ready(), want)
		}
	}
}

// wake makes a resting client ask the members for their state.
func (cl *cluster) wake(name string) { _, _ = cl.at(name).Inspect(cl.t.Context()) }

// wantLogged checks the number of a node's log lines that have a level and contain a text.
func (cl *cluster) wantLogged(name string, count int, level, text string) {
	cl.t.Helper()
	lines := slices.DeleteFunc(strings.Split(cl.log.String(), "\n"), func(line string) bool {
		return !strings.Contains(line, "node="+name) || !strings.Contains(line, "level="+level) || !strings.Contains(line, text)
	})
	if len(lines) != count {
		cl.t.Errorf("%s has logged %d %s lines with %q, want %d:\n%s", name, len(lines), level, text, count, cl.log.String())
	}
}

// wantWarning checks that a node's status has exactly one warning and that it contains the text. If
// the text is empty, the status must have no warning.
func (cl *cluster) wantWarning(name, text string) {
	cl.t.Helper()
	got := sentences(problem.Select(cl.at(name).Status().Warnings, problem.Warning))
	if len(got) != min(1, len(text)) || !strings.Contains(strings.Join(got, ""), text) {
		cl.t.Errorf("%s has the warnings %q, want %q", name, got, text)
	}
}

// wantNoLock checks that a node cannot acquire the lock "l" for several lease TTLs.
func (cl *cluster) wantNoLock(name string) error {
	cl.t.Helper()
	_, err := cl.at(name).Mutex("l", WithMaxWait(5*testTTL)).Lock(cl.t.Context())
	if err == nil {
		cl.t.Fatalf("%s has acquired the lock", name)
	}
	return err
}

// nextToken acquires the lock "turns" and its token within the limit.
func nextToken(ctx context.Context, n *Node, limit time.Duration) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	lease, err := n.Mutex("turns").Lock(ctx)
	if err != nil {
		return 0, err
	}
	token, err := lease.Token(ctx)
	return token, errors.Join(err, lease.Unlock())
}

// tokenAbove returns the next token of a node, which must arrive within the limit and exceed last.
func (cl *cluster) tokenAbove(last uint64, name string, limit time.Duration) uint64 {
	cl.t.Helper()
	token, err := nextToken(cl.t.Context(), cl.at(name), limit)
	if err != nil || token <= last {
		cl.t.Fatalf("%s: got the token %d and %v, want one above %d within %v", name, token, err, last, limit)
	}
	return token
}

// takeTurns lets the nodes acquire a lock in turn until stop is called. Each must get a higher
// token within the limit.
func takeTurns(t testing.TB, limit time.Duration, nodes ...*Node) (stop func()) {
	t.Helper()
	var wg sync.WaitGroup
	quit := make(chan struct{})
	wg.Go(func() {
		var last uint64
		for i := 0; !async.IsClosed(quit); i++ {
			token, err := nextToken(t.Context(), nodes[i%len(nodes)], limit)
			if err != nil || token <= last {
				t.Errorf("turn %d: token %d, %v; want one above %d within %v", i, token, err, last, limit)
				return
			}
			last = token
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() { close(quit); wg.Wait() }
}
