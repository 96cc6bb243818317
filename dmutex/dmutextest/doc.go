// Package dmutextest runs clusters of dmutex nodes inside a test and injects faults into them. It
// can delay, drop and corrupt traffic, partition nodes in one or both directions, kill and restart
// nodes, and wipe or fill their disks. Use it to check that your program stops working when it
// loses a lock.
//
//	c := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 3})
//	lease, err := c.Node("n01").Mutex("report").Lock(ctx)
//	c.Isolate("n01")
//	<-lease.Context().Done()
//
// [NewMemory] starts a cluster on an in-memory network. Inside a [testing/synctest] bubble it runs
// in virtual time, so leases expire without real waiting. [New] starts a cluster on real sockets.
package dmutextest
