// Package systemd sends notifications to the service manager; see sd_notify(3). The agent uses a
// [Notifier]. "dmutex lock" uses a [Relay], which also passes on the notifications of its command.
package systemd

import (
	"net"
	"os"
	"strconv"
	"time"
)

// socketVariable is the environment variable with the address for notifications.
const socketVariable = "NOTIFY_SOCKET"

// Notifier sends notifications to systemd. It keeps its socket open, so a shortage of file
// descriptors cannot starve the watchdog. The zero value sends nothing.
type Notifier struct {
	socket  net.Conn
	timeout time.Duration
}

// Expected reports whether systemd expects notifications from this process.
func Expected() bool { return os.Getenv(socketVariable) != "" }

// IsMainProcess reports whether this process is the main process of its service, and not a step of
// a script that has inherited the environment.
func IsMainProcess() bool {
	// systemd sets MAINPID for commands such as ExecReload, which have their own SYSTEMD_EXEC_PID.
	for _, name := range []string{"WATCHDOG_PID", "MAINPID", "SYSTEMD_EXEC_PID"} {
		if pid := os.Getenv(name); pid != "" {
			return pid == strconv.Itoa(os.Getpid())
		}
	}
	// systemd before version 248 may set none of these, and neither does a container runtime.
	parent, _ := os.ReadFile("/proc/" + strconv.Itoa(os.Getppid()) + "/comm")
	return string(parent) == "systemd\n" || os.Getpid() == 1
}

// Dial connects to systemd. The timeout limits each notification. Dial returns the zero Notifier if
// systemd expects no notifications from this process, and after an error.
func Dial(timeout time.Duration) (Notifier, error) {
	if !Expected() {
		return Notifier{}, nil
	}
	socket, err := net.Dial("unixgram", os.Getenv(socketVariable))
	return Notifier{socket, timeout}, err
}

// Connected reports whether systemd receives the notifications.
func (n Notifier) Connected() bool { return n.socket != nil }

// Close closes the socket. Notifications that were sent are not lost.
func (n Notifier) Close() {
	if n.Connected() {
		_ = n.socket.Close()
	}
}

// Notify sends one message, and reports whether it was sent.
func (n Notifier) Notify(message string) bool {
	if !n.Connected() {
		return false
	}
	_ = n.socket.SetWriteDeadline(time.Now().Add(n.timeout)) // If this fails, so does Write.
	_, err := n.socket.Write([]byte(message))
	return err == nil
}
