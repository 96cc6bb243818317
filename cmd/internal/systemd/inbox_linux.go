package systemd

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/runner"
)

// maxMessageBytes is the limit of a notification. systemd has the same limit.
const maxMessageBytes = 4096

// inbox receives the notifications of the command. Its socket is abstract, so it needs no writable
// directory and leaves no file behind. Any user can reach such a socket, so the inbox checks the
// sender.
type inbox struct {
	address  string
	socket   *net.UnixConn
	messages chan string // It is closed after close, when all earlier messages have been received.
}

func listen() (*inbox, error) {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		controlErr := socket.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1) })
		return errors.Join(controlErr, err)
	}}
	address := "@dmutex/notify/" + rand.Text()
	socket, err := config.ListenPacket(context.Background(), "unixgram", address)
	if err != nil {
		return nil, err
	}
	in := &inbox{address: address, socket: socket.(*net.UnixConn), messages: make(chan string)}
	go in.read()
	return in, nil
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

// close makes read return after the messages that have already arrived.
func (in *inbox) close() {
	_ = in.socket.SetWriteDeadline(time.Now().Add(relayTimeout)) // If this fails, so does the write.
	if _, err := in.socket.WriteTo(nil, in.socket.LocalAddr()); err != nil {
		_ = in.socket.Close()
	}
}
