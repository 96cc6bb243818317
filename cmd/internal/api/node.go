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
	// Lock waits for the lock until ctx ends; with hello.Try it gives up once somebody else is
	// known to have it. It calls waiting, which does not block and may be nil, when its place in the queue changes.
	Lock(ctx context.Context, name string, hello Hello, waiting func(dmutex.Waiting)) (Lease, error)
	// Claim returns the lease that the former process has left under a ticket, once.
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

// Lease is what the server needs of a [dmutex.Lease].
type Lease interface {
	ID() string
	Hold() string
	Context() context.Context
	Losing() (dmutex.Losing, bool)
	BootDeadline() time.Duration
	Remaining() time.Duration
	Keep(d time.Duration) error
	Token(ctx context.Context) (uint64, error)
	WasDone(ctx context.Context) (bool, error)
	MarkDone(w, took time.Duration) error
	Unlock() error
	GiveUp()
	SetNote(note []byte)
}

// Processes tells whether a caller's processes live.
type Processes interface {
	// Alive reports whether process pid, started at start, runs and is no zombie.
	Alive(pid int, start uint64) bool
	// StartTime returns the start time of a process, 0 when it cannot be seen.
	StartTime(pid int) uint64
	// GroupAlive reports whether any process of the group runs.
	GroupAlive(group int, leaderStart uint64) bool
	// HasChild reports whether any child of process pid runs.
	HasChild(pid int) bool
}

// NodeOf returns a node of the library, which was started with cfg, as the server needs it.
func NodeOf(node *dmutex.Node, cfg *dmutex.Config) Node { return libraryNode{node, cfg} }

type libraryNode struct {
	*dmutex.Node

	cfg *dmutex.Config
}

// Lock implements Node. Commands hold their locks for long, so that spare
// grants are worth their messages.
func (n libraryNode) Lock(ctx context.Context, name string, hello Hello, waiting func(dmutex.Waiting)) (Lease, error) {
	opts := []dmutex.Option{dmutex.WithLabel(hello.Label), dmutex.WithPID(hello.PID), dmutex.OnWaiting(waiting)}
	if !hello.Brief {
		opts = append(opts, dmutex.LongHold())
	}
	if ticket := ticketOf(name, hello); ticket != "" {
		opts = append(opts, dmutex.WithTicket(ticket))
	}
	mutex := n.Mutex(name, opts...)
	lock := mutex.Lock
	if hello.Try {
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

// waitingFacts is what the library knows of a lock that a caller waits for.
func waitingFacts(w dmutex.Waiting) Facts {
	return Facts{
		Lock: w.Lock, ID: w.ID, Ahead: w.Ahead, Holder: w.Holder, Holds: w.Holds, Label: w.Label, PID: w.PID, SinceMS: w.Since.Milliseconds(),
		Missing: w.Missing, Starting: w.Starting,
	}
}

// ErrorOf gives an error of the library the code that programs go by.
func ErrorOf(err error) *Error {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure
	}
	failure := &Error{Code: CodeInternal, Message: err.Error()}
	var busy *dmutex.BusyError
	var noQuorum *dmutex.NoQuorumError
	var differ *dmutex.PeersDifferError
	switch {
	case errors.As(err, &busy):
		failure.Code = CodeBusy
		// Without the context's error, which says nothing to people.
		failure.Message, failure.Facts = (&dmutex.BusyError{Waiting: busy.Waiting}).Error(), waitingFacts(busy.Waiting)
	case errors.As(err, &noQuorum):
		failure.Code, failure.Missing, failure.Starting = CodeNoQuorum, noQuorum.Missing, noQuorum.Starting
		failure.Message = (&dmutex.NoQuorumError{
			Lock: noQuorum.Lock, Missing: noQuorum.Missing, Starting: noQuorum.Starting, Members: noQuorum.Members,
		}).Error()
	case errors.Is(err, dmutex.ErrHolderSilent):
		failure.Code = CodeHolderSilent
	case errors.Is(err, dmutex.ErrNotHeld):
		failure.Code = CodeNotHeld
	case errors.As(err, &differ):
		failure.Code = CodePeersDiffer
		failure.Message = (&dmutex.PeersDifferError{Peers: differ.Peers}).Error()
	case errors.Is(err, dmutex.ErrOverloaded):
		failure.Code = CodeOverloaded
	case errors.Is(err, dmutex.ErrInvalidName):
		failure.Code = CodeInvalidName
	case errors.Is(err, dmutex.ErrClosed):
		failure.Code = CodeClosed
	case errors.Is(err, context.DeadlineExceeded): // it came in the instant in which the wait was over
		failure.Code = CodeBusy
	}
	return failure
}
