package api

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// Node is what the server needs of a node of the cluster.
type Node interface {
	// Lock waits for the lock until ctx is done. It calls waiting, which must not block, when the
	// caller's position in the queue changes.
	Lock(ctx context.Context, name string, opts LockOptions, waiting func(dmutex.Waiting)) (Lease, error)
	// Claim returns the lease that the previous process saved under a ticket. It succeeds only once.
	Claim(ctx context.Context, name, ticket string) (Lease, error)
	// Unclaimed lists the leases that Claim can return. The caller owns the result.
	Unclaimed() []dmutex.Unclaimed
	// Ready returns nil when the node can get locks, else why not. It does not
	// block.
	Ready() error
	// Status fills in all but Version, Ready, Reason, Settings and Holds. It does not block.
	Status() Status
	// Inspect asks all members, until ctx ends at the latest. It fills in all but
	// Summary, Lock and Tree. The caller owns the result.
	Inspect(ctx context.Context) (Snapshot, error)
	// InspectLock does so for one lock.
	InspectLock(ctx context.Context, name string) (Lock, error)
	// Tree returns the places in the tree of a lock, each before those below it, with
	// name and parent. It does not block. The caller owns the result.
	Tree(lock string) []TreeMember
	// Force ends the hold of a lock, or that of this name only, and returns once the
	// holder's node has confirmed it or ctx has ended.
	Force(ctx context.Context, lock, who, hold string) (Forced, error)
}

// LockOptions are the parameters of [Node.Lock].
type LockOptions struct {
	Try    bool   // Fail as soon as another caller is known to hold the lock.
	Brief  bool   // Do not collect spare grants, and allow the node to cache the lock.
	Label  string // Describes the caller to waiters and operators.
	PID    int    // The caller's process ID, or 0.
	Ticket string // Identifies the call to the next process after a restart.
}

// Lease is what the server needs of a [dmutex.Lease].
type Lease interface {
	ID() string
	Hold() string
	Context() context.Context
	Losing() (dmutex.Losing, bool)
	BootDeadline() time.Duration
	Token(ctx context.Context) (uint64, error)
	WasDone(ctx context.Context) (bool, error)
	MarkDone(w, took time.Duration) error
	Unlock() error
	GiveUp()
	SetNote(note []byte)
}

// NodeOf returns a node of the library, which was started with cfg, as the server needs it.
func NodeOf(node *dmutex.Node, cfg *dmutex.Config) Node { return libraryNode{node, cfg} }

type libraryNode struct {
	*dmutex.Node

	cfg *dmutex.Config
}

// Lock implements Node. Most callers hold their locks for a long time, so spare grants are worth
// their messages.
func (n libraryNode) Lock(ctx context.Context, name string, o LockOptions, waiting func(dmutex.Waiting)) (Lease, error) {
	opts := []dmutex.Option{dmutex.WithLabel(o.Label), dmutex.WithPID(o.PID), dmutex.WithTicket(o.Ticket), dmutex.OnWaiting(waiting)}
	if !o.Brief {
		opts = append(opts, dmutex.LongHold())
	}
	mutex := n.Mutex(name, opts...)
	lock := mutex.Lock
	if o.Try {
		lock = mutex.TryLock
	}
	lease, err := lock(ctx)
	if err != nil {
		return nil, err
	}
	return lease, nil
}

// Claim implements Node.
func (n libraryNode) Claim(ctx context.Context, name, ticket string) (Lease, error) {
	lease, err := n.Mutex(name, dmutex.WithTicket(ticket)).Claim(ctx)
	if err != nil {
		return nil, err
	}
	return lease, nil
}

// Status implements Node.
func (n libraryNode) Status() Status {
	status := Status{
		Name: n.Name(), Address: n.Addr(), TTLMS: n.cfg.LeaseTTL.Milliseconds(),
		Members: []Member{}, Lists: listsOf(n.Lists()),
	}
	for _, m := range n.Members() {
		status.Members = append(status.Members, memberOf(m))
	}
	stats := n.Stats()
	status.Stats = map[string]uint64{
		"acquired": stats.Acquired, "lost": stats.Lost,
		"lock_messages": stats.LockMessages, "keepalives": stats.KeepAlives,
		"goroutines": uint64(runtime.NumGoroutine()),
	}
	return status
}

func memberOf(m dmutex.MemberStatus) Member {
	return Member{
		Name: m.Name, Up: m.Up, Self: m.Self, Starting: m.Starting, Differs: m.Differs, Left: m.Left,
		RTTMS: float64(m.RTT) / float64(time.Millisecond), Vote: m.Vote, NoAnswerAt: m.NoAnswerAt,
		Unreachable: m.Unreachable, DownSince: m.DownSince.UTC(), Addr: m.Addr, Version: m.Version, CertExpiry: m.CertExpiry,
	}
}

