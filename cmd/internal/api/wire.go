package api

import (
	"fmt"
	"net/http"
	"strings"
)

// Limits of the interface.
const (
	MaxRequestLine  = 4 << 10  // bytes of one line of a request's body
	MaxResponseLine = 64 << 10 // bytes of one line of a response
	MaxHolds        = 10_000   // holds and waits at a time
	minSecret       = 16       // bytes
	maxHeaderBytes  = 16 << 10
	maxExtraConns   = 256 // connections beside those of holds
)

// locksPath is the path of holds, to be followed by the escaped name.
const locksPath = "/v1/locks/"

// claimSuffix follows the name when a caller comes back for its hold.
const claimSuffix = "/claim"

// Paths beside those of /v1.
const (
	healthPath  = "/healthz"
	metricsPath = "/metrics"
	readyPath   = "/readyz"
	rootPath    = "/"
)

// Hello is the first line of a request.
type Hello struct {
	// WaitMS is how long to wait for the lock, in milliseconds. Absent: for ever.
	WaitMS *int64 `json:"wait_ms,omitempty"`
	// Try gives up as soon as somebody else is known to have the lock.
	Try bool `json:"try,omitempty"`
	// Label is shown to people who look for the holder.
	Label string `json:"label,omitempty"`
	// PID and PIDStart (field 22 of /proc/PID/stat) name the calling process, and
	// BootID (/proc/sys/kernel/random/boot_id) its machine. All three or none.
	// PID 1, the first process of a container, counts as none.
	PID      int    `json:"pid,omitempty"`
	PIDStart uint64 `json:"pid_start,omitempty"`
	BootID   string `json:"boot_id,omitempty"`
	// Token asks for a fencing token, which comes with a later "held".
	Token bool `json:"token,omitempty"`
	// Brief says that the lock is held for a moment only: no more grants than it takes are
	// asked for. Others cost messages, and keep a hold through failures. The agent may keep such a lock
	// for its next caller, see [dmutex.Mutex.Lock].
	Brief bool `json:"brief,omitempty"`
	// OnceMS says that the work under the lock is to be done once within that time: if it
	// was, the answer is KindDone. Absent: each time.
	OnceMS int64 `json:"once_ms,omitempty"`
	// Secret says that the caller comes back after a restart of the agent, and is what it is
	// known by then: random text of 16 bytes or more, new for each hold.
	Secret string `json:"secret,omitempty"`
}

// Group is a process group that works under a lock and, when Guard is not 0, the process that
// ends the group when the caller does not. The start times of the group's leader and of the
// guard are as Hello.PIDStart.
type Group struct {
	ID          int    `json:"group,omitempty"`
	LeaderStart uint64 `json:"group_leader_start,omitempty"`
	Guard       int    `json:"guard,omitempty"`
	GuardStart  uint64 `json:"guard_start,omitempty"`
}

// Update is any later line of a request: exactly one of its parts. One with none is of a
// later version, and is skipped.
type Update struct {
	Group
	// Ping says that the caller lives. Pings are numbered from 1 up.
	Ping uint64 `json:"ping,omitempty"`
	// Release ends the hold, or the wait.
	Release bool `json:"release,omitempty"`
	// Done, with Release, says that the work is done: the agent remembers it for
	// Hello.OnceMS from the group's start on.
	Done bool `json:"done,omitempty"`
	// Lost, with Release, says that the work was broken off because the lock was about to be lost.
	Lost bool `json:"lost,omitempty"`

	fault *Error // what is wrong with the line; nothing comes after it
}

// check reports an update that says two things, or something wrong.
func (u Update) check() error {
	parts := 0
	for _, is := range []bool{u.Group != (Group{}), u.Ping != 0, u.Release} {
		if is {
			parts++
		}
	}
	switch {
	case (u.Done || u.Lost) && !u.Release:
		return badRequest("done and lost are told with release")
	case parts > 1:
		return badRequest("a line must hold one of group, ping and release, not %d", parts)
	case u.ID < 0 || u.ID == 1, u.ID == 0 && u.LeaderStart != 0:
		return badRequest("group %d is not the process group of a command", u.ID)
	case u.Guard < 0 || u.Guard == 1, u.Guard == 0 && u.GuardStart != 0, u.Guard != 0 && u.ID == 0:
		return badRequest("guard %d of group %d is not a process that guards a command", u.Guard, u.ID)
	}
	return nil
}

// Kind names a state of a hold.
type Kind string

// The kinds of states. Failed, Lost, Released, Done and Restarting are the last line of a response.
const (
	KindWaiting  Kind = "waiting"  // Facts
	KindHeld     Kind = "held"     // Hold, DeadlineNS, RemainingNS, BootID, TTLMS, Ping, Token, Resumable; again at each renewal
	KindGrouped  Kind = "grouped"  // the group was noted; Watched says whether it can be seen
	KindLosing   Kind = "losing"   // Reason, RemainingNS, SinceMS and Missing as far as they are known
	KindLost     Kind = "lost"     // Reason, SinceMS and Missing
	KindReleased Kind = "released" // the lock is free for others; Message when it is not remembered that the work is done
	KindDone     Kind = "done"     // the work was done already, so there was no hold
	KindFailed   Kind = "failed"   // Code, Message, Facts

	// KindRestarting has a deadline like KindHeld: go on until then, and claim the hold from the next agent.
	KindRestarting Kind = "restarting"
)

