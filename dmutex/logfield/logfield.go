// Package logfield names the fields of log lines, the same in package dmutex and in the
// dmutex program, for lines of your own about the same things. docs/REFERENCE.md has them as a
// table.
package logfield

// The names, each with what its value is.
const (
	Node = "node" // the node that writes the line
	Peer = "peer" // another node that the line is about
	Addr = "addr" // host:port: of the peer, or of this node when it starts
	Lock = "lock" // name of a lock
	ID   = "id"   // a request for the lock, the same on all nodes: NODE.START.RANDOM.COUNTER
	Hold = "hold" // one hold: the id, a dot, and which of those that followed each other by that request

	Caller  = "caller"  // file:line of the call of Lock
	Former  = "former"  // id of the request that was withdrawn and is made anew
	Behind  = "behind"  // id that this member has granted, behind which the other waits
	Granted = "granted" // true: the request that ended had this member's grant
	Members = "members" // how many members: whose grants count, or in the cluster
	Missing = "missing" // members that do not answer
	Waited  = "waited"  // from the call of Lock on
	Held    = "held"    // from the lease on
	Token   = "token"   // fencing token of the lease
	Since   = "since"   // for how long the lease was not renewed

	Remaining = "remaining" // until the deadline of the lease
	Outcome   = "outcome"   // how a call of Lock, or a forced unlock, ended
	Reason    = "reason"    // why a hold, its connection or a request ended
	Audit     = "audit"     // true: an operator ended a hold by force, or tried to
	Holder    = "holder"    // audit: the node whose hold it was
	Who       = "who"       // audit: who asked for it, in their words
	From      = "from"      // host:port of a client of the API

	Direction = "direction"  // of a connection: in, or out
	LinesLost = "lines_lost" // lines before this one that were lost because the log was slow
	Error     = "error"      // what failed

	PID       = "pid"        // process: of the caller, or of the agent when it starts
	Group     = "group"      // process group that works under the lock
	Guard     = "guard"      // process that ends the group when the caller does not
	Requests  = "requests"   // how many requests were refused since the last such line
	API       = "api"        // host:port of the API
	Page      = "page"       // address of the status page
	Client    = "client"     // true: the node grants nothing
	TTL       = "ttl"        // lease TTL
	Signal    = "signal"     // that came
	Variable  = "variable"   // of the environment
	Settings  = "settings"   // names of settings
	Level     = "log_level"  // from now on
	File      = "file"       // that was read
	Expires   = "expires"    // when the certificate does (RFC 3339)
	HoursLeft = "hours_left" // until then
)
