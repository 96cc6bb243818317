// Package dmutex is a distributed mutex that needs nothing but its own peers.
//
// Every node of a cluster lists the same members. To lock a name, a node asks one
// root-to-leaf path of the members, laid out as a binary tree. A short lock without a fencing token
// takes one round trip and log n messages each way. A lease that lasts longer than a third of the
// lease TTL contacts all members. Members that fail are replaced by the paths below them.
//
//	n, err := dmutex.Start(cfg)
//	defer n.Close(context.Background()) // a context that has ended would not wait
//	lease, err := n.Mutex("dns/example.com").Lock(ctx)
//	defer lease.Unlock() // also after a panic
//
// # What holds
//
//   - At most one node of the cluster holds a lock at a time, through crashes,
//     restarts, pauses, partitions, and lost, late and doubled messages, as long as
//     the rate of every clock stays within [Config].MaxClockDrift of real time, at most one process
//     runs under a node name, and members are added or removed one at a time. The clock of a paused
//     virtual machine may stop, which violates the first condition.
//   - A holder keeps its lock for as long as its node runs and can reach a quorum.
//     When it cannot, the lease's context ends before anybody else gets the lock.
//   - [Lease.Token] returns a fencing token that rises from lease to lease. Its documentation
//     describes two limits that apply after members have restarted.
//   - No waiter is starved. Requests of nodes are served by their timestamps; the
//     callers of one node stand behind one request, first come first served.
//
// # What does not
//
// A lease lock cannot stop a process that has lost its lock without noticing, for
// instance one that was paused between a check and a write. It protects a resource only
// as far as the rates of clocks hold, so let the resource check the token where it
// can.
//
// # Starting and stopping
//
// A member keeps its state in memory. After a start it grants nothing for
// LeaseTTL x (1 + MaxClockDrift), because it cannot know what it granted before; the
// others keep working meanwhile. In a cluster that starts as a whole, Lock waits for that
// time. On Linux, with [Config].StateDir, a member that is closed and started again within 0.9
// times the lease TTL continues where it stopped.
//
// # Strangers
//
// Without [Config].TLS everybody who reaches a member's port can take every lock. With it,
// connections are mutual TLS 1.3, and a node speaks under the name and in the role of its
// certificate only. [Config.LoadKeys] reads the certificates from the directory that
// "dmutex keygen" creates for a node, and [TLS.Reload] replaces them while the node runs. Nodes with
// certificates are trusted. A malicious member can break these guarantees.
//
// # Looking in
//
// [Node.Inspect] and [Node.InspectLock] show the state of locks. From any node, they report who
// holds and who waits for a lock, which members are unreachable, and which must return before
// it can be acquired. [Node.ForceUnlock] has a holder end its hold. None of these calls can
// give a lock to two holders. [Config].Events tells a listener what happens at a node,
// [Node.Collector] counts it. [Lease.ID] names a request for a lock as the logs, events and
// inspections of all nodes do.
//
// # In one process
//
// Several nodes can live in one process. The package starts no process, writes to
// nothing but its log and [Config].StateDir, and reads no environment.
package dmutex