func listsOf(s dmutex.ListsStatus) Lists {
	lists := Lists{InForce: s.InForce, Summary: s.Summary, Advice: s.Advice, Lists: []List{}}
	for _, l := range s.Lists {
		lists.Lists = append(lists.Lists, List{Members: l.Members, Own: l.Own, InForce: l.InForce, Nodes: append([]string{}, l.Nodes...)})
	}
	return lists
}

// Inspect implements Node.
func (n libraryNode) Inspect(ctx context.Context) (Snapshot, error) {
	info, err := n.Node.Inspect(ctx)
	if err != nil && !errors.Is(err, dmutex.ErrNoQuorum) { // Snapshot.NoQuorum reports that error.
		return Snapshot{}, err
	}
	s := Snapshot{
		Version: Version, Node: info.Node, Members: []Member{}, Silent: []string{}, Locks: []Lock{}, Lists: listsOf(info.Lists),
		Truncated: info.Truncated, Obtainable: info.Obtainable, Majority: info.Majority, Alone: n.cfg.Standalone,
		NoQuorum: err != nil,
	}
	if n.cfg.TLS != nil {
		s.Expires = n.cfg.TLS.Expires()
	}
	for i := range info.Members {
		m := &info.Members[i]
		member := memberOf(m.MemberStatus)
		member.Answered, member.FloorsKnown = m.Answered, m.FloorsKnown
		member.Quarantined, member.QuarantineLeftMS = m.Quarantined, m.QuarantineLeft.Milliseconds()
		member.Sessions, member.Locks, member.Start = m.Sessions, m.Locks, m.Start
		if m.Session != 0 {
			member.Session = strconv.FormatUint(m.Session, 10)
		}
		if !m.Started.IsZero() {
			member.StartedAt = m.Started.UTC().Format(time.RFC3339)
		}
		if !m.Answered && (!m.Left || s.NoQuorum) { // one that has left knows of no lock, which matters only without a majority
			s.Silent = append(s.Silent, m.Name)
		}
		s.Members = append(s.Members, member)
	}
	for i := range info.Locks {
		s.Locks = append(s.Locks, lockOf(&info.Locks[i]))
	}
	return s, nil
}

// InspectLock implements Node.
func (n libraryNode) InspectLock(ctx context.Context, name string) (Lock, error) {
	info, err := n.Node.InspectLock(ctx, name)
	if err != nil && !errors.Is(err, dmutex.ErrNoQuorum) { // Missing and Obtainable say that
		return Lock{}, err
	}
	return lockOf(&info), nil
}

// Tree implements Node.
func (n libraryNode) Tree(lock string) []TreeMember {
	places := []TreeMember{}
	for _, p := range n.TreeMembers(lock) {
		places = append(places, TreeMember{Name: p.Name, Parent: p.Parent})
	}
	return places
}

// Force implements Node.
func (n libraryNode) Force(ctx context.Context, lock, who, hold string) (Forced, error) {
	var opts []dmutex.ForceOption
	if hold != "" {
		opts = append(opts, dmutex.IfHold(hold))
	}
	forced, err := n.ForceUnlock(ctx, lock, who, opts...)
	if err != nil {
		return Forced{}, err
	}
	return Forced{Lock: forced.Lock, Node: forced.Node, ID: forced.ID, Hold: forced.Hold}, nil
}

// lockOf has empty lists where the library has none, so that JSON has no null.
func lockOf(l *dmutex.LockInfo) Lock {
	lock := Lock{
		Name: l.Name, Waiters: []Waiter{}, Waiting: l.Waiting, Obtainable: l.Obtainable,
		Missing: append([]string{}, l.Missing...), Enough: append([]string{}, l.Enough...), Path: append([]string{}, l.Path...),
	}
	if h := l.Holder; h != nil {
		lock.Holder = &Holder{
			Node: h.Node, Holds: h.Holds, Label: h.Label, PID: h.PID, SinceMS: h.Since.Milliseconds(),
			RemainingMS: h.Remaining.Milliseconds(), KeptMS: h.Kept.Milliseconds(), Token: h.Token, Rule: h.Rule, Granted: append([]string{}, h.Granted...),
			KnownFrom: h.KnownFrom, ID: h.ID, Hold: h.Hold,
		}
	}
	for _, w := range l.Waiters {
		lock.Waiters = append(lock.Waiters, Waiter{
			Position: w.Position, Node: w.Node, Label: w.Label, PID: w.PID, SinceMS: w.Since.Milliseconds(), Local: w.Local, ID: w.ID,
		})
	}
	return lock
}
