package dmutex

import (
	"github.com/treequorum/dmutex/dmutex/internal/config"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
)

// SettingsOf returns what a node would receive for a configuration.
func SettingsOf(c Config) *config.Config { return c.settings() }

// BackendOf returns the side of a node's lease that an agent sees.
func BackendOf(l *Lease) proxy.Lease { return l.backend.(proxy.Lease) }
