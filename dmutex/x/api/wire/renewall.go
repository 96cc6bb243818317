package wire

import "github.com/treequorum/dmutex/dmutex/status"

const (
	// RenewAllPath is the path of the call that renews several leases.
	RenewAllPath = "/v1/renew"
	// MaxRenewed limits [RenewAllRequest.Leases].
	MaxRenewed = 500
)

// RenewAllRequest is the body of POST /v1/renew, which renews several leases and then waits for one
// of them to change.
type RenewAllRequest struct {
	Leases []LeaseKey `json:"leases"`
	// WaitMS is like [WatchRequest.WaitMS]. A later call for one of the leases also ends the wait.
	WaitMS int64 `json:"wait_ms,omitempty"`
	// Set is [RenewAllResponse.Set]. It stands for all leases of that call, and Leases has only the first.
	Set string `json:"set,omitempty"`
}

// LeaseKey identifies a lease.
type LeaseKey struct {
	Lock   string `json:"lock"`
	Secret string `json:"secret"`
}

// RenewAllResponse is the response to POST /v1/renew.
type RenewAllResponse struct {
	// Leases has one result for each lease of the request, or of its set, in the same order. It is empty
	// with Common. It is also empty if the set has ended, and the call has then renewed nothing.
	Leases []Renewal `json:"leases"`
	// Common is the result of each lease of the request's set. It has no ID, slot or token.
	Common *LeaseResponse `json:"common,omitempty"`
	// Set names the leases of this call, until one of them ends or another call lists it. It is a secret.
	Set string `json:"set,omitempty"`
}

// Renewal is the response that a watch call for one lease would have received. Exactly one field is set.
type Renewal struct {
	Lease *LeaseResponse `json:"lease,omitempty"`
	Error *status.Error  `json:"error,omitempty"`
}
