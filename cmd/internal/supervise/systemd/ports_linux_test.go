package systemd

import (
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// fakeStore is the store of file descriptors of a fake systemd.
type fakeStore struct {
	manager Notifier

	mu    sync.Mutex
	ports []net.Listener
}

func newFakeStore(t *testing.T) *fakeStore {
	t.Helper()
	path := t.TempDir() + "/notify"
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(socketVariable, path)
	s := &fakeStore{}
	if s.manager, err = Dial(time.Second); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = socket.Close()
		s.manager.Close()
		s.handle("FDSTOREREMOVE=1", nil)
	})
	go func() {
		for text, rights := make([]byte, 100), make([]byte, 100); ; {
			n, size, _, _, err := socket.ReadMsgUnix(text, rights)
			if err != nil {
				return
			}
			time.Sleep(20 * time.Millisecond) // A port is still in use for a moment after its removal.
			s.handle(string(text[:n]), rights[:size])
		}
	}()
	return s
}

func (s *fakeStore) handle(message string, rights []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.HasPrefix(message, "FDSTOREREMOVE=1") {
		for _, l := range s.ports {
			_ = l.Close()
		}
		s.ports = nil
		return
	}
	control, _ := unix.ParseSocketControlMessage(rights)
	fds, _ := unix.ParseUnixRights(&control[0])
	s.ports = append(s.ports, listenerOf(os.NewFile(uintptr(fds[0]), "")))
}

func listenerOf(file *os.File) net.Listener {
	defer file.Close()
	l, _ := net.FileListener(file)
	return l
}

// await waits until the store has exactly these addresses, and returns the Ports of the next process.
func (s *fakeStore) await(t *testing.T, want ...net.Listener) *Ports {
	t.Helper()
	next := &Ports{manager: s.manager}
	poll.Until(t, time.Minute, "the store has the ports", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !slices.EqualFunc(s.ports, want, func(a, b net.Listener) bool { return a.Addr().String() == b.Addr().String() }) {
			return false
		}
		for _, l := range s.ports {
			file, _ := l.(*net.TCPListener).File()
			next.inherited = append(next.inherited, listenerOf(file))
		}
		return true
	})
	return next
}

func TestPortsStayOpenUntilTheyAreUnused(t *testing.T) {
	store := newFakeStore(t)
	ports := store.await(t)
	listen := func(host string, portOf net.Listener) net.Listener {
		t.Helper()
		port := "0"
		if portOf != nil {
			_, port, _ = net.SplitHostPort(portOf.Addr().String())
		}
		l, err := ports.Keep(sockets.Listen)("tcp", net.JoinHostPort(host, port))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	restart := func(open ...net.Listener) {
		t.Helper()
		ports = store.await(t, open...)
		for _, l := range open {
			_ = l.Close()
			if outsider, err := sockets.Listen("tcp", l.Addr().String()); err == nil {
				_ = outsider.Close()
				t.Fatalf("another process can take %v", l.Addr())
			}
		}
	}
	first, second := listen("127.0.0.1", nil), listen("127.0.0.2", nil)
	restart(first, second)

	first, second = listen("127.0.0.1", first), listen("127.0.0.2", second)
	ports.ReleaseUnused()
	restart(first, second)

	second = listen("127.0.0.3", second) // The settings have changed.
	ports.ReleaseUnused()
	restart(second)

	second = listen("127.0.0.3", second)
	_ = second.Close()
	second = listen("127.0.0.3", second) // A reload has returned to the previous address.
	_ = second.Close()
	ports.ReleaseUnused()
	store.await(t)
}
