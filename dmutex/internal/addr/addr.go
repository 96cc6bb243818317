// Package addr parses and checks the network addresses in a configuration.
package addr

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Split splits an address whose port is optional. An IPv6 address needs brackets only if a port
// follows.
func Split(addr string, defaultPort int) (host, port string, err error) {
	host = addr
	if strings.HasPrefix(addr, "[") && strings.HasSuffix(addr, "]") {
		host = addr[1 : len(addr)-1]
	}
	_, notIP := netip.ParseAddr(host)
	switch {
	case addr == "":
		return "", "", errors.New("the host is missing: write its name or address, like h1.example.net")
	case notIP == nil || !strings.Contains(addr, ":"):
		return host, strconv.Itoa(defaultPort), nil
	case strings.HasSuffix(addr, ":"):
		return "", "", fmt.Errorf("the port after the colon is missing: omit the colon to use port %d", defaultPort)
	}
	if host, port, err = net.SplitHostPort(addr); err != nil {
		err = fmt.Errorf("%w; write host or host:port", err)
	}
	return host, port, err
}

// hostChars lists the characters of a host name.
const hostChars = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

// CheckDial returns an error if other nodes cannot dial "host:port".
func CheckDial(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%w; write host:port", err)
	}
	ip, notIP := netip.ParseAddr(host)
	switch {
	case host == "", notIP == nil && ip.Unmap().IsUnspecified():
		return fmt.Errorf("address %s stands for all addresses of a machine, so other nodes cannot dial it: "+
			"write the address at which they reach the member, and use this one only to listen on", addr)
	case notIP != nil && strings.Trim(host, hostChars) != "":
		return fmt.Errorf(
			"%q is not a host: write a name or an IP address, like h1.example.net, and list each peer separately", host)
	case !validPort(port, 1):
		return fmt.Errorf(
			"address %s: other nodes cannot dial port %q: write the port on which the member listens, 1 to %d",
			addr, port, math.MaxUint16)
	}
	return nil
}

// CheckListen returns an error if it is impossible to listen on "host:port".
func CheckListen(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	switch {
	case err != nil:
		return fmt.Errorf("%w; write host:port", err)
	case !validPort(port, 0):
		return fmt.Errorf("address %s: %q is not a port: choose 1 to %d, or 0 for any free port",
			addr, port, math.MaxUint16)
	}
	return nil
}

// validPort reports whether port is a number from least to 65535, or could be a service name.
func validPort(port string, least int) bool {
	if number, err := strconv.Atoi(port); err == nil {
		return number >= least && number <= math.MaxUint16
	}
	return port != "" && strings.Trim(port, hostChars) == ""
}

// IsLocal reports whether this machine has one of the IP addresses. It tries to bind them, because
// listing the interfaces needs a netlink socket, which sandboxed services often cannot open.
func IsLocal(addrs []netip.AddrPort) bool {
	return slices.ContainsFunc(addrs, func(a netip.AddrPort) bool {
		conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a.Addr(), 0)))
		if err != nil {
			return false
		}
		_ = conn.Close()
		return true
	})
}

// IsHostname reports whether host is this machine's host name. One of the two may lack the domain.
func IsHostname(host string) bool {
	own, err := os.Hostname()
	return err == nil && sameHost(own, host)
}

func sameHost(a, b string) bool {
	short := func(name string) string {
		label, _, _ := strings.Cut(name, ".")
		return label
	}
	a = strings.TrimSuffix(strings.ToLower(a), ".")
	b = strings.TrimSuffix(strings.ToLower(b), ".")
	if net.ParseIP(a) != nil || net.ParseIP(b) != nil {
		return a == b
	}
	return a == b || a == short(b) || b == short(a)
}
