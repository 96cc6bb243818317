package node

// timing holds every duration that the rules use. All are derived from the lease TTL and the drift
// bound, and the fractions appear only in newTiming.
//
// Durations that a requester relies on are rounded down, and durations that a member waits for are
// rounded up. For any two clocks within the drift bound, grantValidity therefore ends before
// sessionTimeout, and voteValidity ends before voteGap.
type timing struct {
	ttl Duration
	// The TTL of the members. It is longer than ttl only at a client with its own TTL (R72).
	membersTTL Duration

	// Safety depends on these durations.
	grantValidity  Duration // A grant's life, from the send time that a reply echoes (R17).
	sessionTimeout Duration // The longest time that a member keeps the grants of a silent node (R10).
	voteValidity   Duration // How long a reply's support for a kind of quorum lasts (R14).
	voteGap        Duration // A member's pause before it supports the other kind of quorum (R14).
	startupWait    Duration // How long a member must not grant after it starts (R13).

	// The remaining durations affect only liveness and performance.
	staleAfter        Duration // After this silence, a lower incarnation or session is accepted.
	retry             Duration // The retry interval for Request, Validate and Inquire.
	holderRetry       Duration // The retry interval for the messages of a holder.
	keepAliveIdle     Duration // The KeepAlive interval of an idle node.
	keepAliveWaiting  Duration // The usual KeepAlive interval while a request waits (R53).
	keepAliveHolding  Duration // The KeepAlive interval of a holder, or of a distant waiter.
	keepAliveMajority Duration // The KeepAlive interval of a holder in the majority fallback.
	activeLinger      Duration // How long KeepAlives stay frequent after the last request (R53).
	pacing            Duration // The interval between two batches of work for requests (R56).
	recheck           Duration // The longest time until a holder computes its deadline again (R56).
	// Requests far back in a long queue retry at multiples of this (R53).
	alignment Duration
	// How long the majority fallback is requested after a tree quorum is up again.
	majorityLinger Duration
	replyTimeout   Duration // The minimum time that a member has to reply (R21).
	tryGrace       Duration // How long a TryLock waits for a Release in flight (R26).
	stallGrace     Duration // Extra time for a reply if this node was itself delayed.
	unreachable    Duration // How long a member must be unreachable before it is notified.
	withdraw       Duration // How long a request waits without a majority (R23).
	// How long a node may pass a lock among its own Lock calls while others wait (R25).
	handoff  Duration
	cache    Duration // How long unused grants are kept for the next Lock call (R51).
	askAll   Duration // A holder requests grants from all members after this (R24).
	notifyBy Duration // How long a caller waits for the usual margin of its deadline (R19).
	// A new lease with this validity outlasts a round trip of T/8, even on the fastest clock (R19).
	minMargin Duration
	// A lease has this validity only if it rests on the grants of a majority (R19).
	majorityMargin Duration
	// A holder requests grants from all members if the members' support for tree quorums expires
	// within this time (R24).
	voteMargin    Duration
	rememberEnded Duration // The minimum time for which an ended request ID is remembered.
	drain         Duration // How long a clean stop waits for renewed deadlines (R48).
	drainNoQuorum Duration // How long a clean stop waits while fewer than a majority are up.
	watchRenewal  Duration // How often an observer renews its watch at a member (R62).
	watchRetry    Duration // How often an observer repeats a Watch that got no answer.
	watchAnswer   Duration // How long an observer uses a member's answer.
	// How long a member asks the others whether the session of a long lease has timed out (R70).
	expiryInquiry Duration
	// How long a member may take to name a version that it has learned (R39), on the clock of
	// another node.
	versionSwitch Duration
}

const million = 1_000_000

// newTiming derives all durations. The drift is in parts per million.
func newTiming(ttl Duration, drift int64) timing {
	t := int64(ttl)
	d := drift
	longer := withDrift(ttl, drift)
	voteGap := ceilDiv(t*(million+d), 3*million)
	return timing{
		ttl:               ttl,
		membersTTL:        ttl,
		grantValidity:     Duration(t * (million - d) / million),
		sessionTimeout:    longer,
		voteValidity:      Duration(t * (million - d) / (3 * million)),
		voteGap:           Duration(voteGap),
		startupWait:       longer,
		staleAfter:        ttl / 2,
		retry:             ttl / 4,
		holderRetry:       ttl / 8,
		keepAliveIdle:     ttl / 4,
		keepAliveWaiting:  ttl / 8,
		keepAliveHolding:  ttl / 16,
		keepAliveMajority: ttl / 24,
		activeLinger:      2 * ttl,
		pacing:            ttl / 512,
		recheck:           Duration(t*(million-d)/million) - ttl/4,
		alignment:         ttl / 64,
		majorityLinger:    2 * ttl,
		replyTimeout:      ttl / 24,
		// A TryLock's wait for a Release covers scheduling delays, so it is capped at 10 ms.
		tryGrace:   min(ttl/96, 10*Millisecond),
		stallGrace: ttl / 96,
		// A member that others cannot reach is notified after three KeepAlives, which is before its
		// startup wait ends.
		unreachable:    ttl / 8 * 5,
		withdraw:       ttl / 2,
		handoff:        ttl / 4,
		cache:          ttl / 24,
		askAll:         ttl / 3,
		notifyBy:       ttl / 8,
		minMargin:      longer / 8,
		majorityMargin: ttl / 2,
		// This margin is about half of voteValidity. A holder falls below it only if a KeepAlive is
		// late.
		voteMargin:    ttl / 6,
		rememberEnded: ttl / 4,
		drain:         ttl / 8,
		drainNoQuorum: ttl / 3,
		watchRenewal:  ttl / 2,
		watchRetry:    ttl / 8,
		watchAnswer:   ttl / 4 * 3,
		expiryInquiry: ttl / 2,
		versionSwitch: Duration(ceilDiv(voteGap*(million+d), million-d)),
	}
}

// withDrift returns how long a clock must run to be sure that d has passed.
func withDrift(d Duration, drift int64) Duration {
	return Duration(ceilDiv(int64(d)*(million+drift), million))
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }
