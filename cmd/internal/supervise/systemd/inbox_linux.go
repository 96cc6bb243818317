package systemd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner"
)

// maxMessageBytes is the limit of a notification. systemd has the same limit.
const maxMessageBytes = 4096

// inbox receives the notifications of the command. Its socket has a path, which a command in
// another network namespace can reach too. If there is no room for a path, the socket is abstract.
// Any user may write to the socket, because the command may change its user, so the inbox checks
// the sender.
type inbox struct {
	address  string
	socket   *net.UnixConn
	dir      *os.File    // The directory of the socket, or nil if the socket is abstract.
	messages chan string // It is closed after close, when all earlier messages have been received.
}

func listen() (*inbox, error) {
	in := &inbox{messages: make(chan string)}
	if in.bindInDirectory(os.TempDir()) != nil {
		in.dir = nil
		if err := in.bind("@dmutex/notify/" + rand.Text()); err != nil {
			return nil, err
		}
	}
	go in.read()
	return in, nil
}

// bind creates the socket.
func (in *inbox) bind(address string) error {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		controlErr := socket.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1)
		})
		return errors.Join(controlErr, err)
	}}
	socket, err := config.ListenPacket(context.Background(), "unixgram", address)
	if err != nil {
		return err
	}
	in.address = address
	in.socket = socket.(*net.UnixConn)
	return nil
}

// bindInDirectory creates the socket in a new directory below parent. Other users cannot flood the
// socket, because its name is secret: they cannot list the directory, and /proc/net/unix shows only
// the name that the socket had before it was renamed.
func (in *inbox) bindInDirectory(parent string) (err error) {
	if in.dir, err = newSocketDir(parent); err != nil {
		return err
	}
	first := filepath.Join(in.dir.Name(), "new")
	if err = in.bind(first); err != nil {
		removeSocketDir(in.dir)
		return err
	}
	in.address = filepath.Join(in.dir.Name(), rand.Text())
	err = cmp.Or(os.Chmod(first, 0o666), os.Rename(first, in.address), in.dir.Chmod(socketDirMode))
	if len(in.address) >= len(unix.RawSockaddrUnix{}.Path) {
		err = unix.ENAMETOOLONG
	}
	if err != nil {
		_ = in.socket.Close()
		removeSocketDir(in.dir)
	}
	return err
}

// read delivers the messages of the command until it reads the empty message of close.
func (in *inbox) read() {
	defer close(in.messages)
	defer func() { _ = in.socket.Close() }()
	message := make([]byte, maxMessageBytes)
	// There is room only for the credentials, so the kernel closes any descriptors of a message.
	control := make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	for {
		n, controlBytes, flags, _, err := in.socket.ReadMsgUnix(message, control)
		if err != nil {
			return
		}
		switch sender := senderOf(control[:controlBytes]); {
		case sender == nil, flags&unix.MSG_TRUNC != 0:
		case n == 0 && int(sender.Pid) == os.Getpid():
			return
		case isTrusted(sender):
			in.messages <- string(message[:n])
		}
	}
}

// senderOf returns the credentials in the control data of a message, or nil.
func senderOf(control []byte) *unix.Ucred {
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil || len(messages) == 0 {
		return nil
	}
	sender, _ := unix.ParseUnixCredentials(&messages[0])
	return sender
}

// isTrusted reports whether the sender could signal this process anyway, or is a process of the
// command that has changed its user.
func isTrusted(sender *unix.Ucred) bool {
	return sender.Uid == 0 || int(sender.Uid) == os.Getuid() || runner.Processes{}.IsDescendant(int(sender.Pid))
}

// close makes read return after the messages that have already arrived, and removes the socket.
func (in *inbox) close() {
	_ = in.socket.SetWriteDeadline(time.Now().Add(relayTimeout)) // If this fails, so does the write.
	if _, err := in.socket.WriteTo(nil, &net.UnixAddr{Name: in.address, Net: "unixgram"}); err != nil {
		_ = in.socket.Close()
	}
	if in.dir != nil {
		removeSocketDir(in.dir)
	}
}
