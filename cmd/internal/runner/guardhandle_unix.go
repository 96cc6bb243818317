//go:build unix

package runner

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/transport/async"
)

// guardHandle lets the process that called Run control the guard, the helper process that is the
// command's parent.
type guardHandle struct {
	group  Group
	files  guardFiles
	events chan message  // It is closed when the guard has exited.
	gone   chan struct{} // It is closed when the guard has been reaped.
	// noDeadman says why the dead man's switch is incomplete. It is empty if the switch works.
	noDeadman string
}

// startGuard returns a guard whose child waits for orderOpen in order to execute the command.
func startGuard(cfg *Config) (*guardHandle, error) {
	if g := cfg.standby.take(); g != nil && g.start(cfg) == nil {
		return g, nil
	}
	g, err := spawnGuard(cfg) // The prepared guard is missing, or was killed while it waited.
	if err != nil {
		return nil, err
	}
	return g, g.start(cfg)
}

// spawnGuard starts the guard, the helper process that becomes the command's parent. The guard does
// nothing until start is called. The caller must call either start or discard.
func spawnGuard(cfg *Config) (*guardHandle, error) {
	if err := checkSandbox(); err != nil {
		return nil, fmt.Errorf("cannot supervise the command: %w", err)
	}
	if err := checkRoomForHelper(); err != nil {
		return nil, fmt.Errorf("cannot start the guard process of the command: %w", err)
	}
	ours, theirs, err := channels()
	if err != nil {
		return nil, fmt.Errorf("cannot make a pipe for the command: %w", err)
	}
	defer closeAll(theirs.all()...)
	text, _ := json.Marshal(theirs) // Plain fields cannot fail to encode.
	pid, err := spawn(append([]string{guardArgument, string(text), cfg.Path}, cfg.Args...), os.Environ(),
		[3]uintptr{cfg.Stdin.Fd(), cfg.Stdout.Fd(), cfg.Stderr.Fd()}, theirs.all())
	if err != nil {
		closeAll(ours.all()...)
		return nil, fmt.Errorf("cannot start this program again to run the command: %w", err)
	}
	return &guardHandle{
		group: Group{Guard: pid, GuardStart: Processes{}.StartTime(pid)},
		files: ours, events: make(chan message, 8), gone: make(chan struct{}),
	}, nil
}

// discard kills and reaps a guard that has no command yet.
func (g *guardHandle) discard() {
	closeAll(g.files.all()...)
	if process, err := os.FindProcess(g.group.Guard); err == nil {
		_ = process.Kill()
		_, _ = process.Wait()
	}
}

// start sends the guard its terms, and waits until the command's process exists.
func (g *guardHandle) start(cfg *Config) error {
	terms := guardTerms{
		Grace: cfg.Grace, StopTimeout: cfg.StopTimeout, Limit: cfg.Limit, Tick: cfg.Tick,
		Deadline: cfg.Lease.Deadline(), Env: []byte(strings.Join(cfg.Env, "\x00")),
	}
	go func() { // A large environment does not fit into the pipe.
		pipe := os.NewFile(uintptr(g.files.Terms), "terms")
		_ = json.NewEncoder(pipe).Encode(terms) // If the guard has died, awaitStart reports that.
		_ = pipe.Close()
	}()
	g.wake()
	go g.read(os.NewFile(uintptr(g.files.Events), "guard"))
	go g.wait()
	return g.awaitStart()
}

// peerClosed reports whether the agent has closed any of the connections.
func peerClosed(connections []int) bool {
	return slices.ContainsFunc(connections, func(fd int) bool { return hasEvent(fd, pollPeerClosed) })
}

// hasEvent reports whether poll reports the event for a descriptor now.
func hasEvent(fd int, event int16) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
		if !errors.Is(err, unix.EINTR) {
			return err == nil && n > 0
		}
	}
}

