package systemd

import (
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

const (
	// portName is the name of the ports in systemd's store. The agent's unit contains it too.
	portName = "port"
	// closeTime limits the wait until systemd has closed a port.
	closeTime = time.Second
)

// Ports keeps the TCP ports of a service open while it restarts, so that no other user can take them.
// systemd holds them in its store of file descriptors, and passes them to the next process; see
// sd_notify(3). It is safe for concurrent use.
type Ports struct {
	manager Notifier

	mu        sync.Mutex
	inherited []net.Listener // Those of the previous process that this one does not use yet.
	used      []net.Listener // They may have been closed.
}

// InheritPorts takes over the ports of the previous process. Call it only once.
func InheritPorts(manager Notifier) *Ports {
	stored, _ := activation.ListenersWithNames() // It never fails.
	return &Ports{manager: manager, inherited: stored[portName]}
}

// Keep returns a function that prefers an inherited port to listen, and stores any new one.
func (p *Ports) Keep(listen sockets.ListenFunc) sockets.ListenFunc {
	return func(network, address string) (net.Listener, error) {
		want, err := net.ResolveTCPAddr(network, address)
		if err != nil {
			return nil, err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if i := slices.IndexFunc(p.inherited, func(l net.Listener) bool { return listensAt(l, want) }); i >= 0 {
			adopted := p.inherited[i]
			p.inherited = slices.Delete(p.inherited, i, i+1)
			p.used = append(p.used, adopted)
			return adopted, nil
		}
		deadline := time.Now()
		if p.release(func(l net.Listener) bool { return addrOf(l).Port == want.Port }) {
			deadline = deadline.Add(closeTime)
		}
		listener, err := listen(network, address)
		for advice.Is(err, syscall.EADDRINUSE) && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
			listener, err = listen(network, address)
		}
		if err == nil {
			p.used = append(p.used, listener)
			p.store(listener)
		}
		return listener, err
	}
}

// ReleaseUnused frees the ports on which this process does not listen. It does nothing if p is nil.
func (p *Ports) ReleaseUnused() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.release(func(net.Listener) bool { return true })
}

// release frees the unused ports that match, and reports whether there were any.
func (p *Ports) release(matches func(net.Listener) bool) bool {
	before := len(p.inherited) + len(p.used)
	p.inherited = slices.DeleteFunc(p.inherited, func(l net.Listener) bool { return matches(l) && l.Close() == nil })
	p.used = slices.DeleteFunc(p.used, func(l net.Listener) bool {
		return matches(l) && control(l, func(int) {}) != nil
	})
	if len(p.inherited)+len(p.used) == before {
		return false
	}
	p.manager.Notify("FDSTOREREMOVE=1\nFDNAME=" + portName) // This removes all ports.
	for _, l := range slices.Concat(p.inherited, p.used) {
		p.store(l)
	}
	return true
}

// store passes a port to systemd. After a failure, the next process opens that port itself.
func (p *Ports) store(l net.Listener) {
	_ = control(l, func(port int) {
		_ = control(p.manager.socket, func(manager int) {
			_ = unix.Sendmsg(manager, []byte("FDSTORE=1\nFDNAME="+portName), unix.UnixRights(port), nil, 0)
		})
	})
}

// control calls f with the descriptor of a socket, unless that is closed.
func control(socket any, f func(fd int)) error {
	raw, err := socket.(syscall.Conn).SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { f(int(fd)) })
}

func addrOf(l net.Listener) *net.TCPAddr { return l.Addr().(*net.TCPAddr) }

// listensAt reports whether a listener has an address. Go opens the same socket for each spelling of
// "all addresses".
func listensAt(l net.Listener, want *net.TCPAddr) bool {
	has := addrOf(l)
	if want.IP == nil || want.IP.IsUnspecified() {
		return has.Port == want.Port && has.IP.IsUnspecified()
	}
	return has.Port == want.Port && has.IP.Equal(want.IP) && has.Zone == want.Zone
}
