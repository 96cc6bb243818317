package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/transport/addrcache"
	"github.com/treequorum/dmutex/transport/advice"
)

// DefaultPort is the TCP port of members whose address is written without one.
const DefaultPort = 7946

// ParsePeers reads peers written as "host", "host:port", "name=host" or "name=host:port". A
// host is a name or an IP address; one of IPv6 stands in brackets when a port follows.
// The default port is [DefaultPort].
//
// A peer without an explicit name is named after its host, whatever its port is: the name of
// "h1:22946" is "h1". If several such peers have the same host, each of them is named "host:port"
// instead. To add or remove a peer on a host without renaming another one, use explicit names.
//
// It refuses addresses that others cannot reach: of all interfaces ("0.0.0.0", "[::]:7946",
// ":7946"), which are for [Config].Listen, and with the port 0.
func ParsePeers(list []string) ([]Peer, error) {
	var peers []Peer
	var errs []error
	unnamed := make(map[string][]int) // The indexes in peers of the peers without a name, by host.
	for _, text := range list {
		text = strings.TrimSpace(text)
		peer, named, err := parsePeer(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("dmutex: peer %q: %w", text, err))
			continue
		}
		if !named {
			unnamed[peer.Name] = append(unnamed[peer.Name], len(peers))
		}
		peers = append(peers, peer)
	}
	for _, sameHost := range unnamed {
		if len(sameHost) > 1 {
			for _, i := range sameHost {
				peers[i].Name = peers[i].Addr
			}
		}
	}
	return peers, errors.Join(errs...)
}

// parsePeer parses one peer. If the text has no explicit name, the peer is named after its host.
func parsePeer(text string) (p Peer, named bool, err error) {
	name, addr, named := strings.Cut(text, "=")
	if !named {
		addr = name
	}
	host, port, err := splitPeer(strings.TrimSpace(addr))
	if err != nil {
		return Peer{}, false, err
	}
	if !named {
		name = host
	}
	p = Peer{Name: strings.TrimSpace(name), Addr: net.JoinHostPort(host, port)}
	return p, named, checkReachable(p.Addr)
}

// checkDerivedNames returns an error if this member is missing from Peers only because [ParsePeers]
// derived a different name from its address.
func (c *Config) checkDerivedNames() error {
	if c.Client || c.isListed() {
		return nil
	}
	for _, p := range c.Peers {
		host, _, _ := net.SplitHostPort(p.Addr)
		if p.Name == p.Addr && c.Name == host || p.Name == host && c.Name == p.Addr {
			return fmt.Errorf("dmutex: this node is named %q, but the peer at %s is named %q: a peer is named after its host, "+
				"or HOST:PORT if several peers share the host; to choose this node's name, write its entry as NAME=ADDRESS, like %q, on all nodes",
				c.Name, p.Addr, p.Name, c.Name+"="+p.Addr)
		}
	}
	return nil
}

// splitPeer takes an address apart whose port may be left out.
func splitPeer(addr string) (host, port string, err error) {
	host = addr
	if strings.HasPrefix(addr, "[") && strings.HasSuffix(addr, "]") {
		host = addr[1 : len(addr)-1]
	}
	_, noIP := netip.ParseAddr(host)
	switch {
	case addr == "":
		return "", "", errors.New("there is no host: write its name or address, like h1.example.net")
	case noIP == nil || !strings.Contains(addr, ":"):
		return host, strconv.Itoa(DefaultPort), nil
	case strings.HasSuffix(addr, ":"):
		return "", "", fmt.Errorf("there is no port behind the colon: leave it out for port %d", DefaultPort)
	}
	if host, port, err = net.SplitHostPort(addr); err != nil {
		err = fmt.Errorf("%w; write host or host:port", err)
	}
	return host, port, err
}

