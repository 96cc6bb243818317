//go:build mutant

package dmutex

import (
	"os"

	"github.com/treequorum/dmutex/node"
)

// applyMutant enables the deliberate protocol bug that the environment variable MUTANT names. This
// version is compiled only into test builds with the tag "mutant".
func applyMutant(c *node.Config) error {
	if fault := os.Getenv("MUTANT"); fault != "" {
		return c.Mutate(fault)
	}
	return nil
}
