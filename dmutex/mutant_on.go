//go:build mutant

package dmutex

import (
	"os"

	"github.com/treequorum/dmutex/node"
)

// breakCore takes out the rule that MUTANT names. Only test builds with the
// tag "mutant" have this.
func breakCore(c *node.Config) error {
	if fault := os.Getenv("MUTANT"); fault != "" {
		return c.Mutate(fault)
	}
	return nil
}
