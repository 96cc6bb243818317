//go:build linux || darwin

package access

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// These suffixes form the names of the files beside a socket.
const (
	lockSuffix = ".lock"
	// A socket gets its final name last, because a caller whom its mode refuses does not try again.
	draftSuffix = "~"
)

// ListenSocket listens on a socket that only root, this user and this user's group can open. It
// creates the socket's directory if necessary, and replaces only a socket on which nobody listens.
// The listener returns each connection as a [*Conn].
//
// The socket remains after Close, so that no other user can take its name. ListenSocket also leaves
// the file PATH.lock, which excludes a second listener.
func ListenSocket(path string) (Socket, error) {
	l := &socketListener{path: path}
	if err := l.Restore(); err != nil {
		return nil, err
	}
	return l, nil
}

// CheckSocket returns an error if another user controls the path of a socket, or if another kind
// of file is in its place. It changes nothing.
func CheckSocket(path string) error {
	dir := filepath.Dir(path)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) && dir != SystemDir {
		return checkSocketDir(filepath.Dir(dir))
	}
	return cmp.Or(
		checkSocketDir(dir),
		checkType(path, fs.ModeSocket),
		checkType(path+draftSuffix, fs.ModeSocket),
		checkType(path+lockSuffix, 0),
	)
}

// makeSocketDir creates the directory of a socket, unless it exists.
func makeSocketDir(socket string) error {
	dir := filepath.Dir(socket)
	mode := fs.FileMode(0o755)
	if socket == userSocket() { // On some systems, all users have the same group.
		mode = 0o700
	}
	switch err := os.Mkdir(dir, mode); {
	case err == nil:
		return os.Chmod(dir, mode) // The umask must not keep the group out.
	case errors.Is(err, fs.ErrExist):
		return CheckSocket(socket) // Another user may have just created the directory.
	default:
		return err
	}
}

// checkSocketDir fails if another user could replace a socket in an existing directory.
func checkSocketDir(dir string) error {
	if dir == SystemDir {
		return nil
	}
	if err := checkPath(dir, checkOwner); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	return checkSticky(dir, info)
}

// checkType fails if a file exists that has another type, or that another user has planted.
func checkType(path string, want fs.FileMode) error {
	file, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case file.IsDir():
		return fmt.Errorf("%s is a directory: choose the path of a file, such as %[1]s/%s", path, socketName)
	case file.Mode().Type() != want:
		return fmt.Errorf("%s exists, and is another kind of file: move it away, or choose another path", path)
	}
	return checkPath(path, checkPublicDir)
}

// errInUse means that a socket already has a listener.
var errInUse = errors.New("another process listens there, perhaps a second agent: stop it, or choose another path")

// lockFile opens a file that no other user can open, and locks it.
func lockFile(path string) (*os.File, error) {
	file, err := createLockFile(path)
	if errors.Is(err, fs.ErrExist) {
		file, err = openLockFile(path)
	}
	if err != nil {
		return nil, err
	}
	// After another error, the file system has no locks. A listener is still detected then.
	if errors.Is(unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		_ = file.Close()
		return nil, errInUse
	}
	return file, nil
}

// createLockFile creates a lock file. In SystemDir, it gives the file to the directory's owner, so
// that the service can still start after root has run an agent.
func createLockFile(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil || filepath.Dir(path) != SystemDir {
		return file, err
	}
	if dir, err := os.Stat(SystemDir); err == nil {
		_ = file.Chown(int(statOf(dir).Uid), -1) // Only root can change the owner.
	}
	return file, nil
}

// openLockFile opens an existing lock file. It repeats the check of [CheckSocket], because another
// user may have created the file since then.
func openLockFile(path string) (*os.File, error) {
	if err := checkType(path, 0); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
}

// socketListener is the listener of [ListenSocket].
type socketListener struct {
	path string

	mu     sync.Mutex
	socket *net.UnixListener
	file   fs.FileInfo // The file of socket.
	lock   *os.File
	closed bool
}

// Restore implements [Socket].
func (l *socketListener) Restore() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if file, _ := os.Lstat(l.path); l.closed || os.SameFile(file, l.file) { // A missing file is not the same.
		return nil
	}
	l.unlock() // The lock file may have been deleted too.
	if err := l.listen(); err != nil {
		l.unlock()
		return fmt.Errorf("cannot listen on the socket %s: %w", l.path, err)
	}
	return nil
}

// listen creates a new socket, and closes the previous one.
func (l *socketListener) listen() (err error) {
	if err := CheckSocket(l.path); err != nil {
		return err
	}
	if err := makeSocketDir(l.path); err != nil {
		return err
	}
	if l.lock, err = lockFile(l.path + lockSuffix); err != nil {
		return err
	}
	socket, err := replaceSocket(l.path)
	if err != nil {
		return err
	}
	if l.socket != nil {
		_ = l.socket.Close() // Nobody can connect to it.
	}
	l.socket = socket
	l.file, _ = os.Lstat(l.path) // After an error, the next Restore starts over.
	return nil
}

// replaceSocket listens under the name of a draft, and then renames that socket to path.
func replaceSocket(path string) (*net.UnixListener, error) {
	if conn, err := net.Dial("unix", path); err == nil { //nolint:noctx // It does not block.
		_ = conn.Close()
		return nil, errInUse
	}
	draft := path + draftSuffix
	_ = os.Remove(draft) // If a socket remains there, listenPrivately fails.
	socket, err := listenPrivately(draft)
	if err != nil {
		return nil, err
	}
	if err := os.Rename(draft, path); err != nil {
		_ = socket.Close()
		return nil, err
	}
	return socket, nil
}

// listenPrivately sets the mode of a new socket before it listens. [net.Listen] would accept
// connections under the mode that the umask leaves.
func listenPrivately(path string) (*net.UnixListener, error) {
	syscall.ForkLock.RLock()
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		unix.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	file := os.NewFile(uintptr(fd), path)
	defer func() { _ = file.Close() }() // The listener has its own descriptor.
	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: path}); err != nil {
		return nil, &fs.PathError{Op: "bind", Path: path, Err: err}
	}
	if runtime.GOOS == "darwin" { // There, a new file has the group of its directory; see open(2).
		if err := os.Lchown(path, -1, os.Getegid()); err != nil {
			return nil, err
		}
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, err
	}
	if err := unix.Listen(fd, math.MaxUint16); err != nil { // The kernel lowers the backlog to its limit.
		return nil, os.NewSyscallError("listen", err)
	}
	listener, err := net.FileListener(file)
	if err != nil {
		return nil, err
	}
	return listener.(*net.UnixListener), nil
}

// Accept returns a [*Conn].
func (l *socketListener) Accept() (net.Conn, error) {
	listener := l.current()
	socket, err := listener.AcceptUnix()
	switch {
	case err != nil && listener != l.current():
		return l.Accept()
	case err != nil:
		return nil, err
	}
	conn := &Conn{Conn: socket, UID: UnknownUID}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { conn.UID = peerUID(int(fd)) }) // It fails only after Close.
	}
	return conn, nil
}

// Addr returns the final name of the socket.
func (l *socketListener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: l.path} }

func (l *socketListener) current() *net.UnixListener {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.socket
}

// Close stops listening, and lets the next listener start.
func (l *socketListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.unlock()
	l.closed = true
	return l.socket.Close()
}

// unlock unlocks the file explicitly, because a child that is being started shares its descriptor.
func (l *socketListener) unlock() {
	if l.lock != nil {
		_ = unix.Flock(int(l.lock.Fd()), unix.LOCK_UN)
		_ = l.lock.Close()
		l.lock = nil
	}
}
