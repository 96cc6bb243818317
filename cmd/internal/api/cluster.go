package api

import "time"

// Version is that of the answers about the cluster. It grows when a field goes or
// changes its meaning; fields may be added without.
const Version = 1

// Limits of the answers about the cluster.
const (
	DefaultLocks = 200    // locks that are listed when the caller gives no limit
	MaxLocks     = 10_000 // that a caller may ask for

	MaxEvents = 1000 // that a node remembers
)

// ExpiresSoon is how long before its certificate expires an agent begins to warn.
const ExpiresSoon = 14 * 24 * time.Hour

// Snapshot is what the members say of themselves and of the locks: the answer of
// GET /v1/snapshot?lock=NAME&limit=N&match=TEXT, and each event of GET /v1/watch. The members
// answer one after the other, so it is no picture of one moment.
type Snapshot struct {
	Version    int       `json:"version"`
	Node       string    `json:"node"`             // that was asked
	Health     string    `json:"health"`           // passing, warning or critical
	Summary    string    `json:"summary"`          // answers "is all well?" in one sentence
	Alone      bool      `json:"alone,omitempty"`  // the asked node is one for development, and its locks count on its machine only
	Expires    time.Time `json:"expires,omitzero"` // the certificate of the asked node
	Members    []Member  `json:"members"`
	Lists      Lists     `json:"lists"`
	Silent     []string  `json:"silent"`     // members that did not answer in time
	NoQuorum   bool      `json:"no_quorum"`  // too few members answered, so held locks may be missing from Locks
	Majority   int       `json:"majority"`   // so many of the asked node's list have to be up; 0 with tree-only, where it matters which
	Locks      []Lock    `json:"locks"`      // that somebody holds or waits for, by name
	Truncated  bool      `json:"truncated"`  // there are more locks than are listed
	Obtainable bool      `json:"obtainable"` // the members that count as up suffice for every lock
	Total      int       `json:"total"`      // locks found with match in their name, those counted that limit left out
	Incomplete bool      `json:"incomplete"` // some member has more locks than it was asked for: total is too low
	// Lock and Tree are those of the lock that was asked for.
	Lock *Lock        `json:"lock,omitempty"`
	Tree []TreeMember `json:"tree,omitempty"`
}

// The words for how well all is, those of health checks elsewhere.
const (
	HealthPassing  = "passing"  // all members are up
	HealthWarning  = "warning"  // locks can be taken, or can in a moment
	HealthCritical = "critical" // no lock can be taken through the asked node, or not every one
)

// Locks is the answer of GET /v1/locks?name=NAME&limit=N.
type Locks struct {
	Version   int      `json:"version"`
	Node      string   `json:"node"` // that was asked
	Locks     []Lock   `json:"locks"`
	Truncated bool     `json:"truncated"` // there are more than are listed
	Silent    []string `json:"silent"`    // members that did not answer in time
	NoQuorum  bool     `json:"no_quorum"` // too few members answered, so held locks may be missing from Locks
}

// LockAnswer is the answer of GET /v1/locks/{name}. Lock.Missing says who did not
// answer. A lock that nobody uses has no holder; it is no error.
type LockAnswer struct {
	Version int    `json:"version"`
	Node    string `json:"node"` // that was asked
	Lock    Lock   `json:"lock"`
}

// Lock is what is known of one lock.
type Lock struct {
	Name    string   `json:"name"`
	Holder  *Holder  `json:"holder,omitempty"` // absent: nobody is known to hold it, or to stand first
	Waiters []Waiter `json:"waiters"`          // the first of them, in order
	Waiting int      `json:"waiting"`          // how many wait, those that are not listed counted

	Missing    []string `json:"missing"`    // members that did not answer, or may not grant yet
	Obtainable bool     `json:"obtainable"` // the others suffice for somebody to get the lock
	Enough     []string `json:"enough"`     // if not: a smallest set of missing members that would do
	Path       []string `json:"path"`       // members that the asked node would ask for it now
}

// Holder is who has a lock.
type Holder struct {
	Node        string   `json:"node"`
	Holds       bool     `json:"holds"` // known to hold; else it stands first
	Label       string   `json:"label,omitempty"`
	PID         int      `json:"pid,omitempty"`
	SinceMS     int64    `json:"since_ms"`          // for how long it has the lock, or the first grant
	RemainingMS int64    `json:"remaining_ms"`      // until its deadline, which moves on while members answer
	KeptMS      int64    `json:"kept_ms,omitempty"` // for so long its node will hold it by itself
	Token       uint64   `json:"token,omitempty"`
	Rule        string   `json:"rule,omitempty"` // tree or majority
	Granted     []string `json:"granted"`        // members whose grants it has
	KnownFrom   string   `json:"known_from"`     // holder, or members: then remaining_ms and rule are not known
	ID          string   `json:"id"`             // names its request, as the logs of all nodes do
	Hold        string   `json:"hold"`           // names this very hold, for [Force]; begins with ID
}

// Waiter is a caller that waits.
type Waiter struct {
	Position int    `json:"position"` // from 1
	Node     string `json:"node"`
	Label    string `json:"label,omitempty"`
	PID      int    `json:"pid,omitempty"`
	SinceMS  int64  `json:"since_ms"`
	Local    bool   `json:"local,omitempty"` // behind a caller of its own node
	ID       string `json:"id"`              // names its node's request, as the logs of all nodes do
}

