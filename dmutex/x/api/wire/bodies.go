package wire

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// AcquireRequest is the body of POST /v1/locks/{name}/acquire. Every field is optional.
type AcquireRequest struct {
	// WaitMS is how long the request may wait in the queue, at most a day. With zero, the call
	// fails as soon as the lock is known to be busy.
	WaitMS int64 `json:"wait_ms,omitempty"`
	// TTLMS is how long each renewal keeps the lease, from 200 milliseconds to an hour. The default
	// is the members' lease TTL. A shorter TTL also frees the lock sooner if the agent dies.
	TTLMS int64 `json:"ttl_ms,omitempty"`
	// StrictTTL refuses a TTLMS that is longer than the members' lease TTL. It requires TTLMS.
	StrictTTL bool `json:"strict_ttl,omitempty"`
	// Label describes the caller to waiters and operators, in at most 128 bytes.
	Label string `json:"label,omitempty"`
	// Host names the caller's host to waiters and operators, in at most 128 bytes. The default is
	// the name of the agent's node for a caller on the agent's machine, and otherwise the caller's
	// IP address.
	Host string `json:"host,omitempty"`
	// Shared makes the caller a reader. It cannot be combined with Limit, Token or TokenWaitMS.
	Shared bool `json:"shared,omitempty"`
	// Limit makes the lock a semaphore with 1 to 256 slots. Zero means a mutex, which excludes the
	// holders of all slots.
	Limit int `json:"limit,omitempty"`
	// Token requires a fencing token in the response. The call fails if the members issue none.
	Token bool `json:"token,omitempty"`
	// Secret identifies the request, in at least 16 random characters other than "~". A caller that
	// chooses the secret can safely repeat the call. By default the agent chooses it.
	Secret string `json:"secret,omitempty"`
	// PollMS is the time after which the agent responds with 202 if the request is still queued.
	// The caller then repeats the call. It requires Secret.
	PollMS int64 `json:"poll_ms,omitempty"`
	// Progress makes a call with PollMS respond as soon as the wait begins or changes.
	Progress bool `json:"progress,omitempty"`
	// UntilQueued makes a call with PollMS respond as soon as it waits behind another caller. It
	// also requests [LeaseResponse.ServiceMS]. It serves callers that limit their concurrent new
	// calls.
	UntilQueued bool `json:"until_queued,omitempty"`
	// Backlog reports that further calls wait in the caller's process because of such a limit.
	Backlog bool `json:"backlog,omitempty"`
	// TokenWaitMS is how long the agent may delay its response to include a fencing token. Unlike
	// Token, it does not make the call fail.
	TokenWaitMS int64 `json:"token_wait_ms,omitempty"`
	// Brief declares that the lock will be held only for a moment. The agent then sends fewer
	// messages, and may cache the lock.
	Brief bool `json:"brief,omitempty"`
	// BootID is the content of /proc/sys/kernel/random/boot_id on the caller's machine. If it
	// equals the agent's, responses include [LeaseResponse.DeadlineNS].
	BootID string `json:"boot_id,omitempty"`
	// Process is the calling process, which operators then see. With BootID and its start time, the
	// agent also observes it.
	Process Process `json:"process,omitzero"`
	// Job makes the call a run of a scheduled job. The caller receives the lease only if it must run
	// the job, and its attempt is then recorded. If the job is not due, the code is
	// [status.CodeSkipped]. WaitMS also limits the delay after another caller's failure.
	Job *JobRequest `json:"job,omitempty"`
}

// UnknownPID stands for a process that may be running, but whose ID is unknown.
const UnknownPID = -1

// Process identifies a process on Linux.
type Process struct {
	// PID is the process ID.
	PID int `json:"pid"`
	// Start is field 22 of /proc/PID/stat. It distinguishes processes that have the same ID.
	Start uint64 `json:"start"`
	// Namespace is the inode number of /proc/self/ns/pid. An agent in another PID namespace does
	// not monitor the process. Only [AcquireRequest.Process] needs it.
	Namespace uint64 `json:"namespace,omitempty"`
}

// RenewRequest is the body of POST /v1/locks/{name}/renew.
type RenewRequest struct {
	// Secret identifies the lease.
	Secret string `json:"secret"`
}

// WatchRequest is the body of POST /v1/locks/{name}/watch, which renews a lease and then waits for
// the lease to change. Despite its name, that call does not observe the holders of the lock.
type WatchRequest struct {
	// Secret identifies the lease.
	Secret string `json:"secret"`
	// WaitMS is how long the agent delays its response if the lease does not change, at most a day.
	WaitMS int64 `json:"wait_ms,omitempty"`
	// Token requests the fencing token. The agent responds as soon as it has the token.
	Token bool `json:"token,omitempty"`
	// Command registers the command that is about to run under the lease, unless it is zero.
	Command Command `json:"command,omitzero"`
}

