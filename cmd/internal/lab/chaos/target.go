package chaos

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Target is a cluster into which faults can be injected. Its methods are called concurrently, but
// the methods that start, kill, shut down, pause and resume a node are never called concurrently
// for the same node. An error from one of those methods aborts the run without a verdict.
type Target interface {
	// Nodes returns the names of all members. The list never changes.
	Nodes() []string
	// Now reads the clock on which Lease.Deadline is measured. The clock must keep running while
	// the machine is suspended.
	Now() time.Duration
	// Faults returns the network between the nodes. It is only used for network faults and for
	// Options.RTT.
	Faults() Network
	// Tree returns the quorum tree of a lock in preorder. It is called while all nodes are running.
	Tree(ctx context.Context, lock string) ([]status.TreeMember, error)

	// StartAll starts all nodes, as Start does.
	StartAll(ctx context.Context) error
	// AwaitMembers waits until every node reports that all members can grant the lock.
	AwaitMembers(ctx context.Context, lock string) error
	// Start starts a node and returns when the node responds. It does not wait for the end of the
	// node's startup wait.
	Start(ctx context.Context, node string) error
	// Kill kills a node with SIGKILL and returns when the node is dead.
	Kill(node string) error
	// Shutdown stops a node gracefully and returns when it has exited, which may take a lease TTL.
	Shutdown(ctx context.Context, node string) error
	// Stop pauses a node with SIGSTOP.
	Stop(node string) error
	// Continue resumes a paused node.
	Continue(node string) error
	// Move assigns a new address to a node that is down. The node uses it from its next start.
	Move(node string) error
	// Check returns an error if a node is not running.
	Check(node string) error
	// Usage measures the resources that a node's process uses.
	Usage(ctx context.Context, node string) (Usage, error)

	// Acquire waits for a lock through the given node until ctx is done. It fails if the node is
	// down or exits during the call.
	Acquire(ctx context.Context, node, lock string) (Lease, error)
	// Grants returns the members whose grants a node has for a lock that it holds, as that node
	// reports them. It fails if the node does not hold the lock.
	Grants(ctx context.Context, node, lock string) ([]string, error)
	// ReadValue reads the value of a lock under that lock. The empty string stands for no value.
	ReadValue(ctx context.Context, node, lock string) (string, error)
	// CompareAndSwap writes next if the value of the lock equals expected. It returns the value that
	// it found. After an error, the write may have happened.
	CompareAndSwap(ctx context.Context, node, lock, expected, next string) (found string, err error)
}

// Network is the part of [lab.Faults] that both relays and packet filters provide. That
// interface documents the methods.
type Network interface {
	Set(from, to string, l lab.Link)
	SetAll(f func(from, to string) lab.Link)
	Isolate(names ...string)
	Heal()
	Break(a, b string)
}

// Lease is a lock that a worker holds. A lease outlives the node that granted it: the worker may
// rely on it until its deadline.
type Lease interface {
	// Deadline returns the time on the target's clock at which the lease expires unless it is
	// renewed. The deadline never decreases.
	Deadline() time.Duration
	// Lost returns a channel that is closed when the lease is lost or its holder is asked to stop.
	Lost() <-chan struct{}
	// Token returns the fencing token, or zero if it has not arrived yet. It does not block.
	Token() uint64
	// Request returns the ID of the request through which the node holds the lock. Consecutive
	// leases of a cached lock have the same request ID.
	Request() string
	// Release releases the lock. It is called once and must not block for long.
	Release()
}

// Usage describes the resources that a process uses.
type Usage struct {
	Bytes       uint64 `json:"bytes"` // The size of the resident set.
	Goroutines  int    `json:"goroutines"`
	Descriptors int    `json:"descriptors"`
}
