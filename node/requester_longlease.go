package node

// This file contains the requester's half of the log of holders (R63), and member_holderlog.go
// contains the other half. No decision about a lock depends on that log.

// LongLeaseAge is the age at which a lease becomes long. Members report only long leases. The age
// does not scale with the lease TTL, because it concerns what operators want to read.
const LongLeaseAge = 2 * Second

// These constants limit the fields of an [Outcome].
const (
	MaxOutcomeReason = 32
	MaxOutcomeDetail = 256
	MaxOutcomeJob    = 16
)

// The reasons of an [Outcome] that are not a [LossReason].
const (
	OutcomeReleased = "released" // The caller unlocked the lease.
	OutcomeUnknown  = "unknown"  // The member did not receive the Release.
)

// Outcome describes how a long lease has ended.
type Outcome struct {
	// Reason is [OutcomeReleased], [OutcomeUnknown] or a [LossReason]. A driver may add reasons.
	Reason string
	// Detail is a text for operators. After [LossForced], it identifies the operator.
	Detail string
	// Job is the result of the job that ran under the lease, or empty. The driver defines its
	// values.
	Job string
}

// Announcement is what a member knows about a long lease, apart from its caller. The zero value
// means that there is no long lease.
type Announcement struct {
	Long  bool
	Token uint64 // The fencing token of the lease, or zero.
}

// holderReport is what a request reports to the members about its holder (R63).
type holderReport struct {
	watched      bool         // A member has reported that some node watches the lock.
	announcement Announcement // What the members should know about the request's long lease.
	// outcome describes the end of the request's long lease, which its Release carries. If the
	// previous request has ended without a Release, outcome describes that request's lease instead,
	// and the Requests carry it (R69).
	outcome Outcome
}

// Explain sets the outcome that the members receive when a call unlocks its lease. The default is
// [OutcomeReleased]. The texts must be printable and within their limits. Explain does nothing if
// the call holds no lease.
func (n *Core) Explain(call CallID, outcome Outcome) {
	if c := n.requester.callers.lease(call); c != nil {
		c.outcome = outcome
	}
}

// hasLongLease reports whether the caller's lease is long (R63). The caller must have a lease.
func (c *caller) hasLongLease(now Instant) bool { return !c.pending && now >= c.longAt() }

// longAt returns when the caller's lease becomes long.
func (c *caller) longAt() Instant { return c.since.Add(LongLeaseAge) }

// updateAnnouncement computes what the members should know about the lease of a holding request.
func (r *request) updateAnnouncement(now Instant) {
	l := r.local
	r.holder.announcement = Announcement{Long: l.lease.hasLongLease(now)}
	if r.holder.announcement.Long && l.commit.done {
		r.holder.announcement.Token = l.commit.token
	}
}

// needsRequest reports whether member i has yet to grant a request, or to confirm the announcement
// of its long lease (R13, R16, R63).
func (rq *requester) needsRequest(r *request, i int) bool {
	pr := &r.progress[i]
	// A member that has restarted learns of the lease with its next grant.
	unconfirmed := r.holder.announcement.Long && pr.confirmed != r.holder.announcement && pr.inc == rq.env.peers[i].inc
	return unconfirmed || rq.validity.grantExpiry(r, i) <= rq.env.now || rq.reclaimedVersion(r, i) != 0
}
