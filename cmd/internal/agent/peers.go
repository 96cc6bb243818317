package agent

import (
	"context"
	"errors"
	"maps"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

// hasLeft reports whether this node's peers leave it out, though it is not a client. Only a former
// member may start that way.
func (c *config) hasLeft() bool {
	return !c.node.Client && !c.node.Standalone && c.node.Name != "" && len(c.node.Peers) > 0 && c.ownAddress() == ""
}

// addresses returns those of the peers, by name.
func (c *config) addresses() map[string]string {
	peers := make(map[string]string, len(c.node.Peers))
	for _, p := range c.node.Peers {
		peers[p.Name] = p.Addr
	}
	return peers
}

// takePeers returns what SIGHUP does with the peers that it has read. They are checked against
// the settings that the agent runs with, whatever else has changed in the file.
func (c *config) takePeers(ctx context.Context, node *dmutex.Node, log logrus.FieldLogger) func([]dmutex.Peer) {
	current := *c // a copy, since other goroutines read c
	return func(peers []dmutex.Peer) {
		next := current
		next.node.Peers = peers
		if maps.Equal(next.addresses(), current.addresses()) {
			return
		}
		warnings, err := next.node.Check(ctx)
		if err = errors.Join(err, next.checkExposed(ctx)); err == nil {
			err = node.SetPeers(peers)
		}
		if err != nil {
			log.WithError(c.attribute(err)).Error("cannot use the new peers; went on with the old")
			return
		}
		current = next
		log.WithField(logfield.Members, len(peers)).Info("took the new peers")
		if listens, listen := c.node.ListenAddr(ctx), next.node.ListenAddr(ctx); listen != listens {
			warnings = append(warnings, "needs a restart: this agent still listens on "+listens+", not on "+listen)
		}
		for _, warning := range warnings {
			log.Warn(warning)
		}
	}
}
