//go:build acceptance && linux

package acceptance

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/srcedit"
)

const day = 24 * time.Hour

// One of three members is dead, and a second one is stopped for too long for a clean restart. The
// majority still issues fencing tokens.
func TestMajorityIssuesTokens(t *testing.T) {
	needsHosts(t)
	check(t, func(t testing.TB) {
		c := startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl})
		c.kill("h3")
		before := c.token("h1")
		c.stop("h2")
		time.Sleep(ttl)
		c.launch("h2")
		c.expectStartupWait("h2", "")
		expectHigherToken(t, before, c.token("h1"))
	})
}

// Fencing tokens rise whatever the wall clocks say.
func TestWrongWallClocks(t *testing.T) {
	needsHosts(t)
	program := buildWithClockOffset(t)
	start := func(t testing.TB) *cluster {
		return startConfiguredHosts(t, hostOptions{members: hosts(3), ttl: ttl, roundTrip: *roundTrip, programs: make(map[string][]string)})
	}
	t.Run("ten years pass, and nothing expires", func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			c := start(t)
			before := c.token("h1")
			for _, name := range hosts(3) { // The members connect across the difference, too.
				c.kill(name)
				c.boot(program, 3653*day, name)
				c.awaitReadyz(hosts(3)...)
			}
			expectHigherToken(t, before, c.token("h2"))
			members := c.dmutex("h1", "members")
			members.wait()
			expect(t, !strings.Contains(strings.ToLower(members.output()), "expire"), "something expires: %s", members.output())
		})
	})
	t.Run("one member boots a day ahead", func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			c := start(t)
			c.kill("h1")
			c.boot(program, day, "h1")
			c.awaitReadyz("h1")
			before := c.token("h1")
			c.stop(hosts(3)...)
			time.Sleep(ttl)
			c.boot(program, 0, hosts(3)...)
			expectHigherToken(t, before, c.token("h2"))
		})
	})
	t.Run("all lose power, and two boot a day behind", func(t *testing.T) {
		stall.Try(t, func(t testing.TB) {
			c := start(t)
			before := c.token("h3")
			c.kill(hosts(3)...)
			began := time.Now()
			c.boot(program, -day, "h1", "h2")
			expectHigherToken(t, before, c.token("h1"))
			took := time.Since(began)
			expect(stall.Timing(t), took < 2*ttl, "the next token came %.2f s after the boot, bound %v", took.Seconds(), 2*ttl)
		})
	})
}

// buildWithClockOffset builds a dmutex whose wall clock is off by the seconds in the environment
// variable CLOCK_OFFSET. Linux has no namespace for the wall clock, and Go programs bypass
// libfaketime, so the build patches package time.
func buildWithClockOffset(t *testing.T) string {
	t.Helper()
	const reading = "sec, nsec, mono := runtimeNow()\n"
	const offset = `
var clockOffset = func() int64 {
	text, _ := syscall.Getenv("CLOCK_OFFSET")
	seconds, _ := atoi(text)
	return int64(seconds)
}()
`
	must := func(output []byte, err error) []byte {
		if err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return output
	}
	root := strings.TrimSpace(string(must(exec.Command("go", "env", "GOROOT").Output())))
	original := filepath.Join(root, "src/time/time.go")
	text := must(os.ReadFile(original))
	text = bytes.ReplaceAll(text, []byte(reading), []byte(reading+"sec += clockOffset\n"))
	text = bytes.Replace(text, []byte("import ("), []byte(`import ("syscall";`), 1)
	overlay, err := srcedit.WriteOverlay(t.TempDir(), map[string]string{original: string(text) + offset})
	must(nil, err)
	return buildOverlay(t, overlay)
}

func withClockOffset(program string, offset time.Duration) []string {
	return []string{"env", "CLOCK_OFFSET=" + strconv.Itoa(int(offset.Seconds())), program}
}

// boot starts agents whose wall clocks are off, and checks that their histories show the offset.
func (c *cluster) boot(program string, offset time.Duration, names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.options.programs[name] = withClockOffset(program, offset)
		c.launch(name)
		history, err := c.Client(name).History(c.t.Context())
		c.must(err)
		if got := time.Until(history.Entries[0].Time); (got - offset).Abs() > time.Minute {
			c.t.Fatalf("the clock of %s is off by %v, want %v", name, got, offset)
		}
	}
}
