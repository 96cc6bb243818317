package server

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/proxy"
	"github.com/treequorum/dmutex/dmutex/x/wire"
)

// Node is the part of a [dmutex.Node] that serves the calls without a lease.
type Node interface {
	Init(ctx context.Context) error
	Ready() error
	Status() status.Node
	Inspect(ctx context.Context, lock string) (status.Cluster, error)
	InspectLock(ctx context.Context, name string) (status.Lock, error)
	ForceUnlock(ctx context.Context, lock, leaseID, who string) (wire.Forced, error)
	RequestStepDown(ctx context.Context, lock, leaseID, who, successor string) error
	PeekValue(ctx context.Context, name string) (dmutex.Value, error)
	ListValues(ctx context.Context, prefix, after string) (wire.ValueList, error)
	Job(ctx context.Context, name string) (status.Job, error)
	Jobs(ctx context.Context) ([]status.Job, error)
	Now() time.Time
}

// NodeOf returns the Node of a running node.
func NodeOf(n *dmutex.Node) Node { return runningNode{n} }

// runningNode gives the calls of a [dmutex.Node] the form of the HTTP API.
type runningNode struct{ *dmutex.Node }

func (n runningNode) Inspect(ctx context.Context, lock string) (status.Cluster, error) {
	return proxy.Of(n.Node).Inspect(ctx, lock)
}

func (n runningNode) InspectLock(ctx context.Context, name string) (status.Lock, error) {
	return n.Mutex(name).Inspect(ctx)
}

func (n runningNode) ForceUnlock(ctx context.Context, lock, leaseID, who string) (wire.Forced, error) {
	return proxy.Of(n.Node).ForceUnlock(ctx, lock, leaseID, who)
}

func (n runningNode) RequestStepDown(ctx context.Context, lock, leaseID, who, successor string) error {
	return n.Mutex(lock).RequestStepDown(ctx, dmutex.UnlockRequest{LeaseID: leaseID, By: who, Successor: successor})
}

func (n runningNode) PeekValue(ctx context.Context, name string) (dmutex.Value, error) {
	return n.Mutex(name).Peek(ctx)
}

func (n runningNode) ListValues(ctx context.Context, prefix, after string) (wire.ValueList, error) {
	return proxy.Of(n.Node).ListValues(ctx, prefix, after)
}

func (n runningNode) Job(ctx context.Context, name string) (status.Job, error) {
	return n.Mutex(name).Job(ctx)
}

func (n runningNode) Jobs(ctx context.Context) ([]status.Job, error) {
	jobs := []status.Job{} // A nil slice would be encoded as null.
	for job, err := range n.Node.Jobs(ctx, "") {
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, job)
	}
	return jobs, nil
}
