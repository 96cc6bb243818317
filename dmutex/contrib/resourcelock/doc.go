// Package resourcelock runs the leader election of Kubernetes controllers on dmutex. It implements
// resourcelock.Interface of client-go, which controller-runtime accepts as the manager's option
// LeaderElectionResourceLockInterface. The leader then survives an outage of the API server, and
// the candidates may run in different Kubernetes clusters.
//
// [New] takes a [dmutex.Locker], which embeds a node or uses agents:
//
//	lock, err := resourcelock.New(locks, resourcelock.Config{Name: "billing/operator"})
//	...
//	manager, err := ctrl.NewManager(restConfig, ctrl.Options{
//		LeaderElection:                      true,
//		LeaderElectionResourceLockInterface: lock,
//	})
//
// # How it works
//
// The elector of client-go keeps its own time. A leader continues for up to RetryPeriod plus
// RenewDeadline after its last renewal, and the other candidates wait for LeaseDuration. Holding a
// dmutex lock for the whole term would therefore be wrong: a partitioned leader loses that lock
// seconds before its elector stops it. Instead, the election record is the durable value of the
// lock, and each write is a compare-and-swap, as it is for a Kubernetes Lease. The lock is held
// only during a write, and with a short TTL, so a candidate that dies in a write blocks the record
// for 6.6 seconds at most with the default [Config].Timeout. The members need state directories.
//
// # Guarantee
//
// Two electors never lead at the same time, whatever the network does, under these conditions:
//
//   - LeaseDuration, rounded down to whole seconds, exceeds the sum of RenewDeadline, RetryPeriod
//     and [Config].Timeout. The defaults of controller-runtime and of this package leave one second
//     for the work to stop.
//   - Each candidate has its own identity.
//   - No leader is paused for longer than that margin. The elector does not notice a pause, and it
//     provides no fencing token. Use a dmutex lock directly if you need protection from pauses.
//   - With ReleaseOnCancel, the program stops its work before it cancels the elector. The manager
//     of controller-runtime does that.
//
// Coordinated leader election is not supported, because its coordinator reads only Leases.
package resourcelock
