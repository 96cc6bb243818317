// Package access has the rules that agents and their callers must apply in the same way: where the
// API's socket is and who may use it, which IP addresses belong to this host, what an API token
// permits, and how the files of API tokens and CAs are read.
//
// This package is not covered by the compatibility promise.
package access

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"strings"
)

// IsOwnIP reports whether this host can connect to an IP address from that same address. It asks
// the routing table, sends no packet, and does not block. A list of the interfaces would need a
// netlink socket, which the agent's systemd unit forbids.
func IsOwnIP(ip netip.Addr) bool {
	const discardPort = 9
	var from *net.UDPAddr
	if ip.Is4() { // For a secondary address, Linux would choose the primary one as the source.
		from = &net.UDPAddr{IP: ip.AsSlice()}
	}
	conn, err := net.DialUDP("udp", from, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, discardPort)))
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }() // Nothing was sent.
	return conn.LocalAddr().(*net.UDPAddr).IP.Equal(ip.AsSlice())
}

// byteOrderMark begins the files that some editors save.
const byteOrderMark = "\ufeff"

// TokenLines yields the lines of a token file that are neither empty nor begin with #. Each has its
// number, counted from 1, and no surrounding space.
func TokenLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for i, line := range strings.Split(strings.TrimPrefix(text, byteOrderMark), "\n") {
			line = strings.TrimSpace(line)
			if line != "" && !strings.HasPrefix(line, "#") && !yield(i+1, line) {
				return
			}
		}
	}
}

// ParseCAs returns the certificates in the text of a PEM file. It fails if there are none. The path
// appears only in the error.
func ParseCAs(path string, text []byte) (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(bytes.TrimPrefix(text, []byte(byteOrderMark))) {
		return nil, fmt.Errorf("%s has no certificate in PEM", path)
	}
	return roots, nil
}
