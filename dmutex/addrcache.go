package dmutex

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/addrcache"
	"github.com/treequorum/dmutex/transport/advice"
)

// addressFile is the file in the state directory that holds the last known addresses of hosts.
// A restart has to finish before the leases expire, and a name server can take longer to answer.
const addressFile = "addresses.json"

// savedAddresses returns the addresses that the previous process of this node saved, or nil.
func (c *Config) savedAddresses() addrcache.Cache {
	if c.StateDir == "" || c.CheckStateDir() != nil {
		return nil
	}
	return addrcache.Load(filepath.Join(c.StateDir, addressFile))
}

// refreshAddresses starts lookups for the host names that are out of date, and returns the last
// known addresses of all host names that this node uses. It does not wait.
func (n *Node) refreshAddresses() addrcache.Cache {
	known := make(addrcache.Cache)
	for _, addr := range append(slices.Collect(maps.Values(*n.log.addrs.Load())), n.cfg.Listen, n.cfg.ownAddr()) {
		if addrcache.NeedsLookup(addr) {
			known[addr] = n.resolver.Known(addr)
		}
	}
	return known
}

// saveAddresses updates the address file. The caller holds n.relisting.
func (n *Node) saveAddresses() {
	if n.cfg.StateDir == "" || n.resolver == nil {
		return
	}
	if err := n.refreshAddresses().Save(filepath.Join(n.cfg.StateDir, addressFile)); err != nil {
		n.log.trouble("address file", 0, "cannot save the addresses of host names; the next start may have to wait for a name server",
			"the addresses of host names are saved again", logrus.Fields{logfield.Error: advice.Add(err).Error()})
	}
}

// startResolver starts to resolve host names, and opens the port of a member. A node that has no
// saved addresses checks the host names first. Any other node checks them in the background.
func (n *Node) startResolver() error {
	saved := n.cfg.savedAddresses()
	n.resolver = transport.NewResolver(n.cfg.hooks.Lookup)
	n.resolver.Restore(saved)
	n.refreshAddresses()
	if saved == nil {
		warnings, err := n.cfg.CheckHosts(context.Background())
		if err != nil {
			return err
		}
		n.log.warn(warnings...)
	}
	addr, warning := n.cfg.ListenAddr(context.Background())
	n.log.warn(warning)
	if !n.cfg.Client {
		if err := n.listen(addr, saved); err != nil {
			return fmt.Errorf("dmutex: %w", err)
		}
	}
	if saved != nil {
		cfg := n.cfg // Start may still change n.cfg.
		n.telling.Go(func() { n.recheckHosts(&cfg, addr) })
	}
	return nil
}

// listen opens the port. If addr has a saved address, listen waits only briefly for a name server,
// because the leases of the previous process are running out.
func (n *Node) listen(addr string, saved addrcache.Cache) (err error) {
	cfg := transport.PortConfig{TLS: n.cfg.credentials(), Watch: n.watch, Failed: n.log.deaf, Lookup: n.cfg.hooks.Lookup}
	if known := saved.ListenAddr(context.Background(), addr, n.cfg.hooks.Lookup, n.cfg.LeaseTTL/32); known != addr {
		if n.port, err = transport.Listen(known, cfg); err == nil {
			return nil
		}
	}
	n.port, err = transport.Listen(addr, cfg)
	return err
}

// recheckHosts resolves the host names after a start with saved addresses, and logs any problems.
// listen is the result of [Config.ListenAddr].
func (n *Node) recheckHosts(cfg *Config, listen string) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-n.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	warnings, err := cfg.CheckHosts(ctx)
	if err != nil {
		warnings = append(warnings, err.Error())
	}
	if ctx.Err() == nil {
		n.log.warn(warnings...)
	}
	if !addrcache.NeedsLookup(listen) {
		return
	}
	found, _ := cfg.hooks.Lookup(ctx, listen) // Without an answer there is nothing to compare.
	bound, _ := netip.ParseAddrPort(n.Addr())
	if len(found) > 0 && !slices.ContainsFunc(found, func(a netip.AddrPort) bool { return a.Addr() == bound.Addr() }) {
		n.log.warn(fmt.Sprintf("this member listens on the saved address %s, but %s now resolves to %s: restart it to use the new address",
			bound, listen, found[0]))
	}
}
