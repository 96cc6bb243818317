package systemd

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// Role is the state of "dmutex lock" as a service.
type Role int

// These are the roles, in their usual order.
const (
	Standby  Role = iota // The command has not started.
	Leader               // The command runs.
	Stopping             // The command is being stopped, or has exited.
)

// state is what "dmutex lock" reports about itself.
type state struct {
	role    Role
	problem string // It is empty if there is no problem.
}

// service decides what systemd learns about "dmutex lock" and its command. It performs no I/O.
type service struct {
	state state

	watchdog      time.Duration // The timeout of the watchdog, or 0.
	commandFeeds  bool          // The command has sent WATCHDOG=1.
	commandStatus string        // The command's latest STATUS.
}

// status returns the notification that sets the text of "systemctl status".
func (s *service) status() string {
	text := "STATUS=leader"
	if s.state.role == Standby {
		text = "STATUS=standby"
	}
	if detail := cmp.Or(s.state.problem, s.commandStatus); detail != "" {
		return text + ": " + detail
	}
	return text
}

// feeds reports whether this process must feed the watchdog. It does so again while the command is
// being stopped, because the stop timeout limits that time, and not the watchdog.
func (s *service) feeds() bool {
	commandsTurn := s.commandFeeds && s.state.role == Leader
	return s.watchdog > 0 && !commandsTurn
}

// interval returns the longest time between two notifications of this process.
func (s *service) interval() time.Duration {
	if s.watchdog == 0 {
		return time.Second
	}
	return min(time.Second, max(time.Millisecond, s.watchdog/3))
}

// translate returns the message to send for a message of the command. It may be empty.
func (s *service) translate(message string) string {
	var lines []string
	for line := range strings.SplitSeq(message, "\n") {
		switch name, value, _ := strings.Cut(line, "="); name {
		case "":
			continue
		case "MAINPID", "MAINPIDFD", "MAINPIDFDID", "NOTIFYACCESS":
			continue // This process must remain the main process, because it holds the lock.
		case "FDSTORE", "FDSTOREREMOVE", "FDNAME", "FDPOLL":
			continue // A stored descriptor would outlive the lock.
		case "BARRIER":
			continue // Reading the message has closed its descriptor, which is the answer.
		case "STATUS":
			s.commandStatus = value
			line = s.status()
		case "WATCHDOG":
			s.commandFeeds = s.commandFeeds || line == daemon.SdNotifyWatchdog
		case "WATCHDOG_USEC":
			if timeout, err := strconv.ParseUint(value, 10, 53); err == nil { // A larger value overflows.
				s.watchdog = time.Duration(timeout) * time.Microsecond
			}
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
