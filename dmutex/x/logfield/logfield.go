// Package logfield names the fields of log lines. The library and the dmutex program use the same
// names. The file docs/reference/REFERENCE.md lists them.
//
// This package is not covered by the compatibility promise of package dmutex.
package logfield

// The field names. Each comment describes the field's value.
const (
	Node      = "node"       // The node that wrote the line.
	Peer      = "peer"       // Another node that the line is about.
	Addr      = "addr"       // The host:port of the peer, or of this node when it starts.
	Lock      = "lock"       // The name of a lock.
	RequestID = "request_id" // A node's request for a lock, as NODE.START.RANDOM.COUNTER on all nodes.
	LeaseID   = "lease_id"   // One lease: the ID of its request, a dot and a number.
	Host      = "host"       // The host of the caller that the line is about.
	OtherHost = "other_host" // The host of the caller that was ahead, or is to succeed.
	Label     = "label"      // The label of a caller.
	Shared    = "shared"     // True if the caller is a reader of a shared lock.
	Slot      = "slot"       // The slot of a semaphore.

	Replaces  = "replaces"  // The ID of the withdrawn request that this request replaces.
	Behind    = "behind"    // The ID of the request that has this member's grant.
	Granted   = "granted"   // Whether the request that ended had this member's grant.
	Members   = "members"   // The number of members in the cluster.
	Missing   = "missing"   // The members that do not answer.
	Diagnosis = "diagnosis" // The known cause for which those members do not answer.
	Waited    = "waited"    // The time since the call of Lock.
	Held      = "held"      // The time since the lease was acquired.
	Since     = "since"     // When the lease was acquired, by the clock of the node that wrote the line.
	Token     = "token"     // The fencing token of the lease.
	Unrenewed = "unrenewed" // The time since the lease was last renewed.
	Remaining = "remaining" // The time until the lease expires.
	Reason    = "reason"    // The code of a warning, or why a call failed or a lease or a request ended.
	Detail    = "detail"    // How the work under a lease ended, such as the result of a job.

	Audit   = "audit"   // True if an operator has requested a forced unlock or a step-down.
	Holder  = "holder"  // In an audit line, the node that held the lease.
	Who     = "who"     // In an audit line, the operator, in the operator's own words.
	Outcome = "outcome" // In an audit line, the result of the request.
	From    = "from"    // The host:port of a caller of the HTTP API.
	UID     = "uid"     // The user ID of a caller on the API's socket, as the kernel reports it.

	LinesLost = "lines_lost" // The number of earlier lines that were dropped because the log was slow.
	Error     = "error"      // The error that caused the line.

	PID      = "pid"       // The process of the caller, or of the agent when it starts.
	Requests = "requests"  // The number of requests that were refused since the last such line.
	API      = "api"       // The socket and the host:port of the HTTP API.
	Page     = "page"      // The URL of the status page.
	Client   = "client"    // True if the node is a client.
	TTL      = "ttl"       // The lease TTL, or "auto" for a client that uses the members' TTL.
	Signal   = "signal"    // The signal that the agent received.
	Level    = "log_level" // The new log level.
	File     = "file"      // The file that was read.
	Expires  = "expires"   // When the certificate expires, in RFC 3339 format.
)
