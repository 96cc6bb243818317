package access

import (
	"net"
	"net/netip"
	"testing"
)

func TestIsOwnIP(t *testing.T) {
	// Like a secondary address, 127.0.0.2 is not the source that the kernel chooses.
	want := map[string]bool{"127.0.0.1": true, "127.0.0.2": true, "203.0.113.77": false, "2001:db8::77": false}
	addrs, _ := net.InterfaceAddrs()
	for _, addr := range addrs {
		if ip := addr.(*net.IPNet).IP; ip.To4() != nil {
			want[ip.String()] = true
		}
	}
	for ip, own := range want {
		if got := IsOwnIP(netip.MustParseAddr(ip)); got != own {
			t.Errorf("IsOwnIP(%s) = %v", ip, got)
		}
	}
}
