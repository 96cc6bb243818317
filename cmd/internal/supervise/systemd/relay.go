package systemd

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/treequorum/dmutex/transport/x/async"
)

// relayTimeout limits a notification of a Relay. A slow systemd delays only the command.
const relayTimeout = time.Second

// Relay notifies systemd on behalf of "dmutex lock" and its command, because systemd accepts
// notifications only from the main process of a service. The Relay reports that the service is
// ready, sets its status, and feeds its watchdog until the command does. It passes on the
// notifications of the command.
//
// A nil Relay does nothing. The methods are safe for concurrent use, and only Close blocks.
type Relay struct {
	manager Notifier
	inbox   *inbox
	changed chan struct{} // It receives a value when the state has changed.
	done    chan struct{} // It is closed when run has returned.

	hasWatchdog bool

	mu    sync.Mutex
	state state
}

// StartRelay starts a Relay in the role Standby. Call it only if notifications are [Expected]. The
// caller must close the Relay.
func StartRelay() (*Relay, error) {
	manager, err := Dial(relayTimeout)
	if err != nil {
		return nil, fmt.Errorf("cannot connect to systemd: %w", err)
	}
	inbox, err := listen()
	if err != nil {
		manager.Close()
		return nil, fmt.Errorf("cannot receive the command's notifications for systemd: %w", err)
	}
	r := &Relay{manager: manager, inbox: inbox, changed: make(chan struct{}, 1), done: make(chan struct{})}
	watchdog, _ := daemon.SdWatchdogEnabled(false) // An invalid value disables the watchdog.
	r.hasWatchdog = watchdog > 0
	go r.run(&service{watchdog: watchdog})
	return r, nil
}

// HasWatchdog reports whether the unit has a watchdog.
func (r *Relay) HasWatchdog() bool { return r != nil && r.hasWatchdog }

// SetRole changes the role of the service. It clears the problem, except for Stopping, which the
// problem may explain.
func (r *Relay) SetRole(role Role) {
	r.update(func(s *state) {
		s.role = role
		if role != Stopping {
			s.problem = ""
		}
	})
}

// SetProblem shows one line of text after the role, in place of the command's status. An empty text
// clears the problem.
func (r *Relay) SetProblem(text string) { r.update(func(s *state) { s.problem = text }) }

func (r *Relay) update(change func(*state)) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		change(&r.state)
		async.Signal(r.changed)
	}
}

func (r *Relay) currentState() state {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

// CommandEnv returns a copy of env with which a command notifies the Relay. The copy has no
// WATCHDOG_PID that names this process, so the watchdog applies to any process of the command.
func (r *Relay) CommandEnv(env []string) []string {
	if r == nil {
		return env
	}
	env = slices.DeleteFunc(slices.Clone(env), func(v string) bool {
		return strings.HasPrefix(v, socketVariable+"=") || v == "WATCHDOG_PID="+strconv.Itoa(os.Getpid())
	})
	return append(env, socketVariable+"="+r.inbox.address)
}

// WithoutNotifications returns a copy of env for a process that must not notify systemd.
func WithoutNotifications(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == socketVariable || name == "WATCHDOG_PID" || name == "WATCHDOG_USEC"
	})
}

// Close passes on the remaining notifications of the command, and clears the status.
func (r *Relay) Close() {
	if r != nil {
		r.inbox.close()
		async.Wait(relayTimeout, r.done)
		r.manager.Close()
	}
}

// run sends all notifications, until the inbox is closed. Each round repeats what could not be
// sent.
func (r *Relay) run(s *service) {
	defer close(r.done)
	ready := false
	reported := ""
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-r.changed:
		case message, open := <-r.inbox.messages:
			if !open {
				r.manager.Notify("STATUS=") // A service that has exited is neither standby nor leader.
				return
			}
			s.state = r.currentState()
			if translated := s.translate(message); translated != "" {
				r.manager.Notify(translated)
			}
		}
		s.state = r.currentState()
		if status := s.status(); status != reported && r.manager.Notify(status) {
			reported = status
		}
		ready = ready || r.manager.Notify(daemon.SdNotifyReady)
		if s.feeds() {
			r.manager.Notify(daemon.SdNotifyWatchdog)
		}
		timer.Reset(s.interval())
	}
}
