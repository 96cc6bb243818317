package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport/addrcache"
	"github.com/treequorum/dmutex/transport/mtls"
)

// loadCredentials reads the certificates in the directory of --keys. The certificate supplies the
// node's name, cluster and role, unless a setting specifies them.
func (c *config) loadCredentials() error {
	if c.keysDir == "" {
		return nil
	}
	if c.insecure {
		return c.withSources(errors.New("--insecure is for agents without certificates: remove either --insecure or --keys"), "keys", "insecure")
	}
	c.keysStamp = fingerprint(mtls.Files(c.keysDir))
	var certified dmutex.Config
	if err := certified.LoadCredentials(c.keysDir); err != nil {
		return c.attribute(err)
	}
	const source = "certificate"
	c.node.TLS = certified.TLS
	if c.sources["cluster"] == "" {
		c.node.Cluster = certified.Cluster
		c.sources["cluster"] = source
	}
	if c.sources["client"] == "" {
		c.node.Client = certified.Client
		c.sources["client"] = source
	}
	if c.sources["name"] == "" && certified.Name != "" {
		c.node.Name = certified.Name
		c.sources["name"] = source
	}
	return nil
}

// deriveName names a node that has no name yet. A client is named after its machine, and a member
// after the peer whose address it listens on.
func (c *config) deriveName() error {
	invalidKeys := c.keysDir != "" && c.node.TLS == nil
	if c.sources["name"] != "" || c.invalid["listen"] || c.invalid["peers"] || invalidKeys {
		return nil // If a setting is invalid, that error explains the missing name.
	}
	if c.node.Client {
		host, err := os.Hostname()
		if err != nil || host == "localhost" {
			return errors.New("this machine has no unique host name: give the client a --name that no other node has")
		}
		c.node.Name = host
		c.sources["name"] = "host"
		return nil
	}
	var names []string
	for _, p := range c.node.Peers {
		if p.Addr == c.node.Listen {
			c.node.Name = p.Name
		}
		names = append(names, p.Name)
	}
	if c.node.Name == "" && len(names) > 0 {
		return errors.New("it is unclear which peer this node is: pass its --keys, or --name " + anyOf(names))
	}
	return nil
}

// checkExposed rejects a node that would use the network without certificates, unless --insecure
// allows that. Anybody who reaches such a member can acquire every lock.
func (c *config) checkExposed(ctx context.Context) error {
	if c.keysDir != "" || c.insecure || c.node.Standalone || c.invalid["listen"] || c.invalid["peers"] {
		return nil
	}
	const remedy = `create certificates with "dmutex keygen --ca DIR" and pass this node's directory with --keys, ` +
		"or use --insecure on a network that you trust"
	for _, p := range c.node.Peers {
		if c.node.Client && !addrcache.IsLoopback(p.Addr) {
			return fmt.Errorf("this client would connect to %s without certificates, and would trust whoever answers: %s", p.Addr, remedy)
		}
	}
	listen := cmp.Or(c.node.Listen, c.ownAddress())
	if c.isLeaving() { // Such a node listens on the address in its state directory.
		listen = c.node.ListenAddr(ctx)
	}
	if listen != "" && !c.node.Client && !addrcache.IsLoopback(listen) {
		return fmt.Errorf("this node would listen on %s without certificates, so anybody who reaches it could acquire every lock: %s", listen, remedy)
	}
	return nil
}