// The reasons of KindLosing.
const (
	// ReasonNotRenewed warns: unless the agent reaches its members again, the lock
	// is lost at the deadline.
	ReasonNotRenewed = "not renewed"
	// ReasonClosing asks to end now: the agent shuts down, and the deadline that
	// the caller knows will not move on.
	ReasonClosing = "closing"
	// ReasonClosed, of KindLost, says that the agent has ended.
	ReasonClosed = "closed"
)

// Facts say what is known of a lock that a caller waits for, or did not get.
type Facts struct {
	Lock     string   `json:"lock,omitempty"`     // its name; with Hello.OnceMS it may be NAME:done
	ID       string   `json:"id,omitempty"`       // of the agent's request, as in the logs of all nodes; also of KindHeld
	Ahead    int      `json:"ahead,omitempty"`    // requests before this one
	Holder   string   `json:"holder,omitempty"`   // the node that has the lock, or is first in line
	Holds    bool     `json:"holds,omitempty"`    // it is known to have it
	Label    string   `json:"label,omitempty"`    // of its caller
	PID      int      `json:"pid,omitempty"`      // the same
	SinceMS  int64    `json:"since_ms,omitempty"` // for how long it has had it; losing and lost: since when it is not renewed
	Missing  []string `json:"missing,omitempty"`  // members that do not answer
	Starting []string `json:"starting,omitempty"` // members that were started too recently to grant
}

// State is one line of a response.
type State struct {
	State Kind `json:"state"`
	Facts

	// Hold names this very hold, see [Holder].
	Hold string `json:"hold,omitempty"`
	// DeadlineNS is a reading of CLOCK_BOOTTIME, on the machine with BootID, until
	// which the lock is held if nothing more is heard. A caller elsewhere counts
	// RemainingNS from the moment at which it sent ping number Ping (0: the Hello).
	DeadlineNS  int64  `json:"deadline_ns,omitempty"`
	RemainingNS int64  `json:"remaining_ns,omitempty"`
	BootID      string `json:"boot_id,omitempty"`
	TTLMS       int64  `json:"ttl_ms,omitempty"`
	Ping        uint64 `json:"ping,omitempty"`
	Token       uint64 `json:"token,omitempty"`
	// Resumable says that the hold outlives a clean restart of the agent.
	Resumable bool `json:"resumable,omitempty"`

	Watched bool   `json:"watched,omitempty"`
	Reason  string `json:"reason,omitempty"`
	By      string `json:"by,omitempty"` // lost by force: who asked for it

	Code    Code   `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
}

// Code says why a lock was not had, for programs.
type Code string

// The codes of failures.
const (
	CodeBusy         Code = "busy"
	CodeNoQuorum     Code = "no_quorum"
	CodePeersDiffer  Code = "peers_differ"
	CodeOverloaded   Code = "overloaded"
	CodeInvalidName  Code = "invalid_name"
	CodeClosed       Code = "closed"
	CodeBadRequest   Code = "bad_request"
	CodeForbidden    Code = "forbidden"
	CodeUnauthorized Code = "unauthorized" // no token, or a wrong one
	CodeInternal     Code = "internal"
	CodeNotHeld      Code = "not_held"      // nobody has the lock, or that hold is over
	CodeHolderSilent Code = "holder_silent" // the holder's node does not confirm that its hold ended
)

// Error is an error with a code, as the body of a refused request has it and
// as a last State does. The facts are those that the code has.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
	Reason  string `json:"reason,omitempty"` // why the hold that a renew or release names is over
	Facts

	status int // of HTTP; 0: that of the code
}

// Error returns the message, without the library's prefix.
func (f *Error) Error() string { return strings.TrimPrefix(f.Message, "dmutex: ") }

func (f *Error) state() State {
	return State{State: KindFailed, Code: f.Code, Message: f.Message, Facts: f.Facts}
}

// Failure returns the failure that a KindFailed state reports.
func (s *State) Failure() *Error {
	return &Error{Code: s.Code, Message: s.Message, Facts: s.Facts}
}

func badRequest(format string, args ...any) *Error {
	return &Error{Code: CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}

// with returns the error with another status than that of its code.
func (f *Error) with(status int) *Error {
	f.status = status
	return f
}

func notALock() *Error {
	return badRequest("the path must be %s and the name of a lock, as one escaped segment (write / as %%2F); in a POST, /acquire, /renew or /release may follow", locksPath).with(http.StatusNotFound)
}

// Status is the answer of GET /v1/status: what the node knows without asking others.
type Status struct {
	Version  int               `json:"version"`
	Name     string            `json:"name"`
	Address  string            `json:"address,omitempty"`
	Ready    bool              `json:"ready"`
	Reason   string            `json:"reason,omitempty"` // why it is not ready
	TTLMS    int64             `json:"ttl_ms"`
	Members  []Member          `json:"members"`
	Lists    Lists             `json:"lists"`
	Settings *Settings         `json:"settings,omitempty"`
	Stats    map[string]uint64 `json:"stats"`
	Holds    int               `json:"holds"` // holds and waits of this interface
}

// Settings are those of a running agent that "dmutex agent --check" compares with new ones.
type Settings struct {
	Peers         map[string]string `json:"peers"` // addresses by name, as of the last reload
	State         string            `json:"state,omitempty"`
	MaxClockDrift float64           `json:"max_clock_drift"`
}
