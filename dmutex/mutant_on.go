//go:build mutant

package dmutex

import (
	"os"

	"github.com/treequorum/dmutex/node"
)

// applyMutant disables the rule that the environment names. Only test builds with this file's
// build tag have this function.
func applyMutant(c *node.Config) error {
	if fault := os.Getenv("MUTANT"); fault != "" {
		return c.Mutate(fault)
	}
	return nil
}
