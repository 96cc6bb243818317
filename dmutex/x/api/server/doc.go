// Package server is the HTTP server of an agent, and of a program that uses package dmutexhttp.
// Package dmutex/x/api/client is its client library, and docs/reference/HTTP-REFERENCE.md describes the
// protocol.
//
// This package is not covered by the compatibility promise of package dmutex.
//
// # Leases
//
// POST /v1/locks/{name}/acquire, /renew, /watch and /release serve every caller, including
// "dmutex lock". A secret identifies each lease, so a lease does not depend on a connection. It
// lasts while it is renewed, or while its command runs. POST /v1/renew is /watch for several leases
// (renewall.go).
//
// A call passes through these files: route.go routes it, bodies.go decodes it, leasecalls.go
// implements it, table.go finds or admits its lease, and lease.go follows the lease from the wait
// to its end. expiry.go decides when a lease ends without a release. When the agent stops,
// shutdown.go waits for the leases to end or passes them to the next agent.
//
// # Values and jobs
//
// GET and PUT /v1/locks/{name}/value read and write the value of a lock (value.go).
// An acquire call that names a job begins its run (jobcall.go), and so does POST /v1/locks/{name}/begin under
// a lease. /finish and /forget write its record (job.go), and GET /v1/jobs lists the records (joblist.go).
// Every write needs a lease, and storage.go keeps the calls of a lease in the order in which their caller
// made them.
//
// A holder can pass the value secret of its lease to other processes, such as the command of
// "dmutex lock". That secret permits only the calls for the value, and delegation.go orders them.
//
// # Leader election
//
// GET /v1/locks/{name}/holders is a long poll for the holders of a lock (holders.go).
// GET /leaderz reports to a load balancer whether a caller on this host holds a lock exclusively
// through this agent (leader.go).
//
// # Inspecting the cluster
//
// GET /v1/cluster and GET /v1/locks/{name} query all members, wait for 2 s at most, and name the
// members that did not respond. GET /v1/status describes the agent's own node, and GET /v1/events
// lists the agent's events of the last hour. POST /v1/locks/{name}/force ends a lease without its
// holder's consent, and POST /v1/locks/{name}/step-down asks the holder to release it. status.go
// and action.go implement these endpoints.
//
// # Monitoring
//
// A second listener can serve /metrics, /healthz, /readyz and /leaderz without a token
// (monitoring.go).
//
// # Authentication
//
// route.go has the table of all routes, and of the role that each one needs. Package auth checks
// the API token of a request against that table, before the body is read. The response is 401 without a
// valid token, and 403 if the token's role or prefix does not permit the call (refusal.go). A call with a
// value secret needs no token. revocation.go ends the leases of a removed token.
//
// mount.go serves requests that arrive on a program's own server. Those always need a token.
//
// # Limits
//
// listener.go and conn.go bound what a peer can use before it is authenticated. Package share divides
// the agent's resources among the prefixes of the tokens, and pools.go lists most of them.
//
// A new acquire call passes these gates, in this order. Each of them protects against a flood.
//
//   - The backoff of "dmutex lock" on a crowded machine. Without it, hundreds of commands starve
//     their agent, and running jobs are lost.
//   - The admission of a client library. Without it, the agent spends its CPU time on refusals, serves
//     nothing, and loses leases.
//   - The check for abandoned connections (connqueue.go). Without it, the status and renewals wait
//     behind callers that have left, once the load is far beyond the capacity.
//   - The limit on anonymous connections (listener.go). Without it, memory grows with their number.
//   - The queue of connections (connqueue.go). Without it, a renewal that needs a new connection
//     waits behind the flood, and its lease ends.
//   - The turns for the CPU (conn.go). Without them, TLS handshakes end the leases of an agent that
//     is short of CPU time.
//   - The screen (screen.go), which lets a call wait or fail before net/http sees it. Without it,
//     refusals cost so much that the goodput halves at five times the capacity.
//   - The pool of turns (pools.go). Without it, the calls of one prefix end the leases of another
//     one, if the agent is short of CPU time.
//   - The permits (admission.go). Without them, each waiting call has a lease and a place in the
//     node, and the goodput collapses at five times the capacity.
//   - The limits of the lease table (table.go). Without them, one prefix keeps all other callers from
//     their locks.
//   - The controller of the node (package admission). Without it, the members fall behind, and leases
//     end.
package server
