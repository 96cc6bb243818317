//go:build !mutant

package dmutex

import "github.com/treequorum/dmutex/node"

// breakCore leaves all rules as they are: no setting can take one out.
func breakCore(*node.Config) error { return nil }
