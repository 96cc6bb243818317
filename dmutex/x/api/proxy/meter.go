package proxy

import (
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
)

// Meter connects a node to package metrics. The value that [Of] returns implements it. The
// indirection keeps the Prometheus client out of programs that do not export metrics.
type Meter interface {
	// Snapshot returns the node's current figures. It reports false after the node has stopped.
	Snapshot() (Snapshot, bool)
	// Observe adds an observer for the rest of the node's life.
	Observe(o Observer)
}

// Observer is notified when calls and leases end. Its methods run on the node's loop, so they must
// be fast and must not call the node.
type Observer interface {
	// Acquired reports a new lease. The event is only valid during the call.
	Acquired(e *node.Event, kind LeaseKind, waited time.Duration)
	// Failed reports a call that ended without the lock.
	Failed(reason node.FailureReason)
	// Ended reports the end of a lease. The reason is empty if the lease was unlocked.
	Ended(reason node.LossReason, held time.Duration)
	// TokenIssued reports that a lease has received its fencing token.
	TokenIssued()
}

// LeaseKind is the kind of a lease.
type LeaseKind uint8

// The kinds of leases.
const (
	Exclusive LeaseKind = iota // the lease of a mutex
	Shared                     // the lease of a reader
	Slot                       // the lease of a semaphore's slot
)

// Canceled is the failure of a call whose context was canceled and did not time out. The core does
// not distinguish such calls.
const Canceled node.FailureReason = "canceled"

// Snapshot holds the counters and gauges of a node at one moment.
type Snapshot struct {
	Status node.Status
	Core   node.Stats
	// Jobs come from a cache. If the cache is stale, the snapshot starts to refresh it for a later
	// one.
	Jobs []status.Job
	// LongLeases and LongLeaseCount are the results of node.Core.LongLeases.
	LongLeases     []node.LongLease
	LongLeaseCount int

	Leases     int              // number of held locks
	Waiting    int              // number of waiting calls
	Backlog    int              // number of calls that wait for admission
	Unadmitted uint64           // number of calls that the HTTP API has refused before their admission
	Watches    int              // number of watched locks
	Warnings   []status.Problem // the warnings of the status

	Received        [len(node.Stats{}.Sent)]uint64 // received messages by type
	InvalidMessages uint64
	EventsDropped   uint64
	LinesDropped    uint64

	Transport         transport.Stats
	Port              transport.PortStats
	Refused           map[mtls.Reason]uint64
	CertificateExpiry time.Time // zero without a certificate from the user's own CA
	CAExpiry          time.Time // zero without a certificate from the user's own CA
}
