package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// TapDevice is the device that [Config].Delay requires. Many containers lack it.
const TapDevice = "/dev/net/tun"

const (
	maxFrame    = 2048 // In bytes. This exceeds the MTU plus the Ethernet header.
	maxInFlight = 4096 // Frames per link. The kernel queues further frames, and eventually drops them.
)

// addSlowLink connects a host to the bridge through this process, which delays each frame. Not
// every kernel has netem to do that.
func (h *hosts) addSlowLink(ns, port string, delay time.Duration) error {
	host, err := h.addTap(ns, hostLink)
	if err != nil {
		return err
	}
	bridge, err := h.addTap(h.id+hub, port)
	if err != nil {
		return err
	}
	go carry(host, bridge, delay)
	go carry(bridge, host, 0) // The sender's link has already delayed these frames.
	return nil
}

// addTap creates a TAP device in a namespace, and returns the file that carries its frames.
func (h *hosts) addTap(ns, name string) (tap *os.File, err error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	err = inNamespace(ns, func() error {
		fd, err := unix.Open(TapDevice, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		tap = os.NewFile(uintptr(fd), name) // The descriptor cannot be polled before the ioctl.
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("a link with a delay needs %s: %w", TapDevice, err)
	}
	h.taps = append(h.taps, tap)
	return tap, nil
}

// carry forwards frames in order after the delay, until from is closed.
func carry(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan frame, maxInFlight)
	defer close(inFlight)
	go func() {
		for f := range inFlight {
			time.Sleep(time.Until(f.due))
			_, _ = to.Write(f.data) // A link that is down drops the frame.
		}
	}()
	for buffer := make([]byte, maxFrame); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		inFlight <- frame{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
	}
}
