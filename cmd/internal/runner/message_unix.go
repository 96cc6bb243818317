//go:build unix

package runner

import (
	"encoding/binary"
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

// messageKind is the type of a message between the supervisor (the process that called Run) and the
// guard (the command's parent).
type messageKind uint64

// The supervisor (the process that called Run) sends these orders to the guard, the command's
// parent.
const (
	orderDeadline  messageKind = iota + 1 // The lease's deadline has moved to value.
	orderOpen                             // Let the waiting child execute the command.
	orderTerminate                        // Terminate the command, and kill it by the time in value.
	orderForward                          // Forward the signal in value to the command.
	orderCleanUp                          // Terminate the processes that the command has left behind.
	// The sender is about to be suspended. Connections to the agent may be attached.
	orderSuspend
	orderResume // The sender is no longer suspended, so continue the command.
	orderExit   // Exit, and leave the remaining processes running.
)

// The guard (the command's parent) sends these reports to the supervisor, the process that called
// Run.
const (
	// The command's process exists, but waits for orderOpen. value is its process ID, and extra is
	// its start time. If the kernel does not provide the dead man's switch, text says why.
	reportStarted messageKind = iota + 101
	reportFailed              // The command could not be started. text says why.
	reportStopped             // The signal in value has stopped the command.
	// The guard is terminating the command. value is 1 if the reason is Config.Limit. extra is 1 if
	// the command never began to execute.
	reportTerminating
	// The command has exited with the status in value. extra is 1 if a signal killed it.
	reportExited
	reportEmpty // All processes of the command have exited.
)

// message is an order to the guard process or a report from it. Each message is small enough that
// the kernel writes it atomically.
type message struct {
	kind         messageKind
	value, extra uint64
	text         string // It is truncated to maxText bytes.
}

// All messages have the same size.
const (
	maxText     = 232
	messageSize = 3*8 + maxText
)

func (r message) bytes() []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, messageSize), uint64(r.kind))
	b = binary.LittleEndian.AppendUint64(b, r.value)
	b = binary.LittleEndian.AppendUint64(b, r.extra)
	copy(b[len(b):messageSize], r.text)
	return b[:messageSize]
}

func parseMessage(b []byte) message {
	return message{
		kind:  messageKind(binary.LittleEndian.Uint64(b)),
		value: binary.LittleEndian.Uint64(b[8:]),
		extra: binary.LittleEndian.Uint64(b[16:]),
		text:  unix.ByteSliceToString(b[24:]),
	}
}

// sendMessage writes to a non-blocking descriptor. An error means that the reader has exited or has
// not read for a very long time.
func sendMessage(fd int, r message) error {
	for {
		_, err := unix.Write(fd, r.bytes())
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// receiveMessage reads a message and the attached descriptors from a non-blocking socket. It
// returns unix.EAGAIN if there is no message, and io.EOF if the writer has exited.
func receiveMessage(fd int) (r message, passed []int, err error) {
	var b [messageSize]byte
	rights := make([]byte, unix.CmsgSpace(4*MaxLocks))
	for {
		n, size, _, _, err := unix.Recvmsg(fd, b[:], rights, 0) // The guard starts no process after its first order.
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return message{}, nil, err
		case n != len(b):
			return message{}, nil, io.EOF
		default:
			if messages, _ := unix.ParseSocketControlMessage(rights[:size]); len(messages) > 0 {
				passed, _ = unix.ParseUnixRights(&messages[0])
			}
			return parseMessage(b[:]), passed, nil
		}
	}
}