// Members is the answer of GET /v1/members.
type Members struct {
	Version int      `json:"version"`
	Node    string   `json:"node"`    // that was asked
	Health  string   `json:"health"`  // as in [Snapshot]
	Summary string   `json:"summary"` // the same
	Members []Member `json:"members"` // of all lists
	Lists   Lists    `json:"lists"`
	Silent  []string `json:"silent"` // members that did not answer in time
}

// Lists says how far a change of the members has come, as the asked node sees it.
type Lists struct {
	InForce int    `json:"in_force"` // a change is over once only the new one is
	Summary string `json:"summary"`  // for people; empty when all is as usual
	Advice  string `json:"advice"`   // for people: what is left to do; empty: nothing
	Lists   []List `json:"lists"`    // that the asked node knows
}

// List is a list of members.
type List struct {
	Members []string `json:"members"`
	Own     bool     `json:"own"`      // it is the asked node's peers
	InForce bool     `json:"in_force"` // locks may still need a majority of it
	Nodes   []string `json:"nodes"`    // the members that answer and have it as their peers
}

// Member is what a node knows of one member. What stands behind Vote comes from an
// inspection; GET /v1/status, which asks nobody, leaves it out. Of a member that does not
// answer there is no round trip (0), vote or session.
type Member struct {
	Name     string  `json:"name"`
	Up       bool    `json:"up"`
	Self     bool    `json:"self,omitempty"`
	Starting bool    `json:"starting,omitempty"` // answers, but was started too recently to grant
	Differs  bool    `json:"differs,omitempty"`  // runs with another configuration
	Left     bool    `json:"left,omitempty"`     // runs with peers that leave it out, and grants nothing
	RTTMS    float64 `json:"rtt_ms"`
	Vote     string  `json:"vote,omitempty"`

	NoAnswerAt string `json:"no_answer_at,omitempty"` // where it asks the asked node in vain, though it answers itself

	Unreachable bool      `json:"unreachable,omitempty"` // answers other members, but not the asked node
	DownSince   time.Time `json:"down_since,omitzero"`   // when the asked node learned that no member reaches it
	Addr        string    `json:"addr,omitempty"`        // host:port according to its own configuration
	CertExpiry  time.Time `json:"cert_expiry,omitzero"`  // when its certificate expires

	Session   string `json:"session,omitempty"`    // number of the asked node's session there
	StartedAt string `json:"started_at,omitempty"` // by its own wall clock (RFC 3339); absent: not known

	Version          string `json:"version,omitempty"` // of its program
	Start            string `json:"start,omitempty"`   // "clean", or why its last start was not a clean restart
	Answered         bool   `json:"answered,omitempty"`
	Quarantined      bool   `json:"quarantined,omitempty"` // may not grant yet
	QuarantineLeftMS int64  `json:"quarantine_left_ms,omitempty"`
	FloorsKnown      bool   `json:"floors_known,omitempty"` // it takes fencing tokens
	Sessions         int    `json:"sessions,omitempty"`     // nodes that it hears from
	Locks            int    `json:"locks,omitempty"`        // with state there
}

// Tree is the answer of GET /v1/tree?lock=NAME.
type Tree struct {
	Version int          `json:"version"`
	Node    string       `json:"node"` // that was asked
	Lock    string       `json:"lock,omitempty"`
	Root    string       `json:"root"`
	Members []TreeMember `json:"members"` // each before those below it, left before right
	Silent  []string     `json:"silent"`  // members that did not answer in time
}

// States of a member in a tree.
const (
	StateUp       = "up"
	StateDown     = "down"
	StateLeft     = "left"     // answers, but is no longer a member
	StateStarting = "starting" // answers, but was started too recently to grant
)

// TreeMember is a place in the tree of a lock.
type TreeMember struct {
	Name   string `json:"name"`
	Parent string `json:"parent,omitempty"` // absent at the root
	State  string `json:"state"`            // up, down, starting or left
	OnPath bool   `json:"on_path"`          // it would be asked for the lock now
}

// Events is the answer of GET /v1/events?limit=N: what happened at the asked node in the last hour.
type Events struct {
	Version int     `json:"version"`
	Node    string  `json:"node"`   // that was asked
	Events  []Event `json:"events"` // the latest first
	Total   int     `json:"total"`  // those counted that limit left out
}

// Event is something that happened once, or again and again.
type Event struct {
	Time    string `json:"time"`   // of the last time, by the node's wall clock (RFC 3339)
	AgoMS   int64  `json:"ago_ms"` // since then
	Text    string `json:"text"`
	Times   int    `json:"times"`
	Warning bool   `json:"warning,omitempty"`
}

// Force is the body of POST /v1/locks/{name}/force, one line.
type Force struct {
	Who  string `json:"who"`            // who wants it and why, 1 to 128 bytes; the holder is told
	Hold string `json:"hold,omitempty"` // [Holder].Hold: end that hold and no other; absent: the one there now
}

// Forced is the answer: the hold is over, and its holder has been told.
type Forced struct {
	Version int    `json:"version"`
	Lock    string `json:"lock"`
	Node    string `json:"node"` // whose hold it was
	ID      string `json:"id"`   // of its request
	Hold    string `json:"hold"`
}
