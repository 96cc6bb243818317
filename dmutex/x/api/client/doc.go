// Package client makes the calls of an agent's HTTP API, for dmutex.Connect and for the commands of
// the dmutex program. It is not covered by the compatibility promise of package dmutex. Other
// programs use dmutex.Connect.
//
// # Leases
//
// [Client.Lock] returns a [Lease], which renews itself until it is unlocked or lost. It survives a
// clean restart of an agent that has a state directory. Its context is canceled at the moment at
// which another program may acquire the lock, so check [Lease.Remaining] before each step that
// cannot be interrupted. A process can be paused right after such a check. Only a fencing token
// protects against that: see [Lease.Token].
//
// A lease has the members' TTL, which is 15 seconds by default. [Options.TTL] gives it a shorter
// TTL, so that another program takes over sooner.
//
// # Several agents
//
// [Config.Addr] may list several agents, or a name with several IP addresses. A [Client] prefers an
// agent on its own host, and orders the others at random, so that callers spread over them. Before
// a call, it asks one agent after another whether it is ready, and waits 200 ms for each. The call
// itself goes to only one agent. If that agent fails, an acquisition turns to the next agent, and
// loses its place in the queue. That happens:
//
//   - at once if the agent refuses the connection or is shutting down
//   - after 3 seconds if the agent is silent
//   - within 2 seconds after the agent has noticed that it has no quorum
//
// A waiter returns to the agent on its own host as soon as that agent is ready again. If it has
// acquired the lock by then, its lease stays with the remote agent. No agent then reports that
// lease at /leaderz.
//
// All calls under a lease go to the socket, or the IP address and port, that granted it. If that
// agent stays down, the lease ends at its deadline. Each IP address must therefore belong to one
// agent, and not to a load balancer.
//
// [Client.Watch] turns to the next agent after a failure. [Client.Value],
// [Client.SetValue] and [Client.ForgetJob] begin with an acquisition. Any other call is sent once.
// A write of a value never takes effect twice.
//
// # Rotating credentials
//
// A [Client] follows [Config.TokenFile] and [Config.CAFile]. While a file is missing or invalid,
// its previous content remains in use. If the new API token is unknown to an agent, or lacks the
// role or the prefix for a call, the Client tries up to three previous ones. If the new CAs reject
// an agent, the Client tries those that have verified that agent last. If neither the new nor the
// previous content is valid for the agent, the error matches [ErrRotating].
//
// # Semaphores, readers, several locks and leaders
//
// [Options.Limit] admits a number of callers at a time, and [Options.Shared] admits any number of
// readers or one writer. [Client.LockAll] acquires several locks without the risk of a deadlock. To
// elect a leader, let each candidate call Lock with its address as [Options.Label]. Followers find
// the leader with [Client.Watch].
//
// # Values and jobs
//
// Each lock has a small durable [status.Value], which only its holder can change: see
// [Client.SetValue] and [Lease.SetValue]. [Options.Job] and [Lease.FinishJob] record the runs of
// a job.
//
// [Lease.Delegate] lets other processes use the value under the holder's lease.
//
// # Supervising a command
//
// A program that runs a command under a lock, as "dmutex lock" does, sets [Options.Process] and
// calls [Lease.Register]. If the agent can see these processes, it keeps the lease for as long as
// the command runs, and releases it as soon as all of the processes have exited.
//
// The HTTP protocol is documented in docs/reference/HTTP-REFERENCE.md in the repository.
package client
