package chaos

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

// Target is a cluster that can be hurt. Its methods are called by several
// goroutines, but for one node those that start, end, stop and continue it never at
// the same time. An error of one of these ends the run: what a target cannot do says
// nothing about locks.
type Target interface {
	// Nodes are the names of all members. It is always the same list.
	Nodes() []string
	// Now reads the clock of Lease.Deadline. It must not stand still while the
	// machine sleeps.
	Now() time.Duration
	// Faults is the network between the nodes.
	Faults() dmutextest.Faults
	// Root returns the member at the root of the lock's tree.
	Root(lock string) (string, error)

	// Start starts a node that does not run. It returns when the node runs, which
	// need not have been granted anything yet.
	Start(ctx context.Context, node string) error
	// Kill ends a node without a word (SIGKILL) and returns when it is dead.
	Kill(node string) error
	// Shutdown asks a node to end, and returns when it has, which may take T.
	Shutdown(ctx context.Context, node string) error
	// Stop has a node stand still (SIGSTOP), Continue has it go on.
	Stop(node string) error
	Continue(node string) error
	// Move has a node that does not run listen at another address from its next start.
	Move(node string) error
	// Check returns an error when a node that is to run does not.
	Check(node string) error
	// Usage measures what a node's process uses.
	Usage(ctx context.Context, node string) (Usage, error)

	// Acquire waits for the lock at a node until ctx ends. It fails when the node
	// does not run, or ends.
	Acquire(ctx context.Context, node, lock string) (Lease, error)
}

// Lease is a lock that was acquired. A lease outlives its node: who works under it
// goes by Deadline.
type Lease interface {
	// Deadline is when the lock is over if nothing more is heard, on the target's
	// clock, as far as the worker was told. It only moves up.
	Deadline() time.Duration
	// Lost is closed when the worker is told that the lock is lost, or to end soon.
	Lost() <-chan struct{}
	// Token returns the fencing token, 0 while there is none. It does not block.
	Token() uint64
	// Release gives the lock back. It does not wait for long, and is called once.
	Release()
}

// RequestLease is a Lease that names the request by which its node has the lock, as dmutex.Lease.ID does.
type RequestLease interface {
	Lease
	Request() string
}

// Usage is what a process uses.
type Usage struct {
	Bytes       uint64 `json:"bytes"` // of memory (resident set)
	Goroutines  int    `json:"goroutines"`
	Descriptors int    `json:"descriptors"`
}
