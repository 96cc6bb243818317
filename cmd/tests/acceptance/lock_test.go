//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// Ten concurrent commands on seven agents never interleave.
func TestExclusion(t *testing.T) {
	check(t, func(t testing.TB) {
		c, j := startCluster(t, fleet.Config{Members: fleet.Names(7)}), newJournal(t)
		var locks []*program
		for i := range 10 {
			agent := c.Nodes()[i%7]
			locks = append(locks, c.lock(agent, "nightly", j.worker(fmt.Sprintf("w%d", i), 50)...))
		}
		for _, lock := range locks {
			lock.want(0)
		}
		entries, words := j.entries(t), 0
		for _, e := range entries {
			if e.word != "tick" {
				words++
			}
		}
		expect(t, overlaps(entries) == 0, "%d lines of ten commands, %d overlaps", len(entries), overlaps(entries))
		if !t.Failed() { // A command that has lost its lock may lack its last line.
			expect(t, words == 20, "%d in and out, want 20", words)
		}
	})
}

// The exit status is the command's own, or it identifies the failure.
func TestStatus(t *testing.T) {
	check(t, func(t testing.TB) {
		c := startCluster(t, fleet.Config{Members: fleet.Names(3), Others: []string{"nobody"}}) // The agent "nobody" is never started.
		holder := c.hold("n1", "held", newJournal(t))
		defer func() { _ = holder.Signal(syscall.SIGTERM) }()
		c.lock("n2", "held", "--try", "--", "true").want(75)
		c.lock("n2", "held", "--wait", "2s", "--", "true").want(75)
		c.lock("n2", "free", "--", "sh", "-c", "exit 7").want(7)
		c.lock("n2", "free", "--", "no-such-command").want(127)
		c.lock("n2", "bad\nname", "--", "true").want(64)
		c.lock("n2", "free", "--try", "--wait", "1s", "--", "true").want(64)
		c.lock("n2", "free", "--no-such-flag").want(64)
		c.lock("nobody", "free", "--", "true").want(69)
		c.kill("n1", "n3")
		c.lock("n2", "free", "--wait", "3s", "--", "true").want(69)
		holder.want(70)
	})
}
