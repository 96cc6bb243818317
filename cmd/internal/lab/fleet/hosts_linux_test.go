package fleet

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

// patience limits waits for events that take milliseconds. short is how long a test waits for a
// packet that must not arrive.
const (
	patience = 30 * time.Second
	short    = 300 * time.Millisecond
)

// makeTestHosts creates hosts whose packet filters change only when applyRules is called.
func makeTestHosts(t *testing.T, names ...string) *hosts {
	t.Helper()
	if err := HostsAvailable(); err != nil {
		t.Skipf("network namespaces are unavailable: %v", err)
	}
	h, err := makeHosts(t.Context(), names, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := h.remove(); err != nil {
			t.Error(err)
		}
	})
	return h
}

// setOnly sets one link and heals all others.
func (h *hosts) setOnly(t *testing.T, from, to string, l lab.Link) {
	t.Helper()
	h.Heal()
	h.Set(from, to, l)
	if err := h.applyRules(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// listen opens a TCP and a UDP port on a host, and greets each TCP client.
func listen(t *testing.T, h *hosts, name string) (tcp, udp string, packets net.PacketConn) {
	t.Helper()
	var l net.Listener
	err := inNamespace(h.namespaceOf(name), func() error {
		var err error
		addr := address(slices.Index(h.names, name)) + ":0"
		if l, err = net.Listen("tcp4", addr); err == nil {
			packets, err = net.ListenPacket("udp4", addr)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close(); packets.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, "hello\n")
			conn.Close()
		}
	}()
	return l.Addr().String(), packets.LocalAddr().String(), packets
}

// reach reports whether a host can connect to an address.
func reach(t *testing.T, h *hosts, name, addr string, within time.Duration) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	conn, err := h.dial(name)(ctx, "tcp4", addr)
	if err != nil {
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a partition must look like silence, got: %v", err)
		}
		return false
	}
	conn.Close()
	return true
}

func TestHostsDelayPackets(t *testing.T) {
	const delay = 50 * time.Millisecond
	_, err := os.Stat(TapDevice)
	if err := errors.Join(err, HostsAvailable()); err != nil {
		t.Skip(err)
	}
	h := NewForTest(t, Config{Members: []string{"a", "b"}, Network: Hosts, Delay: delay}).net.(*hosts)
	tcp, _, _ := listen(t, h, "a")
	for range 2 { // The first connection also waits for ARP.
		began := time.Now()
		if ok := reach(t, h, "b", tcp, patience); !ok || time.Since(began) < 2*delay {
			t.Errorf("connected: %v, after %v; want a round trip of %v", ok, time.Since(began), 2*delay)
		}
	}
}

func TestPartitionedHostsSeeSilence(t *testing.T) {
	h := makeTestHosts(t, "a", "b", "c")
	tcp, _, _ := listen(t, h, "a")
	if !reach(t, h, "b", tcp, patience) || !reach(t, h, "c", tcp, patience) {
		t.Fatal("no connection without a partition")
	}
	tests := []struct {
		name string
		from string
		to   string
		link lab.Link
		b, c bool
	}{
		{"both ways from b", "b", "a", lab.Link{Cut: true}, false, true},
		{"answers to b", "a", "b", lab.Link{Cut: true}, false, true},
		{"somewhere else", "b", "c", lab.Link{Cut: true}, true, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h.setOnly(t, tt.from, tt.to, tt.link)
			for name, want := range map[string]bool{"b": tt.b, "c": tt.c} {
				within := patience
				if !want {
					within = short
				}
				if got := reach(t, h, name, tcp, within); got != want {
					t.Errorf("%s reaches a: %v, want %v", name, got, want)
				}
			}
		})
	}
	h.setOnly(t, "b", "a", lab.Link{})
	if !reach(t, h, "b", tcp, patience) {
		t.Error("no connection after healing")
	}
	defer func() {
		if message, _ := recover().(string); !strings.Contains(message, `"x"`) {
			t.Errorf("a link to a host that does not exist: %q", message)
		}
	}()
	h.Set("a", "x", lab.Link{Cut: true})
}

func TestResetRefusesConnections(t *testing.T) {
	h := makeTestHosts(t, "a", "b")
	tcp, _, _ := listen(t, h, "a")
	h.resets[[2]string{"b", "a"}] = 1
	h.setOnly(t, "b", "a", lab.Link{})
	if conn, err := h.dial("b")(t.Context(), "tcp4", tcp); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial: %v, %v, want connection refused", conn, err)
	}
}

// The test counts the datagrams that pass a link with 50 % loss, and a link that is limited to
// 2,000 bytes per second.
func TestHostsDropAndThrottlePackets(t *testing.T) {
	const sent, size = 400, 100
	for _, tt := range []struct {
		name        string
		link        lab.Link
		least, most int
	}{
		{"half", lab.Link{Loss: 0.5}, 120, 280},
		{"slow", lab.Link{BytesPerSecond: 2000}, 1, 300}, // The limit allows a burst of 16 KiB.
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := makeTestHosts(t, "a", "b")
			_, udp, packets := listen(t, h, "a")
			h.setOnly(t, "b", "a", tt.link)
			send(t, h, udp, sent, make([]byte, size))
			h.setOnly(t, "b", "a", lab.Link{})
			send(t, h, udp, 1, make([]byte, 1)) // This marks the end. The receive buffer has room for it.
			if err := packets.SetReadDeadline(time.Now().Add(patience)); err != nil {
				t.Fatal(err)
			}
			got := 0
			for buf := make([]byte, size); ; got++ {
				n, _, err := packets.ReadFrom(buf)
				if err != nil {
					t.Fatalf("after %d datagrams: %v", got, err)
				}
				if n == 1 {
					break
				}
			}
			if got < tt.least || got > tt.most {
				t.Errorf("%d of %d came, want %d to %d", got, sent, tt.least, tt.most)
			}
		})
	}
}

// send sends a datagram from host b, count times.
func send(t *testing.T, h *hosts, to string, count int, packet []byte) {
	t.Helper()
	err := inNamespace(h.namespaceOf("b"), func() error {
		conn, err := net.Dial("udp4", to)
		if err != nil {
			return err
		}
		defer conn.Close()
		for range count {
			if _, err := conn.Write(packet); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestCommandRunsOnItsHost(t *testing.T) {
	h := makeTestHosts(t, "a")
	line := h.on("a", []string{"ip", "-o", "addr", "show", "dev", hostLink})
	text, err := exec.Command(line[0], line[1:]...).CombinedOutput()
	if err != nil || !strings.Contains(string(text), address(0)+"/24") {
		t.Errorf("the host's address: %s, %v", text, err)
	}
}

// A fleet removes its own namespaces, and also those that a dead process has left behind.
func TestNoNamespaceIsLeftBehind(t *testing.T) {
	if err := HostsAvailable(); err != nil {
		t.Skipf("network namespaces are unavailable: %v", err)
	}
	dead := exec.Command("true")
	if err := dead.Run(); err != nil {
		t.Fatal(err)
	}
	left := prefix + strconv.Itoa(dead.Process.Pid) + "-1-1"
	if err := ip(t.Context(), "", "netns", "add", left); err != nil {
		t.Fatal(err)
	}
	h, err := makeHosts(t.Context(), []string{"a", "b"}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.remove(); err != nil {
		t.Fatal(err)
	}
	all, err := namespaces(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, ns := range all {
		if ns == left || strings.HasPrefix(ns, h.id) {
			t.Errorf("%s is still there", ns)
		}
	}
}
