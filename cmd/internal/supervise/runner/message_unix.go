//go:build unix

package runner

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/supervise/runner/machine"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// messageKind is the type of a message between the supervisor and the guard.
type messageKind uint8

// Both processes send messageEvent. Only the guard sends the others.
const (
	messageEvent messageKind = iota + 1 // An event for the receiver's state machine.
	// The command's process exists and is waiting, with the ID in PID and the start time in Start.
	// If the kernel does not provide the dead man's switch, Text says why.
	messageStarted
	messageArmed   // The guard and the dead man's switch enforce the deadline.
	messageFailed  // The command could not be started. Text says why.
	messageStopped // Signal has stopped the command.
)

// messageSize is the size of each encoded message. A write of this size is atomic.
const messageSize = 256

// message is an order to the guard or a report from it.
type message struct {
	Kind        messageKind
	Event       machine.EventKind
	Status      machine.Status
	Signal, PID int32
	Deadline    time.Duration
	Start       uint64
	Text        [220]byte
}

func eventMessage(e machine.Event) message {
	return message{Kind: messageEvent, Event: e.Kind, Status: e.Status, Signal: int32(e.Signal), Deadline: e.Deadline}
}

func (m *message) event() machine.Event {
	return machine.Event{Kind: m.Event, Status: m.Status, Signal: unix.Signal(m.Signal), Deadline: m.Deadline}
}

// setError stores the beginning of an error's text.
func (m *message) setError(err error) { copy(m.Text[:], advice.Add(err).Error()) }

func (m *message) text() string { return unix.ByteSliceToString(m.Text[:]) }

func (m *message) bytes() []byte {
	b := make([]byte, messageSize)
	_, _ = binary.Encode(b, binary.NativeEndian, m) // All fields have a fixed size, and they fit.
	return b
}

func parseMessage(b *[messageSize]byte) (m message) {
	_, _ = binary.Decode(b[:], binary.NativeEndian, &m)
	return m
}

// outbox sends messages to a non-blocking descriptor, and keeps those that a stopped reader has no
// room for. A message replaces an unsent one of its kind, so the outbox stays small.
type outbox struct {
	fd     int
	unsent []message
}

func (o *outbox) send(m *message) {
	o.unsent = slices.DeleteFunc(o.unsent, func(old message) bool {
		return old.Kind == m.Kind && old.Event == m.Event && old.Signal == m.Signal
	})
	o.unsent = append(o.unsent, *m)
	o.flush()
}

func (o *outbox) flush() {
	for len(o.unsent) > 0 {
		switch _, err := unix.Write(o.fd, o.unsent[0].bytes()); {
		case errors.Is(err, unix.EAGAIN):
			return
		case !errors.Is(err, unix.EINTR): // The message was sent, or the reader has exited.
			o.unsent = o.unsent[1:]
		}
	}
}

// receiveMessage reads a message and the attached descriptors from a non-blocking socket. It
// returns unix.EAGAIN if there is no message, and io.EOF if the writer has exited.
func receiveMessage(fd int) (m message, passed []int, err error) {
	var b [messageSize]byte
	rights := make([]byte, unix.CmsgSpace(4*MaxLocks))
	for {
		// No child inherits the descriptors, because the guard starts none after its first order.
		n, size, _, _, err := unix.Recvmsg(fd, b[:], rights, 0)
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
			return parseMessage(&b), passed, nil
		}
	}
}
