// Package conformance contains only tests. They run the same fault cases against each client of the
// HTTP API, at least one for each rule of docs/programs/CLIENTS.md. They need Linux and the build
// tag slow.
//
// A client takes part through a driver: a program that receives the name of a lock as its argument,
// and the agents in DMUTEX_API. It reads one command from each line:
//
//	ttl SECONDS    sets the TTL of later leases; without it, the driver names no TTL
//	lock SECONDS   acquires the lock with this timeout; 0 does not wait, and SIGINT cancels the wait
//	check          checks the lease
//	leading        checks, as a leader's loop does, whether the holder may continue; lost if not
//	await          waits for each notification by which the client reports the loss of the lease
//	step-down      waits until the holder is asked to step down, and then checks the lease
//	set TEXT       writes the value of the lock
//	release        releases the lock
//	others N       acquires N further locks, whose names are the numbers from 1, and keeps them
//	check-others   checks their leases
//	job [failed]   runs a job once ever, without holding the lock before; its own failure is ok
//	busy COMMAND   performs the command while a thread blocks all others, for 0.4 s at a time
//
// It answers each command with one line: ok, busy, canceled, lost, skipped, or "error: MESSAGE". The
// message about a slow link contains "slow", and the one about a changed name contains "proxy".
//
// The table of behaviors runs against the command and the three libraries. Their drivers also use
// DMUTEX_API_TOKEN_FILE and DMUTEX_API_CA_FILE, and know these commands:
//
//	block SECONDS     blocks the caller's thread
//	chdir             changes the working directory
//	order             makes four calls at once, the third as a reader; an error if they run in another order
//	try NAME          acquires and releases another lock
//	peek              reads the value of the lock without acquiring it
//	listen PATH       creates the file when the lease notifies its work of its end
//	max-hold SECONDS  sets the longest time of later jobs
//	period PERIOD     sets the period of later jobs, instead of ever
//	job waits         runs a job that prints "started", and returns without an error when it is asked to stop
//	job sleeps        runs a job of 3 s that prints "started", and does not use its lease
//	lead              prints "started", leads until it is asked to step down, and ends in its second term
//
// The flag -driver names the command line of a further driver, which the test TestDriver runs.
package conformance
