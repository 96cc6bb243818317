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
}

// LeaseKey identifies a lease.
type LeaseKey struct {
	Lock   string `json:"lock"`
	Secret string `json:"secret"`
}

// RenewAllResponse is the response to POST /v1/renew.
type RenewAllResponse struct {
	// Leases has one result for each lease of the request, in the same order.
	Leases []Renewal `json:"leases"`
}

// Renewal is the response that a watch call for one lease would have received. Exactly one field is set.
type Renewal struct {
	Lease *LeaseResponse `json:"lease,omitempty"`
	Error *status.Error  `json:"error,omitempty"`
}