// duplicate returns a new descriptor of the connection, or none if it is not a socket.
func duplicate(conn net.Conn) (fds []int) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return nil
	}
	connection, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	_ = connection.Control(func(fd uintptr) {
		if own, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); err == nil {
			fds = []int{own}
		}
	})
	return fds
}

// awaitStart waits until the command's process exists and is waiting for permission to execute.
func (g *guardHandle) awaitStart() error {
	const patience = 10 * time.Second
	var err error
	select {
	case r := <-g.events:
		switch r.kind {
		case reportStarted:
			g.group.ID = int(r.value)
			g.group.LeaderStart = r.extra
			g.noDeadman = r.text
			return nil
		case reportFailed:
			err = errors.New(r.text)
		default:
			err = ErrGuardGone
		}
	case <-time.After(patience):
		err = fmt.Errorf("it did not begin within %v", patience)
	}
	g.dismiss()()
	return fmt.Errorf("cannot start the command: %w", err)
}

func (g *guardHandle) read(events *os.File) {
	defer close(g.events)
	defer func() { _ = events.Close() }()
	for {
		var b [messageSize]byte
		if _, err := io.ReadFull(events, b[:]); err != nil {
			return
		}
		g.events <- parseMessage(b[:])
	}
}

// wait reaps the guard process, and any orphaned descendants that this process inherits meanwhile.
func (g *guardHandle) wait() {
	defer close(g.gone)
	for {
		pid, err := unix.Wait4(-1, nil, 0, nil)
		failed := err != nil && !errors.Is(err, unix.EINTR)
		if pid == g.group.Guard || failed {
			return
		}
	}
}

// wake continues the guard, the command's parent process, if it has been stopped. A stopped guard
// could neither terminate the command nor report its exit, so the lock would stay held.
func (g *guardHandle) wake() {
	if (Processes{}).StartTime(g.group.Guard) == g.group.GuardStart {
		wake(g.group.Guard)
	}
}

// wake continues a process if a signal has stopped it.
func wake(pid int) {
	if isStopped(pid) {
		_ = unix.Kill(pid, unix.SIGCONT)
	}
}

// isStopped reports whether a signal has stopped a process.
func isStopped(pid int) bool {
	s, err := readStat(pid)
	return err == nil && s.state == 'T'
}

// send sends a message to the guard process, and reports whether the message was queued.
func (g *guardHandle) send(kind messageKind, value time.Duration) bool {
	return sendMessage(g.files.Control, message{kind: kind, value: uint64(value)}) == nil
}

// suspend notifies the guard process that this process is about to be suspended. It passes on the
// connections to the agent, which the guard watches meanwhile.
func (g *guardHandle) suspend(connections []int) {
	if len(connections) == 0 || unix.Sendmsg(g.files.Control, message{kind: orderSuspend}.bytes(), unix.UnixRights(connections...), nil, 0) != nil {
		g.send(orderSuspend, 0)
	}
}

// dismiss makes the guard process exit, and leaves the command's remaining processes running. It
// must be called exactly once. The returned function waits for the exit.
func (g *guardHandle) dismiss() (wait func()) {
	const patience = time.Second
	g.send(orderExit, 0)
	closeAll(g.files.Control)
	return func() {
		if !async.Wait(patience, g.gone) { // The guard process is probably stopped, so do not wait for it.
			_ = unix.Kill(g.group.Guard, unix.SIGKILL)
		}
	}
}

// signal sends sig to the command's group, if the group still exists.
func (g *guardHandle) signal(sig unix.Signal) { _ = unix.Kill(-g.group.ID, sig) }

// forward makes the guard process, the command's parent, forward a signal to the command.
func (g *guardHandle) forward(sig unix.Signal) { g.send(orderForward, time.Duration(sig)) }

// terminate makes the guard process terminate the command, and kill it no later than killAt.
func (g *guardHandle) terminate(killAt time.Duration) { g.send(orderTerminate, killAt) }
