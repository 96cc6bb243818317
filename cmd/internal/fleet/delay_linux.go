package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// TapDevice is what [Config].Delay needs. Many containers lack it.
const TapDevice = "/dev/net/tun"

const (
	maxFrame    = 2048 // more than the MTU and the header, in bytes
	maxUnderWay = 4096 // frames on one link; beyond that they wait in the kernel, which drops the rest
)

// addSlowLink joins a host to the bridge through this process, because not every kernel has netem.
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
	go carry(bridge, host, 0) // the sender's link has delayed them
	return nil
}

// addTap makes a network device in a namespace, whose frames are those of the file.
func (h *hosts) addTap(ns, name string) (tap *os.File, err error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	err = inside(ns, func() error {
		fd, err := unix.Open(TapDevice, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		tap = os.NewFile(uintptr(fd), name) // only now can it be polled
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("a link with a delay needs %s: %w", TapDevice, err)
	}
	h.taps = append(h.taps, tap)
	return tap, nil
}

// carry passes frames on, late and in order, until from is closed.
func carry(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	underWay := make(chan frame, maxUnderWay)
	defer close(underWay)
	go func() {
		for f := range underWay {
			time.Sleep(time.Until(f.due))
			_, _ = to.Write(f.data) // a link that is down loses it
		}
	}()
	for buffer := make([]byte, maxFrame); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		underWay <- frame{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
	}
}
