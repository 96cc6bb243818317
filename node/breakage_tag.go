//go:build breakage

package node

import (
	"fmt"

	"github.com/treequorum/dmutex/node/internal/breakage"
)

// Mutate takes the named rule out of the nodes with this Config. It exists in test
// builds with the tag "breakage" only: they show that a run on real processes would
// see the fault.
func (c *Config) Mutate(fault string) error {
	f, ok := breakage.Named(fault)
	if !ok {
		return fmt.Errorf("node: no fault is called %q: see node/internal/breakage", fault)
	}
	c.Mutants = breakage.Of(f)
	return nil
}
