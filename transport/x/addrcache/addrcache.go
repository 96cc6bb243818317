// Package addrcache saves resolved host names in a file, so that a process can restart without
// waiting for a name server. [Lookups] keeps a running process from waiting for one.
package addrcache

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/transport/x/durable"
)

// Cache maps "host:port" to the addresses that it last resolved to, the preferred one first. An
// entry without addresses means that the name has never been resolved.
type Cache map[string][]netip.AddrPort

// NeedsLookup reports whether the host of "host:port" is a name rather than an IP address.
func NeedsLookup(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, err := netip.ParseAddr(host)
	return host != "" && err != nil
}

// IsUnknown reports whether the error of a lookup means that the name does not exist.
func IsUnknown(err error) bool {
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && failure.IsNotFound
}

// IsLoopback reports whether "host:port" is a loopback address as it is written. The only host name
// that counts is localhost, because any other name can resolve differently later.
func IsLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return net.ParseIP(host).IsLoopback() || strings.EqualFold(host, "localhost")
}

// File is the name of the file in a state directory that holds the cache.
const File = "addresses.json"

// file is the content of that file, apart from its checksum.
type file struct {
	Hosts Cache `json:"hosts"`
}

// Decode parses the result of [Cache.Encode]. It returns nil if the text is damaged.
func Decode(text []byte) Cache {
	var f file
	if !durable.HasValidChecksum(text) || json.Unmarshal(text, &f) != nil {
		return nil
	}
	for addr, known := range f.Hosts {
		f.Hosts[addr] = slices.DeleteFunc(known, func(a netip.AddrPort) bool { return !a.IsValid() })
	}
	return f.Hosts
}

// Encode returns the content of the cache's file.
func (c Cache) Encode() ([]byte, error) {
	text, err := json.Marshal(file{c})
	if err != nil {
		return nil, err
	}
	return durable.AddChecksum(text), nil
}

// Lookup resolves "host:port" to addresses, the preferred one first. It must return when its
// context ends.
type Lookup func(ctx context.Context, addr string) ([]netip.AddrPort, error)

// ListenAddr returns the address on which a restarting process should listen for addr. That is the
// result of lookup if it arrives within the timeout, and the saved address otherwise. ListenAddr
// returns addr itself without a lookup if the cache has no address for it.
func (c Cache) ListenAddr(ctx context.Context, addr string, lookup Lookup, timeout time.Duration) string {
	saved := c[addr]
	if len(saved) == 0 {
		return addr
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found, _ := lookup(ctx, addr) // Without an answer the saved address is the best choice.
	isSaved := func(a netip.AddrPort) bool { return a.Addr() == saved[0].Addr() }
	if len(found) == 0 || slices.ContainsFunc(found, isSaved) {
		return saved[0].String()
	}
	return found[0].String()
}

// SystemLookup uses the system's resolver. It returns IPv4 addresses before IPv6 addresses.
func SystemLookup(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", service)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var v4, v6 []netip.AddrPort
	for _, ip := range ips {
		to := netip.AddrPortFrom(ip.Unmap(), uint16(port)) // LookupPort returns 0 to 65535.
		if to.Addr().Is4() {
			v4 = append(v4, to)
		} else {
			v6 = append(v6, to)
		}
	}
	return append(v4, v6...), nil
}
