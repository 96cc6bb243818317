// Package addrcache saves resolved host names in a file, so that a process can restart without
// waiting for a name server.
package addrcache

import (
	"bytes"
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"slices"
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

// Load reads a cache. It returns nil if the file is missing, unreadable or damaged.
func Load(path string) Cache {
	var c Cache
	text, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(text, &c) != nil {
		return nil
	}
	for addr, known := range c {
		c[addr] = slices.DeleteFunc(known, func(a netip.AddrPort) bool { return !a.IsValid() })
	}
	return c
}

// Save replaces the file atomically if its content has changed. An empty cache is not saved. Save
// does not sync the file, because Load ignores a file that a power failure has damaged.
func (c Cache) Save(path string) error {
	if len(c) == 0 {
		return nil
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	if previous, _ := os.ReadFile(path); bytes.Equal(previous, text) {
		return nil
	}
	if err := os.WriteFile(path+".next", text, 0o640); err != nil {
		return err
	}
	return os.Rename(path+".next", path)
}
