//go:build slow

package transport

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// The test runs itself again in a network namespace, where it can add addresses.
func TestPortOpensWhenItsAddressAppears(t *testing.T) {
	const inside = "TEST_IN_NAMESPACE"
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("this test needs root and the program ip")
	}
	if os.Getenv(inside) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=1m", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), inside+"=1")
		child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if output, err := child.CombinedOutput(); errors.Is(err, syscall.EPERM) {
			t.Skip("this test needs a network namespace: ", err)
		} else if err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	ip := func(args ...string) {
		if output, err := exec.CommandContext(t.Context(), "ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v: %s", args, err, output)
		}
	}
	ip("link", "set", "lo", "up")
	for _, host := range []string{"192.0.2.1", "2001:db8::1"} {
		addr := net.JoinHostPort(host, "7970")
		p, err := Listen(addr, PortConfig{AwaitAddress: true})
		if err != nil || !p.AwaitsAddress() {
			t.Fatalf("%s: got %v, want a Port that waits", addr, err)
		}
		defer p.Close()
		if _, err := Listen(addr, PortConfig{AwaitAddress: true}); !errors.Is(err, ErrPortTaken) {
			t.Errorf("%s: a second Port has got %v", addr, err)
		}
		ip("address", "add", host, "dev", "lo")
		for p.AwaitsAddress() || p.Stats().Accepted == 0 {
			if conn, err := net.Dial("tcp", addr); err == nil {
				_ = conn.Close()
			}
			time.Sleep(addressPoll / 4)
		}
	}
}
