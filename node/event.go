package node

// CallID names one call of Lock or TryLock, and the lease that comes of it. The
// caller of the core chooses it and never uses one twice.
type CallID uint64

// EventType is the kind of an Event.
type EventType uint8

// The events.
const (
	EventAcquired     EventType = iota + 1 // Call has the lock until Deadline, if nothing more is heard
	EventFailed                            // Call ends without the lock; Failure and Facts say why
	EventLost                              // Call's lease is lost for good; Loss says why
	EventToken                             // Call's fencing token is fixed: Token
	EventWaiting                           // Call, which asked to be told, waits as Facts say
	EventPeerDiffers                       // Peer runs with another configuration
	EventLists                             // Lists are all that this node knows now; it talks to their members
	EventPeerUp                            // Peer counts as up
	EventPeerDown                          // Peer counts as not up
	EventPeerStarting                      // the same, because it was started recently and is quarantined
	EventReplaced                          // another process runs under this node's name: stop
	EventDropped                           // a message of Peer was dropped as invalid; Text says why
	EventInspection                        // Report answers the Inspect of that Round; Peer passed it on, or is its node
	EventForced                            // Peer answers the Force of that Round; OK: the hold was ended by it

	// Those below are emitted only while Observe is on.
	EventAsked          // this node asks members for Lock by the request ID; Other: what it took back before (R23)
	EventWithdrawn      // this node withdrew the request: fewer than a majority are up (R23)
	EventGranted        // as member it granted Lock to the request ID of Peer
	EventQueued         // as member it put the request ID of Peer behind Other, of the node Text, which it has granted
	EventEnded          // as member it ended the request ID of Peer as End says; OK: that had its grant
	EventQuarantineOver // as member it may grant from now on
)

// End says how a request, or only its grant, ended at a member.
type End uint8

// The ends.
const (
	EndReleased   End = iota + 1 // its node released or withdrew it
	EndOver                      // its node says that it is over: the Release was lost
	EndYielded                   // its node gave the grant back, and waits on
	EndSuperseded                // a later request of its node for this lock came, or too many later processes (R32)
	EndSilent                    // its node was not heard for T(1+d)
	EndGoodbye                   // its node shut down
)

// Failure says why a call ended without the lock.
type Failure uint8

// The failures.
const (
	FailBusy       Failure = iota + 1 // somebody else has the lock, or stands first
	FailNoQuorum                      // too few members answer
	FailDiffers                       // members run with other settings
	FailOverloaded                    // a queue is full
	FailClosed                        // the node is shut down
)

// String says the failure in words.
func (f Failure) String() string {
	return nameOf(f, []string{
		FailBusy: "busy", FailNoQuorum: "no quorum", FailDiffers: "other configuration",
		FailOverloaded: "queue full", FailClosed: "shut down",
	})
}

// Loss says why a lease was lost.
type Loss uint8

// The losses.
const (
	LossExpired  Loss = iota + 1 // the deadline passed though enough members are up, or while this process stood still
	LossCutOff                   // the deadline passed with too few members up
	LossClosed                   // the node was shut down
	LossReplaced                 // another process runs under this name
	LossForced                   // a Force named it; Text of the event says who asked
)

// String says the loss in words.
func (l Loss) String() string {
	return nameOf(l, []string{
		LossExpired: "expired", LossCutOff: "cut off", LossClosed: "shut down", LossReplaced: "replaced", LossForced: "forced",
	})
}

// Facts say what a call knows of its lock while it waits, and when it fails.
type Facts struct {
	Queued   bool     // some member has queued the request behind Owner
	Owner    string   // the node that holds, else the one with the earliest request among those that members named
	Holds    bool     // Owner is known to hold
	Label    string   // of its caller
	Since    Duration // for how long that has held, or Owner has had the grant
	Ahead    int      // requests before this one at the member with the most
	Missing  []string // members that do not count as up, those in Starting left out, sorted
	Starting []string // members that answer, but were started recently and are quarantined, sorted
	Differs  []string // members with other settings, sorted
}

// Event tells the driver what happened. Fields that do not belong to the type
// are zero.
type Event struct {
	Type     EventType
	Call     CallID
	Lock     string
	ID       RequestID // of the call's request, or what the type says; zero: there was none
	Other    RequestID
	End      End
	Deadline Instant
	Token    uint64
	Failure  Failure
	Loss     Loss
	Facts    Facts
	Peer     string
	Text     string
	Round    uint64
	OK       bool
	Report   *Report
	Lists    *Lists

	// Of EventAcquired.
	Grants     int      // members whose grants count
	HandedOver bool     // the request had been queued behind another
	HandOver   Duration // from the first grant of a member that had queued it
}

// Output is what a step leaves for the driver. Both slices belong to the node
// and are valid until the next call of any of its methods.
type Output struct {
	Messages []Message // to send, in this order
	Events   []Event   // to tell, in this order
}
