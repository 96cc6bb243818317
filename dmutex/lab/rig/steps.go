package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// This file has the steps with which a test changes a cluster, and the checks that follow them. The
// nodes of such a cluster have one letter as their name, and share a log.

// Letters returns the names in a text such as "abc".
func Letters(text string) []string { return strings.Split(text, "") }

// PeersOf returns a peer for each letter.
func PeersOf(names string) (peers []dmutex.Peer) {
	for _, name := range Letters(names) {
		peers = append(peers, dmutex.Peer{Name: name, Addr: name + ":1"})
	}
	return peers
}

// Do takes steps such as "run de abcde, set abc abcde, wait". Each step has a verb, the nodes to
// which it applies, and their peers. After the last step, Do lets half a lease TTL pass.
func (cl *Cluster) Do(steps string) {
	cl.T.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		if step == "wait" {
			time.Sleep(4 * cl.TTL)
		}
		words := append(strings.Fields(step), "", "", "")
		for _, name := range Letters(words[1]) {
			if err := cl.Step(words[0], name, words[2]); err != nil {
				cl.T.Fatalf("%s: %v", step, err)
			}
		}
	}
	time.Sleep(cl.TTL / 2)
}

// Step takes one step of [Cluster.Do] for one node, and lets no time pass.
func (cl *Cluster) Step(verb, name, peers string) (err error) {
	switch verb {
	case "found", "run", "fixed", "client":
		cl.Stop(name)
		_, err = cl.TryStart(name, cl.Settings(verb, name, peers))
		if verb == "found" && err == nil {
			InitInBackground(cl.T, cl.At(name))
		}
	case "set":
		err = cl.At(name).SetPeers(PeersOf(peers))
	case "stop":
		cl.Stop(name)
	case "kill":
		cl.Hosts.Crash(name)
	case "wipe":
		cl.Hosts.Crash(name)
		cl.Memory(name).Wipe()
	case "fill", "free":
		cl.Memory(name).SetFull(verb == "fill")
	case "cut", "heal":
		cl.Net.SetOffline(name, verb == "cut")
	default:
		err = fmt.Errorf("there is no step %q", verb)
	}
	return err
}

// Settings configures a member with a state directory ("run", or "found" if it calls Init), a
// member without a state directory ("fixed"), or a client.
func (cl *Cluster) Settings(verb, name, peers string) func(*dmutex.Config) {
	log, wall := logrus.New(), cl.Walls[name]
	log.SetOutput(&cl.Log)
	return func(c *dmutex.Config) {
		c.Name, c.Peers, c.Role, c.Logger, c.LeaseTTL = name, PeersOf(peers), ClientIf(verb == "client"), log, cl.TTL
		c.NoStateDir = verb == "fixed"
		hidden.Pointer(c).Wall = func() time.Time { return time.Now().Add(wall) }
		if verb == "found" || verb == "run" {
			c.StateDir, hidden.Pointer(c).Disk = cl.Disk(name).Path(""), cl.Disk(name)
		}
	}
}

// Stop gives the holders of a node a second, and then stops it. The node need not exist.
func (cl *Cluster) Stop(name string) {
	if n := cl.At(name); n != nil {
		CloseWithin(n, time.Second)
	}
}

// Split partitions two groups of nodes from each other, or joins them again.
func (cl *Cluster) Split(one, other string, apart bool) {
	for _, a := range Letters(one) {
		for _, b := range Letters(other) {
			cl.Net.SetConnected(a, b, !apart)
		}
	}
}

// VotersOf returns the voters that a node knows, such as "abc".
func VotersOf(n *dmutex.Node) string { return strings.Join(n.Status().Membership.Voters, "") }

// WantVoters checks that the named nodes know exactly these voters, and are ready.
func (cl *Cluster) WantVoters(names, want string) {
	cl.T.Helper()
	for _, name := range Letters(names) {
		if n := cl.At(name); VotersOf(n) != want || n.Ready() != nil {
			cl.T.Errorf("%s has %+v and Ready returns %v, want it ready with the voters %s",
				name, n.Status().Membership, n.Ready(), want)
		}
	}
}

// Wake makes a resting client ask the members for their state.
func (cl *Cluster) Wake(name string) { _, _ = cl.At(name).Inspect(cl.T.Context()) }

// WantLogged checks the number of a node's log lines that have a level and contain a text.
func (cl *Cluster) WantLogged(name string, count int, level, text string) {
	cl.T.Helper()
	lines := slices.DeleteFunc(strings.Split(cl.Log.String(), "\n"), func(line string) bool {
		isOwn := strings.Contains(line, "node="+name) && strings.Contains(line, "level="+level)
		return !isOwn || !strings.Contains(line, text)
	})
	if len(lines) != count {
		cl.T.Errorf("%s has logged %d %s lines with %q, want %d:\n%s",
			name, len(lines), level, text, count, cl.Log.String())
	}
}

// WantWarning checks that a node's status has exactly one warning and that it contains the text. If
// the text is empty, the status must have no warning.
func (cl *Cluster) WantWarning(name, text string) {
	cl.T.Helper()
	got := Sentences(problem.Select(cl.At(name).Status().Warnings, problem.Warning))
	if len(got) != min(1, len(text)) || !strings.Contains(strings.Join(got, ""), text) {
		cl.T.Errorf("%s has the warnings %q, want %q", name, got, text)
	}
}

// WantNoLock checks that a node cannot acquire the lock "l" for several lease TTLs.
func (cl *Cluster) WantNoLock(name string) error {
	cl.T.Helper()
	_, err := cl.At(name).Mutex("l", dmutex.WithMaxWait(5*TestTTL)).Lock(cl.T.Context())
	if err == nil {
		cl.T.Fatalf("%s has acquired the lock", name)
	}
	return err
}

// NextToken acquires the lock "turns" and its token within the limit.
func NextToken(ctx context.Context, n *dmutex.Node, limit time.Duration) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	lease, err := n.Mutex("turns").Lock(ctx)
	if err != nil {
		return 0, err
	}
	token, err := lease.Token(ctx)
	return token, errors.Join(err, lease.Unlock())
}

// TokenAbove returns the next token of a node, which must arrive within the limit and exceed last.
func (cl *Cluster) TokenAbove(last uint64, name string, limit time.Duration) uint64 {
	cl.T.Helper()
	token, err := NextToken(cl.T.Context(), cl.At(name), limit)
	if err != nil || token <= last {
		cl.T.Fatalf("%s: got the token %d and %v, want one above %d within %v", name, token, err, last, limit)
	}
	return token
}
