package cli

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport/addrcache"
)

// apiAddressFile is the file in the state directory that holds the IP address of --api, if --api
// has a host name. With this file a restart does not wait for a name server.
const apiAddressFile = "api-address.json"

// savedAPI returns the saved IP address and port of --api. It returns --api itself if there is no
// saved address that this agent may use.
func (c *agentConfig) savedAPI() string {
	if c.node.StateDir == "" {
		return c.api
	}
	saved := addrcache.Load(filepath.Join(c.node.StateDir, apiAddressFile))[c.api]
	if len(saved) == 0 || c.token == "" && !saved[0].Addr().IsLoopback() {
		return c.api
	}
	return saved[0].String()
}

// listenAPI opens the API's port. It resolves --api only if the saved address cannot be used.
func (c *agentConfig) listenAPI() (listener net.Listener, loopback bool, err error) {
	if saved := c.savedAPI(); saved != c.api {
		if listener, loopback, err = listenAPI(saved, c.token != ""); err == nil {
			return listener, loopback, nil
		}
	}
	return listenAPI(c.api, c.token != "")
}

// saveAPIAddress saves the address on which the API listens. It then resolves --api. If the name
// has moved, it saves the new address for the next start instead.
func (c *agentConfig) saveAPIAddress(ctx context.Context, bound netip.Addr, log logrus.FieldLogger) {
	host, service, _ := net.SplitHostPort(c.api)
	port, _ := net.DefaultResolver.LookupPort(ctx, "tcp", service) // The agent listens there.
	save := func(ip netip.Addr) {
		cache := addrcache.Cache{c.api: {netip.AddrPortFrom(ip.Unmap(), uint16(port))}}
		if err := cache.Save(filepath.Join(c.node.StateDir, apiAddressFile)); err != nil {
			log.WithError(err).Warn("cannot save the address of the API; the next start may have to wait for a name server")
		}
	}
	save(bound)
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // The saved address stays without an answer.
	if len(found) == 0 || slices.ContainsFunc(found, func(ip netip.Addr) bool { return ip.Unmap() == bound.Unmap() }) {
		return
	}
	// Like net.ResolveTCPAddr, prefer IPv4.
	current := found[max(0, slices.IndexFunc(found, func(ip netip.Addr) bool { return ip.Unmap().Is4() }))].Unmap()
	save(current)
	log.Warnf("the API listens on the saved address %s, but %s now resolves to %s: restart the agent to use the new address", bound.Unmap(), host, current)
}

// keepAPIAddress runs saveAPIAddress in the background if --api has a host name and the node
// can use its state directory. The returned function stops the work and waits for it.
func (c *agentConfig) keepAPIAddress(ctx context.Context, node *dmutex.Node, listener net.Listener, log logrus.FieldLogger) (stop func()) {
	bound, ok := listener.Addr().(*net.TCPAddr)
	if !ok || !node.Restart().Suspends || !addrcache.NeedsLookup(c.api) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.saveAPIAddress(ctx, bound.AddrPort().Addr(), log)
	}()
	return func() {
		cancel()
		<-done
	}
}
