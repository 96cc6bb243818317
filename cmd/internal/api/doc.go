// Package api is the local HTTP interface of an agent: the server in the agent,
// the client in dmutex lock, and the lines that they exchange.
//
// # Three calls
//
// POST /v1/locks/{name}/acquire, /renew and /release are for programs in any language; docs/HTTP.md
// describes them. Such a hold needs no connection: the node keeps it until a set time, also
// through a clean restart. Unlike the stream below, they refuse fields that they do not know.
//
// # One hold as a stream
//
// POST /v1/locks/{name}, with the name escaped as one path segment, is one hold
// from the wish to the end. The body is a stream of lines of JSON: a [Hello],
// then [Update]s. The response is a stream of lines, each a [State]. Both stay
// open at the same time.
//
// A hold ends early only by an update that releases it. A caller that named its
// process, its group and its guard, and lives on the agent's machine, keeps the
// lock until all these are dead, whatever becomes of the connection. One that named
// its process only, and ended the body, keeps it while that process lives. Any other
// caller keeps it until it has sent no ping for the lease's length; while it waits,
// none is needed.
//
// Versions mix: either side skips the fields that it does not know. So a later wish
// that must not be skipped gets a path of its own.
//
// # A restart of the agent
//
// A caller whose hello has a secret lives through a clean restart of an agent with a state
// folder; "held" then says "resumable". All others are asked to end, and hold up the stop until they do.
//
// A wait fails with the code "closed". The caller keeps its place if it sends the same hello to
// the next agent within T/4 of its start.
//
// A hold ends with "restarting" and a deadline, or with no last line if the agent is killed. The
// caller works on, and sends the same hello to POST /v1/locks/{name}/claim every 100 ms while
// nobody answers, or the code is "closed" or "overloaded". Then the stream goes on with "held";
// pings count from 1 again, and the caller repeats its group and its release, if it has sent them.
// Any other refusal, "not_held" as a rule, is final: the lock is held until the deadline, and no
// longer. A claim never gets a new hold.
//
// # Looking at the cluster
//
// GET /v1/locks, /v1/locks/{name}, /v1/members, /v1/tree and /v1/snapshot ask all
// members, wait 2 s at most, and say who did not answer. GET /v1/watch sends
// snapshots as server-sent events. GET /v1/events tells what happened at the node in the
// last hour. POST /v1/locks/{name}/force ends a hold.
//
// # Who may ask
//
// An agent with a token answers 401, before it reads a body, to what does not carry
// it as "Authorization: Bearer TOKEN". GET /healthz and the files of the status page (/ui)
// need none; GET /readyz tells a caller without it whether the agent is ready, and
// nothing more.
package api
