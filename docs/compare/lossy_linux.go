package main

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const threadNamespace = "/proc/thread-self/ns/net"

// A lossyNetwork delays and drops the packets of real TCP connections. It is a network namespace
// with one TUN device, which reflects each packet for 10.9.1.N after N/2 milliseconds. It lasts
// until the program exits.
type lossyNetwork struct {
	lossPercent atomic.Int64
	jitterMS    atomic.Int64 // Each packet takes up to so much longer, but overtakes no other one.
	namespace   *os.File
	device      *os.File
}

// newLossyNetwork creates a network that loses no packets yet. It needs root.
func newLossyNetwork() (*lossyNetwork, error) {
	n := new(lossyNetwork)
	if err := restoringNamespace(n.create); err != nil {
		return nil, err
	}
	go n.reflect()
	return n, nil
}

// restoringNamespace calls a function that may move its thread to another network namespace.
func restoringNamespace(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread() // The end of a thread would kill the servers that it has started.
	original, err := os.Open(threadNamespace)
	if err != nil {
		return err
	}
	defer func() { _ = original.Close() }() // Nothing was written.
	return cmp.Or(f(), unix.Setns(int(original.Fd()), unix.CLONE_NEWNET))
}

func (n *lossyNetwork) create() error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("create a network namespace: %w", err)
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	n.device = os.NewFile(uintptr(fd), "wan")
	n.namespace, err = os.Open(threadNamespace)
	request, _ := unix.NewIfreq("wan") // The name is short enough.
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	return errors.Join(err,
		unix.IoctlIfreq(fd, unix.TUNSETIFF, request),
		exec.Command("ip", "address", "add", "10.9.0.1/16", "dev", "wan").Run(),
		exec.Command("ip", "link", "set", "wan", "up", "txqueuelen", "10000").Run(),
	)
}

// reflect returns the packets with their addresses exchanged, which keeps their checksums valid.
func (n *lossyNetwork) reflect() {
	const source, destination, end = 12, 16, 20 // Offsets in the header of IPv4.
	var links [256]chan<- chunk
	buf := make([]byte, 2048)
	for {
		size, err := n.device.Read(buf)
		if err != nil {
			return
		}
		if isIPv4 := buf[0]>>4 == 4; !isIPv4 || rand.Int64N(100) < n.lossPercent.Load() {
			continue
		}
		roundTrip := buf[end-1]
		if links[roundTrip] == nil {
			links[roundTrip] = writeLate(n.device)
		}
		jitter := rand.N(time.Duration(n.jitterMS.Load())*time.Millisecond + 1)
		links[roundTrip] <- chunk{
			due:  time.Now().Add(time.Duration(roundTrip)*time.Millisecond/2 + jitter),
			data: slices.Concat(buf[:source], buf[destination:end], buf[source:destination], buf[end:size]),
		}
	}
}

// connect returns both ends of a new connection with a round trip of at most 255 ms.
func (n *lossyNetwork) connect(roundTrip time.Duration) (near, far net.Conn, err error) {
	err = restoringNamespace(func() error {
		if err := unix.Setns(int(n.namespace.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		ln, err := net.Listen("tcp4", "10.9.0.1:0")
		if err != nil {
			return err
		}
		defer ln.Close()
		_, port, _ := net.SplitHostPort(ln.Addr().String())
		if near, err = net.Dial("tcp4", fmt.Sprintf("10.9.1.%d:%s", roundTrip.Milliseconds(), port)); err == nil {
			far, err = ln.Accept()
		}
		return err
	})
	return near, far, err
}