// Command identifies the processes that work under a lease.
type Command struct {
	// Group is the leader of the command's process group.
	Group Process `json:"group"`
	// Guard is the process that kills the command if the caller cannot.
	Guard Process `json:"guard"`
}

// AgentHeader is the response header that carries the agent's node name, escaped like a path
// segment. A caller uses it to notice that several agents share one address.
const AgentHeader = "Agent-Name"

// LeaseResponse is the response to a successful acquire, renew or watch call.
type LeaseResponse struct {
	// Secret identifies the lease in later calls. It differs from [AcquireRequest.Secret]. Only the
	// response to acquire includes it.
	Secret string `json:"secret,omitempty"`
	// ValueSecret permits only the calls for the lock's value under this lease, without an API token.
	// Only the response to acquire includes it.
	ValueSecret string `json:"value_secret,omitempty"`
	// Lock is the name of the lock. It differs from the caller's if a proxy has rewritten the path.
	// Only the response to acquire includes it.
	Lock string `json:"lock,omitempty"`
	// ID is the ID of the lease, as it appears in logs and in "dmutex locks".
	ID string `json:"id"`
	// ValidMS is how long the caller may act, counted from the moment at which it sent the request.
	ValidMS int64 `json:"valid_ms"`
	// ExtensionMS is when the members will probably have extended the lease, counted like ValidMS. A
	// poll that ends sooner brings no later deadline.
	ExtensionMS int64 `json:"extension_ms"`
	// TTLMS is how long each renewal keeps the lease.
	TTLMS int64 `json:"ttl_ms"`
	// Slot is the slot of the semaphore, from 1 to the limit. It is zero without a limit.
	Slot int `json:"slot,omitempty"`
	// Token is the fencing token, or zero if the agent has not fetched it. It is a string in JSON,
	// because JavaScript rounds numbers above 2^53.
	Token uint64 `json:"token,omitempty,string"`
	// ServiceMS is the time from the admission of the request by the agent's node to this response.
	// It is set only for [AcquireRequest.UntilQueued].
	ServiceMS int64 `json:"service_ms,omitempty"`
	// Warning is [BeginResponse.Warning]. Only the response to acquire with a job includes it.
	Warning string `json:"warning,omitempty"`
	// Tentative is the lock's value, for [PreferValue]. It may stem from a failed write, so act on it only
	// after a write under this lease has succeeded. It is nil if the agent could not read it at once.
	Tentative *status.Value `json:"tentative,omitempty"`
	// Losing is nil unless too few members respond to extend the lease. Its Since is the time since
	// the members last renewed the lease, and its Missing names the members that do not respond.
	Losing *status.Waiting `json:"losing,omitempty"`
	// Observed reports that the agent observes the processes of the caller and of its command, and
	// releases the lock when they have exited.
	Observed bool `json:"observed,omitempty"`
	// Resumable reports that the lease survives a clean restart of the agent.
	Resumable bool `json:"resumable,omitempty"`
	// StepDown asks the caller to finish its work and release the lock, unless it is zero.
	StepDown StepDown `json:"step_down,omitzero"`
	// Restarting reports that the agent has saved the lease for its next process.
	Restarting bool `json:"restarting,omitempty"`
	// NowNS is the agent's reading of CLOCK_BOOTTIME. It is set only together with DeadlineNS.
	NowNS int64 `json:"now_ns,omitempty"`
	// DeadlineNS is the reading of CLOCK_BOOTTIME until which the caller may act. It is zero unless
	// [AcquireRequest.BootID] has shown that the caller reads the same clock as the agent.
	DeadlineNS int64 `json:"deadline_ns,omitempty"`
}

// StepDown says why the holder of a lease should finish its work and release the lock. The lease is
// still renewed meanwhile.
type StepDown struct {
	// By identifies the operator who has asked for it. It is empty if no operator has.
	By string `json:"by,omitempty"`
	// Successor is the host that the operator has chosen as the next holder, or empty.
	Successor string `json:"successor,omitempty"`
	// Draining reports that the agent is shutting down for good. It renews the lease for 25 seconds,
	// and an embedded node for as long as its program waits.
	Draining bool `json:"draining,omitempty"`
}

