//go:build slow

package cli

import (
	"fmt"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

func TestMembersShowsTheClusterWideView(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		addrs := freeAddresses(t, 4)
		keys := testKeys(t, 30, keygen.Node{Member: true, Name: "a"}, keygen.Node{Member: true, Name: "b"}, keygen.Node{Member: true, Name: "c"})
		start := func(name, addrOfC string) (*process, string) {
			peers := fmt.Sprintf("a=%s,b=%s,c=%s", addrs[0], addrs[1], addrOfC)
			return startFounder(t, peers, "--keys", filepath.Join(keys, name))
		}
		_, api := start("a", addrs[3]) // Nothing listens there, so only b can reach c.
		start("b", addrs[2])
		c, _ := start("c", addrs[2])
		awaitState := func(state string) {
			row := regexp.MustCompile(`(?m)^c +\[x\] ` + state + ` +` + addrs[2] + ` .* \d{4}-\d\d-\d\d$`)
			poll.Until(t, patience, "a row that matches "+row.String(), func() bool {
				_, out, _ := run(t, "members", "--api", api)
				return row.MatchString(out)
			})
		}
		awaitState("unreachable from here")
		c.signal(syscall.SIGKILL)
		awaitState(`down since \S+`)
	})
}
