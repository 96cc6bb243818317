package agent

import (
	"context"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/async"
)

const ignoredTTLAdvice = `a client ignores the setting "ttl" and uses the members' lease TTL: ` +
	`for a faster failover of one lock, use "dmutex lock --ttl"`

// ignoresTTL reports whether this node is a client that has the setting "ttl". That is not an
// error, because members and clients can share a configuration file.
func (c *config) ignoresTTL() bool { return c.isClient() && c.sources["ttl"] != "" }

// warnOfIgnoredTTL waits until a client has learned the members' TTL, or until ctx ends. It logs a
// warning if that TTL is not the configured one.
func warnOfIgnoredTTL(ctx context.Context, log logrus.FieldLogger, configured string, current func() status.Node) {
	var members time.Duration
	for members == 0 {
		if !async.Sleep(ctx, statusInterval) {
			return
		}
		members = time.Duration(current().LeaseTTL)
	}
	if members.String() != configured {
		problem.Log(log.WithField(logging.TTLKey, members.String()), problem.Setup, ignoredTTLAdvice)
	}
}

// describeTTL formats the lease TTL of a node that has just started.
func describeTTL(cfg *dmutex.Config) string {
	if cfg.Role == dmutex.RoleClient {
		return "auto"
	}
	return cfg.LeaseTTL.String()
}
