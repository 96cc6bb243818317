//go:build linux || darwin

package access

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// The pause after a full backlog doubles from the first value to the second.
	firstBacklogPause = 10 * time.Millisecond
	maxBacklogPause   = time.Second
	// maxRefusalPause ends the retries after a refusal, which usually means that no agent runs.
	maxRefusalPause = 16 * firstBacklogPause
	// unmappedID is what a user namespace shows for a group that it does not know.
	unmappedID = 65534
)

// DialSocket connects to the agent at a socket, unless another user could have put that socket
// there. Like a TCP connection, it waits while the backlog is full, until ctx is done. The error
// says what to do, and is a [*DeniedError] if this process lacks a permission.
func DialSocket(ctx context.Context, path string) (conn net.Conn, err error) {
	for pause := firstBacklogPause; ; pause = min(2*pause, maxBacklogPause) {
		if err = checkPath(path, checkPublicDir); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		}
		// macOS refuses a connection to a full backlog as if nobody listened; see listen(2).
		mayBeFull := runtime.GOOS == "darwin" && errors.Is(err, syscall.ECONNREFUSED) && pause <= maxRefusalPause
		if isFull := mayBeFull || errors.Is(err, syscall.EAGAIN); !isFull || !async.Sleep(ctx, pause) {
			return conn, explainDial(path, err)
		}
	}
}

// explainDial adds the remedy to the error of a connection. It returns nil if err is nil.
func explainDial(path string, err error) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	noListener := errno == syscall.ENOENT || errno == syscall.ECONNREFUSED
	switch {
	case errno == syscall.EAFNOSUPPORT:
		return &DeniedError{fmt.Sprintf("the sandbox of this process forbids the agent's socket %s: "+
			"allow the address family AF_UNIX (RestrictAddressFamilies for systemd)", path)}
	case errors.Is(err, fs.ErrPermission):
		return &DeniedError{fmt.Sprintf("this user may not open the agent's socket %s: %s", path, howToGetAccess(path))}
	case noListener && path == userSocket():
		return fmt.Errorf("%w (if the agent runs outside this container or sandbox, mount %s)", errno, SystemDir)
	case noListener:
		return fmt.Errorf(`%w (if the agent is running, add this socket to its setting "api")`, errno)
	}
	return err
}

// howToGetAccess returns the advice for a user who may not open a socket.
func howToGetAccess(path string) string {
	file, err := os.Stat(path)
	if err != nil {
		return "give this user access to the directories above it"
	}
	const where = " (SupplementaryGroups for systemd, --group-add for Docker)"
	switch gid := statOf(file).Gid; {
	case gid == unmappedID:
		return "add the user to the group of that file" + where
	case gid == 0, groupName(gid) == "dmutex": // These groups give access to the cluster's secret.
		return "use sudo, or run the agent with the group dmutex-users and add the user to that group"
	default:
		return "add the user to the group " + groupName(gid) + where
	}
}
