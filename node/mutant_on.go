//go:build mutant

package node

import (
	"fmt"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

// Mutate enables the named deliberate bug (mutant) in the nodes that use this Config. It exists
// only in test builds with the tag "mutant", which prove that the checkers on real processes can
// detect a bug.
func (c *Config) Mutate(name string) error {
	m, ok := mutant.Named(name)
	if !ok {
		return fmt.Errorf("node: unknown mutant %q: see node/internal/mutant for the names", name)
	}
	c.Mutants = mutant.Of(m)
	return nil
}
