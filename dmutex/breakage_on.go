//go:build breakage

package dmutex

import (
	"os"

	"github.com/treequorum/dmutex/node"
)

// breakCore takes out the rule that BREAKAGE names. Only test builds with the
// tag "breakage" have this.
func breakCore(c *node.Config) error {
	if fault := os.Getenv("BREAKAGE"); fault != "" {
		return c.Mutate(fault)
	}
	return nil
}
