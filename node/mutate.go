//go:build mutant

package node

import (
	"fmt"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

// Mutate takes the named rule out of the nodes with this Config. It exists in test
// builds with the tag "mutant" only: they show that a run on real processes would
// see the fault.
func (c *Config) Mutate(fault string) error {
	f, ok := mutant.Named(fault)
	if !ok {
		return fmt.Errorf("node: no fault is called %q: see node/internal/mutant", fault)
	}
	c.Mutants = mutant.Of(f)
	return nil
}