// ReleaseRequest is the body of POST /v1/locks/{name}/release.
type ReleaseRequest struct {
	// Secret identifies the lease, or the request that is still queued.
	Secret string `json:"secret"`
	// Detail says how the work has ended, such as "exit status 1". The agent's events show it, and
	// so do the logs of all members if the lease has lasted for 2 seconds. It has at most
	// [MaxDetailBytes], and no control characters.
	Detail string `json:"detail,omitempty"`
	// GaveUp reports that the caller has aborted its work, for example because the deadline was near
	// or its service was unhealthy. The agent then counts the lease as lost.
	GaveUp bool `json:"gave_up,omitempty"`
	// Unstarted reports that the caller has never started its job. The agent then removes the attempt.
	Unstarted bool `json:"unstarted,omitempty"`
}

// MaxDetailBytes is the limit of [ReleaseRequest.Detail].
const MaxDetailBytes = 256

// ReleaseResponse is the response to a successful release call.
type ReleaseResponse struct {
	// Released is always true. A release that fails receives an error response.
	Released bool `json:"released"`
}

// ForceRequest is the body of POST /v1/locks/{name}/force. The response is a [Forced].
type ForceRequest struct {
	// Who identifies the operator and the motive, in 1 to 128 bytes.
	Who string `json:"who"`
	// LeaseID is the lease to end, as in [status.Holder].
	LeaseID string `json:"lease_id"`
}

// InitRequest is the body of POST /v1/init. The response is a [status.Node].
type InitRequest struct {
	// Before, unless it is zero, is the time from which the agent begins no founding. The agent's
	// wall clock decides.
	Before time.Time `json:"before,omitzero"`
}

// StepDownRequest is the body of POST /v1/locks/{name}/step-down. The response is a [StepDown].
type StepDownRequest struct {
	// Who identifies the operator and the motive, in 1 to 128 bytes.
	Who string `json:"who"`
	// LeaseID is the lease whose holder should step down, as in [status.Holder].
	LeaseID string `json:"lease_id"`
	// Successor is the host of the waiter that should acquire the lock next. It is optional.
	Successor string `json:"successor,omitempty"`
}

// HoldersResponse is the response to GET /v1/locks/{name}/holders.
type HoldersResponse struct {
	// Lock is the name that the agent has received, which a proxy may have changed.
	Lock string `json:"lock"`
	// Index is a digest of the holders, which the next poll sends to wait for a change. It is valid
	// on every agent and across restarts. Compare indexes only for equality.
	Index string `json:"index"`
	// Holders has at most 128 entries. It is empty, but not nil, if nobody holds the lock.
	Holders []status.Holder `json:"holders"`
}

// ValueResponse is the response to GET and PUT /v1/locks/{name}/value.
type ValueResponse struct {
	status.Value

	// Lock is the name that the agent has received, which a proxy may have changed. Only a peek
	// sets it, because the secret of a lease is valid for one name.
	Lock string `json:"lock,omitempty"`
	// Released reports that a write has followed [PreferRelease].
	Released bool `json:"released,omitempty"`
}

// WriteRequest is the body of PUT /v1/locks/{name}/value.
type WriteRequest struct {
	// Data is the new data, at most 1,024 bytes. Empty data deletes the value. The agent rejects
	// nil as a missing field.
	Data []byte `json:"data"`
	// TTLMS is the time after which the value expires, at most ten years. Zero means never.
	TTLMS int64 `json:"ttl_ms,omitempty"`
	// Expires is the alternative to TTLMS. It is a time by the clocks of the members.
	Expires time.Time `json:"expires,omitzero"`
	// IfData makes the write a compare-and-swap, unless it is nil.
	IfData ExpectedData `json:"if_data,omitzero"`
}

// ExpectedData is the data that a compare-and-swap expects. An empty slice that is not nil expects
// that the lock has no value.
type ExpectedData []byte

// UnmarshalJSON implements [json.Unmarshaler]. It rejects null, because a caller may use null to
// mean "no value", and must not get an unconditional write instead.
func (d *ExpectedData) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		return errors.New(`if_data is null: send "" to expect no value, or omit it to write in any case`)
	}
	return json.Unmarshal(text, (*[]byte)(d))
}

// ValueList is one page of a list of values. It is also the response to GET /v1/values.
type ValueList struct {
	// Values describes the values of the page, sorted by name. It can be empty even if Next is set.
	Values []status.ValueInfo `json:"values"`
	// Next is the name after which the next page begins. It is empty on the last page.
	Next string `json:"next,omitempty"`
}

// Forced identifies a lease that was ended by a forced unlock.
type Forced struct {
	Lock      string `json:"lock"`
	Host      string `json:"host"`
	Node      string `json:"node"`
	RequestID string `json:"request_id"`
	LeaseID   string `json:"lease_id"`
}
