//go:build acceptance && linux

package acceptance

import (
	"bufio"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// TestCommandSpeed prints how long "dmutex lock x -- true" takes with three agents, and how soon
// the lock of a killed "dmutex lock" reaches a waiter. With -older it alternates between that
// program and this build. Other load on the machine distorts the times, so run this test alone.
func TestCommandSpeed(t *testing.T) {
	const rounds = 100
	// The test binary is larger than the real program, so it takes longer to start.
	programs := []string{filepath.Join(t.TempDir(), "dmutex")}
	if text, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../../dmutex", "-o", programs[0]).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, text)
	}
	if *older != "" {
		programs = append(programs, *older)
	}
	var clusters []*cluster
	for _, program := range programs {
		clusters = append(clusters, startCluster(t, fleet.Config{Members: fleet.Names(3), ProgramOn: func(string) []string { return []string{program} }}))
	}
	took, cpu, freed := make([][]time.Duration, len(clusters)), make([][]time.Duration, len(clusters)), make([][]time.Duration, len(clusters))
	for range rounds {
		for i, c := range clusters {
			cmd, began := c.On("n1", "lock", "x", "--", "true"), time.Now()
			c.must(cmd.Run())
			took[i], cpu[i] = append(took[i], time.Since(began)), append(cpu[i], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
			freed[i] = append(freed[i], c.timeToFree())
		}
	}
	for i, name := range []string{"this build", "older program"}[:len(clusters)] {
		report := func(what string, times []time.Duration) {
			slices.Sort(times)
			t.Logf("     %s: %s: median %.1f ms, 95th percentile %.1f ms", name, what, times[rounds/2].Seconds()*1000, times[rounds*95/100].Seconds()*1000)
		}
		report("dmutex lock x -- true", took[i])
		report("its CPU time", cpu[i])
		report("from kill -9 of dmutex lock until a waiter on another agent holds the lock", freed[i])
	}
}

// timeToFree kills a "dmutex lock", and returns the time until a waiter holds the lock. That
// includes the termination of the command.
func (c *cluster) timeToFree() time.Duration {
	holder := c.On("n1", "lock", "y", "--", "sh", "-c", "echo; exec sleep 60")
	out, err := holder.StdoutPipe()
	c.must(err)
	c.must(holder.Start())
	defer func() { _ = holder.Wait() }() // The error is the kill.
	_, err = bufio.NewReader(out).ReadString('\n')
	c.must(err)
	killed := make(chan time.Time, 1)
	time.AfterFunc(50*time.Millisecond, func() { // The waiter is in the queue by then.
		killed <- time.Now()
		_ = holder.Process.Signal(syscall.SIGKILL)
	})
	lease, err := c.Client("n2").Lock(c.t.Context(), "y", client.Options{MaxWait: patience})
	c.must(err)
	took := time.Since(<-killed)
	c.must(lease.Unlock(c.t.Context()))
	return took
}
