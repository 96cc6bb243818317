package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/addr"
	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/transport/addrcache"
	"github.com/treequorum/dmutex/transport/advice"
)

// lookupTimeout bounds the time that one check waits for name servers.
const lookupTimeout = 2 * time.Second

// Check examines the environment in which a valid configuration would run. It resolves the host
// names of all peers and reads StateDir, but changes nothing. It blocks for 4 seconds at most.
//
// The warnings describe problems that do not prevent a start, such as a host name that cannot be
// resolved. [Start] logs the same warnings, but it first gives an unknown name 90 seconds to
// appear.
//
// The error is a [FieldError] if this machine has the address of another member and not that of
// Name. That happens when a configuration was copied from another host. The error is also a
// FieldError if the log of values in StateDir is damaged, which [Config.Validate] does not read.
func (c *Config) Check(ctx context.Context) (warnings []string, err error) {
	state, stateErr := c.peekState()
	if _, warning := c.listenAddr(ctx, c.ownAddr(state)); warning != "" {
		warnings = append(warnings, warning)
	}
	hosts, err := c.checkHosts(ctx)
	for _, host := range hosts.unknown {
		warnings = append(warnings, host+" cannot be found: check its spelling")
	}
	if hosts.warning != "" {
		warnings = append(warnings, hosts.warning)
	}
	if problem := c.certificateProblem(time.Now()); problem != "" {
		warnings = append(warnings, problem)
	}
	if c.StateDir != "" && c.Name != "" {
		err = errors.Join(err, inField("StateDir", statedir.CheckLog(c.disk(), c.Name)))
		warnings = append(warnings, c.fileSystemWarnings(c.disk())...)
		if volatile := c.checkDurability(c.disk()); volatile != nil {
			warnings = append(warnings, volatile.Error())
		}
	}
	return append(warnings, stateWarnings(stateErr)...), err
}

// ListenAddr returns the address on which a node with this valid configuration would listen, as
// host:port. The address is empty if the node would not listen. ListenAddr may have to resolve host
// names, and blocks for 2 seconds at most.
func (c *Config) ListenAddr(ctx context.Context) string {
	state, _ := c.peekState() // Validate and Start report the error.
	listen, _ := c.listenAddr(ctx, c.ownAddr(state))
	return listen
}

// savedAddresses returns the addresses that the previous process of this node saved, or nil. A
// restart has to finish before the leases expire, and a name server can take longer to answer.
func (c *Config) savedAddresses() addrcache.Cache {
	if c.StateDir == "" {
		return nil
	}
	text, _ := statedir.Read(c.disk(), addrcache.File) // Without the file, the node asks a name server.
	return addrcache.Decode(text)
}

// listenAddr returns the address on which the node listens, and a warning if other members will
// probably not reach that address. It resolves only host names that have no saved address.
func (c *Config) listenAddr(ctx context.Context, ownAddr string) (listen, warning string) {
	if c.Client || c.Standalone {
		return "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	listen = cmp.Or(c.Listen, ownAddr)
	_, port, _ := net.SplitHostPort(listen) // Validate has checked the address.
	if c.Listen == "" && c.TLS != nil && addrcache.NeedsLookup(listen) && !addrcache.IsLoopback(listen) {
		return ":" + port, ""
	}
	saved := c.savedAddresses()
	if !c.resolvesToLoopback(ctx, saved, listen) {
		return listen, ""
	}
	for _, p := range c.Peers {
		if p.Name == c.Name || c.resolvesToLoopback(ctx, saved, p.Addr) {
			continue
		}
		if c.Listen != "" || addrcache.IsLoopback(listen) {
			return listen, fmt.Sprintf("this member listens on %s, which other machines cannot reach, "+
				"and %s is at %s: set the listen address to one that they can reach", listen, p.Name, p.Addr)
		}
		// Debian maps a machine's own name to 127.0.1.1. The user chose a host name, and so expects
		// other machines to reach the member.
		return ":" + port, fmt.Sprintf("%s resolves to a loopback address on this machine, "+
			"which other machines cannot reach: listening on all interfaces instead; "+
			"set the listen address to choose one", listen)
	}
	return listen, ""
}

// resolvesToLoopback reports whether only this machine can reach an address. A name that cannot be
// resolved counts as remote, because a machine knows its own names.
func (c *Config) resolvesToLoopback(ctx context.Context, saved addrcache.Cache, address string) bool {
	if addrcache.IsLoopback(address) {
		return true
	}
	found, ok := saved[address]
	if !ok {
		found, _ = c.hooks.WithDefaults().Lookup(ctx, address)
	}
	return len(found) > 0 && found[0].Addr().IsLoopback()
}

// unresolvedHosts describes the host names of peers that could not be resolved.
type unresolvedHosts struct {
	unknown []string // The names that do not exist, according to the name server.
	warning string   // The warning about the names whose lookup failed in another way, or "".
}

// checkHosts resolves the addresses of all peers, and returns those that cannot be resolved.
func (c *Config) checkHosts(ctx context.Context) (hosts unresolvedHosts, err error) {
	if c.Standalone {
		return hosts, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]netip.AddrPort, len(c.Peers))
	errs := make([]error, len(c.Peers))
	var wg sync.WaitGroup
	for i, p := range c.Peers {
		wg.Go(func() { found[i], errs[i] = c.hooks.WithDefaults().Lookup(ctx, p.Addr) })
	}
	wg.Wait()
	var unanswered []string
	var cause error
	for i, p := range c.Peers {
		host := hostOf(p)
		if dnsErr, ok := errors.AsType[*net.DNSError](errs[i]); ok && dnsErr.IsNotFound {
			hosts.unknown = append(hosts.unknown, host)
		} else if errs[i] != nil {
			unanswered = append(unanswered, host)
			cause = errs[i]
		}
	}
	if len(unanswered) > 0 {
		remedy := cmp.Or(advice.For(cause), "check the spelling and the name server")
		hosts.warning = fmt.Sprintf("%s cannot be resolved: %s (%v)", commas(unanswered), remedy, cause)
	}
	return hosts, c.checkMachine(found)
}

// checkMachine returns an error if this machine belongs to another member. Two processes would then
// run under one name and stop each other. The addresses in found correspond to c.Peers.
//
// The check passes on a machine behind NAT, which has none of the members' addresses. It also
// passes if the machine's host name matches this node's configured host, because the resolved
// addresses are then probably out of date.
func (c *Config) checkMachine(found [][]netip.AddrPort) error {
	own := slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Name == c.Name })
	if own < 0 || len(found[own]) == 0 || addr.IsLocal(found[own]) || addr.IsHostname(hostOf(c.Peers[own])) {
		return nil
	}
	for i, p := range c.Peers {
		switch {
		case addrcache.IsLoopback(p.Addr), !addr.IsLocal(found[i]): // A loopback address may be a tunnel.
		case c.hasCertificate(): // The name comes from a certificate.
			return inField("TLS", fmt.Errorf("these are the credentials of %s, but this machine is %s: "+
				"install those of %[2]s", c.Name, p.Name))
		default:
			return inField("Name", fmt.Errorf("this node is named %s, but this machine is %s: "+
				"change the name to %[2]s", c.Name, p.Name))
		}
	}
	return nil
}