// checkReachable refuses an address at which nobody reaches a member.
func checkReachable(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%w; write host:port", err)
	}
	ip, noIP := netip.ParseAddr(host)
	switch {
	case host == "" || noIP == nil && ip.Unmap().IsUnspecified():
		return fmt.Errorf("address %s: it stands for all addresses of a machine, and others cannot reach it: "+
			"give the one at which they do, and listen on this one", addr)
	case noIP != nil && strings.TrimFunc(host, inHostName) != "":
		return fmt.Errorf("%q is not a host: write a name or an IP address, like h1.example.net, and each peer by itself", host)
	case wrongPort(port, 1):
		return fmt.Errorf("address %s: others cannot reach port %q: give the one on which the member listens, 1 to %d", addr, port, math.MaxUint16)
	}
	return nil
}

func inHostName(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '.' || r == '_'
}

// wrongPort reports a port that is not a number from least to 65535. The name of a service
// may stand for one.
func wrongPort(port string, least int) bool {
	number, err := strconv.Atoi(port)
	return port == "" || strings.TrimFunc(port, inHostName) != "" || err == nil && (number < least || number > math.MaxUint16)
}

// lookupTime bounds how long a Config waits for name servers, in all.
const lookupTime = 2 * time.Second

// ListenAddr returns the host:port on which a member with this Config listens, and a
// warning when there is one; both are empty for a node that listens on nothing. It is Listen
// or else the address that Peers gives for Name. Where that is a host name, others may know
// the machine by an address that it does not have itself, as behind NAT; so a member with TLS
// listens on all addresses then. One without TLS does so only when the name resolves to a
// loopback address (127.0.1.1 on Debian), where no other reaches it, and not all members are
// on loopback.
//
// It uses the addresses that are saved in StateDir. It resolves other host names, for 2 seconds at
// most. Start does the same and logs the warning.
func (c *Config) ListenAddr(ctx context.Context) (addr, warning string) {
	if c.Client || c.Standalone {
		return "", ""
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	addr = cmp.Or(c.Listen, c.ownAddr())
	host, port, _ := net.SplitHostPort(addr) // Validate has checked it
	if _, noIP := netip.ParseAddr(host); c.Listen == "" && c.TLS != nil && noIP != nil && !IsLoopback(addr) {
		return ":" + port, ""
	}
	saved := c.savedAddresses()
	if !c.isLoopback(ctx, saved, addr) {
		return addr, ""
	}
	for _, p := range c.Peers {
		if p.Name == c.Name || c.isLoopback(ctx, saved, p.Addr) {
			continue
		}
		if c.Listen != "" || IsLoopback(addr) {
			return addr, fmt.Sprintf("this member listens on %s, where other machines do not reach it, and %s is at %s: "+
				"set the address to listen on (--listen) to one that they reach", addr, p.Name, p.Addr)
		}
		// Nobody is exposed unasked: an agent without keys takes no host name for loopback.
		return ":" + port, fmt.Sprintf("%s resolves to a loopback address on this machine, where no other reaches it: "+
			"listening on all addresses instead; to choose one, set the address to listen on (--listen)", addr)
	}
	return addr, ""
}

// isLoopback reports whether only this machine reaches an address. One that cannot be
// looked up is elsewhere: a machine knows its own names.
func (c *Config) isLoopback(ctx context.Context, saved addrcache.Cache, addr string) bool {
	if IsLoopback(addr) {
		return true
	}
	found, ok := saved[addr]
	if !ok {
		found, _ = defaults(c.hooks).Lookup(ctx, addr)
	}
	return len(found) > 0 && found[0].Addr().IsLoopback()
}

// checkListen refuses an address on which nothing can listen.
func checkListen(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	switch {
	case err != nil:
		return fmt.Errorf("%w; write host:port", err)
	case wrongPort(port, 0):
		return fmt.Errorf("address %s: there is no port %q: choose 1 to %d, or 0 for any that is free", addr, port, math.MaxUint16)
	}
	return nil
}

// validateListen checks Listen alone; where it is empty, the address among Peers counts.
func (c *Config) validateListen() error {
	if c.Listen == "" || c.Client || c.Standalone { // they listen on nothing
		return nil
	}
	if err := checkListen(c.Listen); err != nil {
		return fmt.Errorf("dmutex: Listen: %w", err)
	}
	return nil
}

// WrongHostError says that this machine is that of another member, as when the folder of keys of
// one host was copied to another: two processes would run under one name, and cut each other off.
type WrongHostError struct {
	Name string // of the node, by its Config
	Host string // the member whose address this machine has
	keys bool   // give the name
}

// Error says what to do.
func (e *WrongHostError) Error() string {
	if e.keys {
		return fmt.Sprintf("dmutex: these are the keys of %s, and this machine is %s: copy the folder keys/%[2]s here", e.Name, e.Host)
	}
	return fmt.Sprintf("dmutex: this node is called %s, and this machine is %s: set Name to %[2]s", e.Name, e.Host)
}

// CheckHosts looks up the hosts of all Peers, for 2 seconds at most in all. It warns of those that
// are not found, which may be spelled wrong, and returns a [WrongHostError] when this machine has the
// address of another member and not that of Name. Start does the same and logs the warnings.
// If StateDir has saved addresses, Start does not wait for this check, and only logs the error.
func (c *Config) CheckHosts(ctx context.Context) (warnings []string, err error) {
	if c.Standalone {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	found, faults := make([][]netip.AddrPort, len(c.Peers)), make([]error, len(c.Peers))
	var wg sync.WaitGroup
	for i, p := range c.Peers {
		wg.Go(func() { found[i], faults[i] = defaults(c.hooks).Lookup(ctx, p.Addr) })
	}
	wg.Wait()
	var silent []string
	var why error
	for i, p := range c.Peers {
		host, _, _ := net.SplitHostPort(p.Addr) // Validate has checked it
		if fault, ok := errors.AsType[*net.DNSError](faults[i]); ok && fault.IsNotFound {
			warnings = append(warnings, host+" cannot be found: is it spelled right?")
		} else if faults[i] != nil {
			silent, why = append(silent, host), faults[i]
		}
	}
	if len(silent) > 0 {
		remedy := cmp.Or(advice.For(why), "check the spelling, and the name server")
		warnings = append(warnings, fmt.Sprintf("%s cannot be looked up: %s (%v)", strings.Join(silent, ", "), remedy, why))
	}
	return warnings, c.wrongHost(found)
}

// wrongHost compares the addresses of Peers with those of this machine. Behind NAT it has none of
// them, and with several members on one machine it has that of Name too. What is found of a machine
// that is called like the host of Name is out of date.
func (c *Config) wrongHost(found [][]netip.AddrPort) error {
	own := slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Name == c.Name })
	if own < 0 || len(found[own]) == 0 || isHere(found[own]) || isOwnName(c.Peers[own].Addr) {
		return nil
	}
	for i, p := range c.Peers {
		if !IsLoopback(p.Addr) && isHere(found[i]) { // a loopback address may be the end of a tunnel
			return &WrongHostError{Name: c.Name, Host: p.Name, keys: c.TLS != nil}
		}
	}
	return nil
}

// isHere reports whether this machine has one of some addresses: it can listen on no other. To list
// its addresses takes a netlink socket, which services often may not have.
func isHere(addrs []netip.AddrPort) bool {
	return slices.ContainsFunc(addrs, func(a netip.AddrPort) bool {
		conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a.Addr(), 0)))
		if err != nil {
			return false
		}
		_ = conn.Close()
		return true
	})
}

// isOwnName reports whether this machine is called like the host of an address, with or without
// a domain.
func isOwnName(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	own, err := os.Hostname()
	short, _, _ := strings.Cut(host, ".")
	return err == nil && (strings.EqualFold(own, host) || strings.EqualFold(own, short))
}
