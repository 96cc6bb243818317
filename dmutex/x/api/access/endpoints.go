package access

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/treequorum/dmutex/transport/x/advice"
)

const (
	// DefaultPort is the TCP address on which an agent listens by default.
	DefaultPort = "127.0.0.1:7980"
	// SystemSocket is the socket of the machine's agent.
	SystemSocket = SystemDir + "/" + socketName

	socketName = "api.sock"
	// maxSocketBytes limits the path of a socket. The kernel of macOS accepts 103 bytes.
	maxSocketBytes = 100
)

// Endpoints are the addresses on which an API listens. One of them may be empty.
type Endpoints struct {
	Socket string // The path of a Unix socket.
	Port   string // A TCP address, as host:port.
}

// DefaultEndpoints returns the endpoints of an agent without the setting "api". The agent of root
// is the machine's agent, even if [SystemDir] does not exist yet.
func DefaultEndpoints() Endpoints {
	switch {
	case !HasSockets:
		return Endpoints{Port: DefaultPort}
	case mayCreateSystemDir():
		return Endpoints{Socket: SystemSocket, Port: DefaultPort}
	}
	return Endpoints{Socket: DefaultSocket(), Port: DefaultPort}
}

// ParseEndpoints parses the path of a socket, a TCP address, or both with a comma between them. The
// empty string stands for [DefaultEndpoints]. It does not validate the TCP address.
func ParseEndpoints(list string) (e Endpoints, err error) {
	if list == "" {
		return DefaultEndpoints(), nil
	}
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		switch {
		case IsSocket(item) && e.Socket == "":
			if e.Socket, err = ParseSocket(item); err != nil {
				return Endpoints{}, err
			}
		case item != "" && !strings.Contains(item, "/") && e.Port == "":
			e.Port = item
		default:
			return Endpoints{}, fmt.Errorf("%q is invalid: write the absolute path of one socket, "+
				"one host:port without http:// or https://, or both, as in %s,%s", list, SystemSocket, DefaultPort)
		}
	}
	return e, nil
}

// String returns the endpoints in the form that [ParseEndpoints] accepts.
func (e Endpoints) String() string { return strings.Trim(e.Socket+","+e.Port, ",") }

// WithSystemSocket returns the endpoints with the socket of the machine's agent.
func (e Endpoints) WithSystemSocket() Endpoints { return Endpoints{Socket: SystemSocket, Port: e.Port} }

// IsSocket reports whether an address of the API is the path of a Unix socket.
func IsSocket(addr string) bool { return strings.HasPrefix(addr, "/") }

// ParseSocket validates the absolute path of a socket, and returns its shortest form.
func ParseSocket(text string) (string, error) {
	socket := path.Clean(text)
	switch {
	case !HasSockets:
		return "", fmt.Errorf("cannot use the socket %s on this operating system: use a port, like %s",
			text, DefaultPort)
	case len(socket) > maxSocketBytes:
		return "", fmt.Errorf("the path %s is too long for a socket: choose one of at most %d bytes",
			text, maxSocketBytes)
	}
	return socket, advice.CheckPath(text)
}

// DefaultSocket returns [SystemSocket] if its directory exists, and otherwise the socket of this
// user's own agent. The result depends neither on the environment nor on whether an agent is
// running, so no other user can influence it.
func DefaultSocket() string {
	if HasSystemDir() {
		return SystemSocket
	}
	return userSocket()
}

// HasSystemDir reports whether [SystemDir] exists, or may exist behind a directory that this user
// cannot search.
func HasSystemDir() bool {
	_, err := os.Lstat(SystemDir)
	return !errors.Is(err, fs.ErrNotExist)
}

// userSocket returns the socket of this user's own agent.
func userSocket() string { return fmt.Sprintf("/tmp/dmutex-%d/%s", os.Geteuid(), socketName) }
