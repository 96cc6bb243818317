package agent

import (
	"context"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Recover makes the stopped member with these settings the only voter of its cluster, as
// [dmutex.Recover] does. It first calls confirm with the name of the member and the configuration in
// its state directory, and changes nothing unless confirm returns true. The error contains a
// [*ConfigError] if the settings are invalid.
func Recover(ctx context.Context, opts Options, confirm func(name string, current status.Membership) bool) error {
	c, err := load(ctx, opts)
	if err != nil {
		return &ConfigError{err}
	}
	return c.attribute(dmutex.Recover(c.node, func(current status.Membership) bool { return confirm(c.node.Name, current) }))
}
