package addr

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

// IsShared reports whether the addresses of a host name belong to several machines. One IPv4 and one
// IPv6 address count as one machine, which may be behind NAT.
func IsShared(addrs []netip.AddrPort) bool {
	for _, a := range addrs {
		isRival := func(b netip.AddrPort) bool { return a != b && a.Addr().Is4() == b.Addr().Is4() }
		if slices.ContainsFunc(addrs, isRival) && !access.IsOwnIP(a.Addr()) {
			return true
		}
	}
	return false
}

// AskNameServer returns the IPv4 addresses of a host in DNS, or nil after an error or a second. It
// ignores /etc/hosts, where Docker maps the host name of all replicas to each one's own address.
func AskNameServer(ctx context.Context, host string) (addrs []netip.AddrPort) {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil || len(config.Servers) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	server := net.JoinHostPort(config.Servers[0], config.Port)
	for _, name := range config.NameList(host) {
		response, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, dns.TypeA), server)
		if err != nil {
			break
		}
		for _, record := range response.Answer {
			if a, ok := record.(*dns.A); ok {
				ip, _ := netip.AddrFromSlice(a.A.To4())
				addrs = append(addrs, netip.AddrPortFrom(ip, 0))
			}
		}
		if addrs != nil {
			break
		}
	}
	return addrs
}
