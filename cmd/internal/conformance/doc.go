// Package conformance contains only tests. They run the same fault cases against each client of the
// HTTP API, at least one for each rule of docs/CLIENTS.md. They need Linux and the build tag slow.
//
// A client takes part through a driver: a program that receives the name of a lock as its argument,
// and the agents in DMUTEX_API. It uses a TTL of 3 seconds, and reads one command from each line:
//
//	lock SECONDS   acquires the lock with this timeout; 0 does not wait, and SIGINT cancels the wait
//	check          checks the lease
//	await          waits until the client reports the loss of the lease
//	set TEXT       writes the value of the lock
//	release        releases the lock
//
// It answers each command with one line: ok, busy, canceled, lost, or "error: MESSAGE".
package conformance
