//go:build !mutant

package dmutex

import "github.com/treequorum/dmutex/node"

// applyMutant does nothing in a regular build, so no setting can disable a rule of the protocol.
func applyMutant(*node.Config) error { return nil }
