package dmutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/wire"
	"github.com/treequorum/dmutex/node/value"
)

// MaxValueBytes is the maximum size of a value's data.
const MaxValueBytes = value.MaxData

// Value is the small durable value of a lock. Only the lock's holder can write it. The zero Value
// stands for a lock that has no value.
//
// Values work only if the members have a [Config].StateDir. That includes a standalone node.
type Value struct {
	// Data has at most [MaxValueBytes] bytes. Writing empty data deletes the value.
	Data []byte
	// Expires is when the value is deleted, by the members' time; see [Node.Now]. The zero time
	// means that the value never expires, and so does any time after the year 2116.
	//
	// A cluster stores at most 100,000 values. While all voters are up, a name frees its place about
	// a minute after its value is deleted, or half an hour after the value has expired.
	Expires time.Time
}

func valueOf(v value.Value) Value {
	switch {
	case v.Data == "":
		return Value{}
	case v.Expires == 0:
		return Value{Data: []byte(v.Data)}
	}
	return Value{Data: []byte(v.Data), Expires: time.Unix(0, v.Expires)}
}

// stored converts a value to the form that the core uses.
func (v Value) stored() value.Value {
	switch {
	case len(v.Data) == 0 || v.Expires.IsZero() || !v.Expires.Before(time.Unix(0, value.Never)):
		return value.Value{Data: string(v.Data)}
	case !v.Expires.After(time.Unix(0, 0)): // The value has expired long ago.
		return value.Value{}
	}
	return value.Value{Data: string(v.Data), Expires: v.Expires.UnixNano()}
}

// Update replaces the lock's value with the result of f, which receives the current value. It
// blocks until a majority of the members has synced the result to disk. The first Update of a lease
// usually takes two round trips, and each further one takes one.
//
// Once Update has returned nil, every later holder finds the new value or a later one until it
// expires, whatever crashes or reboots. That assumes that a majority of the members keeps its state
// directories. After an error, the write may or may not have happened. The next successful Update
// or [Lease.Value] shows which is the case, and that outcome is final.
//
// Update calls f at most once, on the caller's goroutine. The function owns its argument, and
// Update copies the result. Act on the value that f received only after Update has returned nil,
// because it may stem from a failed write that later disappears. The updates of one lease run one
// at a time, so f must not call Update or Value.
//
// If ctx ends first, the error matches ctx's error. If the lease ends first, the error is a
// [LostError], [ErrNotHeld] or [ErrClosed]. The other errors are [ErrValueTooLarge],
// [ErrStoreFull], [ErrNoStateDir], [ErrDiskFailed],
// [ErrClocksDisagree] and [ErrNoQuorum]. The lock stays held after these errors.
//
// Only an exclusive lease has a value. On a [Shared] lease or the slot of a [Semaphore], Update and
// Value return [ErrInvalidUse]. Use [Node.PeekValue] to read the value without the lock.
func (l *Lease) Update(ctx context.Context, f func(old Value) Value) error {
	return l.update(ctx, value.SpaceUser, f)
}

// Value returns the lock's value, or the zero Value if it has none. The caller owns the result.
//
// Value is a [Lease.Update] that changes nothing, and it blocks and fails in the same way. Once
// either has succeeded, Value needs no further messages.
func (l *Lease) Value(ctx context.Context) (Value, error) {
	// Writing the value back keeps any later read from finding an older one.
	var current Value
	if err := l.Update(ctx, func(old Value) Value { current = old; return old }); err != nil {
		return Value{}, err
	}
	return current, nil
}

// Update acquires the named lock, calls [Lease.Update], and releases the lock. To leave the value
// as it is, f returns its argument. Returning the zero Value deletes the value. Update returns the
// errors of [Mutex.Lock] and of Lease.Update, and [ErrInvalidUse] with the option [Shared].
//
// Inside [Node.Do] or [Node.DoOnce] of the same lock, Update fails with [ErrDeadlock]. Call
// Lease.Update on the lease from [LeaseFrom] instead.
func (n *Node) Update(ctx context.Context, name string, f func(old Value) Value, opts ...Option) error {
	return n.Mutex(name, opts...).update(ctx, value.SpaceUser, f)
}

// PeekValue returns the value of the named lock without acquiring the lock, or the zero Value if it
// has none. It blocks until a majority of the members has answered, or for about 3 seconds if too
// few are up, and for one lease TTL at most. The caller owns the result.
//
// The result reflects every Update that returned nil before the call. It may also show a write that
// has not finished and later vanishes. Use PeekValue to display a value, and [Node.Update] to act
// on one.
//
// The errors are [ErrInvalidName], [ErrNoQuorum], [ErrOverloaded], [ErrNoStateDir],
// [ErrClocksDisagree], [ErrClosed], and the error of ctx.
func (n *Node) PeekValue(ctx context.Context, name string) (Value, error) {
	if err := checkName("lock name", name, MaxLockNameBytes); err != nil {
		return Value{}, err
	}
	page, err := n.scan(ctx, value.Query{Space: value.SpaceUser, Lock: name})
	if err != nil || len(page.Records) == 0 {
		return Value{}, err
	}
	return valueOf(page.Records[0].Value), nil
}

// ListValues returns one page of the values whose names begin with prefix, without their data. The
// page begins after the name after, which is empty for the first page and the previous page's Next
// otherwise. Only an empty Next marks the last page. The caller owns the result.
//
// ListValues acquires no lock, and blocks and fails like [Node.PeekValue]. The pages are not a
// snapshot, but they contain each value that exists during the whole listing exactly once.
func (n *Node) ListValues(ctx context.Context, prefix, after string) (wire.ValueList, error) {
	for _, name := range []string{prefix, after} {
		if err := checkName("lock name", cmp.Or(name, "-"), MaxLockNameBytes); err != nil {
			return wire.ValueList{}, err
		}
	}
	queries := []value.Query{{After: max(prefix, after)}}
	if after < prefix { // The page after the prefix lacks the value whose name is the prefix.
		queries = slices.Insert(queries, 0, value.Query{Lock: prefix})
	}
	list := wire.ValueList{Values: []status.ValueInfo{}}
	for _, query := range queries {
		page, err := n.scan(ctx, query)
		if err != nil {
			return wire.ValueList{}, err
		}
		for _, r := range page.Records {
			if strings.HasPrefix(r.Lock, prefix) {
				info := status.ValueInfo{Name: r.Lock, Size: len(r.Data), Expires: wallTime(r.Expires)}
				list.Values = append(list.Values, info)
			}
		}
		if strings.HasPrefix(page.Next, prefix) {
			list.Next = page.Next
		}
	}
	return list, nil
}

// wallTime converts nanoseconds since the Unix epoch to a time in UTC, and zero to the zero time.
func wallTime(nanoseconds int64) time.Time {
	if nanoseconds == 0 {
		return time.Time{}
	}
	return time.Unix(0, nanoseconds).UTC()
}

// Now returns the members' time, by which values expire. It is the time that the wall clocks of a
// majority of the members have reached, so a minority of wrong clocks does not affect it. Now does
// not wait for the network. It returns this machine's time if no majority has answered within the
// last lease TTL, or if the clocks of the members that have answered disagree. An Update that sets a
// new expiry fails in both cases, so call Now inside the function that you pass to Update.
// A resting client continues from the clocks that the members last reported; see [Node.Status].
func (n *Node) Now() time.Time {
	now, _ := n.membersTime()
	return now
}

// membersTime implements [Node.Now], and also reports why the members' time is unknown, if it is.
func (n *Node) membersTime() (now time.Time, failure value.Failure) {
	var nanoseconds int64
	n.step(func(l *loop) { nanoseconds, failure = l.core.Values().Time(l.now) })
	if failure != 0 {
		return n.cfg.hooks.Wall(), failure
	}
	return time.Unix(0, nanoseconds), 0
}

// update acquires the lock, updates one of its values, and releases the lock.
func (m *Mutex) update(ctx context.Context, space value.Space, f func(Value) Value) error {
	if err := m.opts.checkValue(m.name, space); err != nil {
		return err
	}
	lease, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = lease.Unlock() }() // A write that has finished stands, even if the lease is lost.
	return lease.update(ctx, space, f)
}

// checkValue returns an error unless a lease of this kind may use the lock's value in the space.
func (k kind) checkValue(lock string, space value.Space) error {
	holder := "a reader"
	switch {
	case k == kind{}:
		return nil
	case k.limit > 0:
		holder = "the holder of a slot"
	}
	if space == value.SpaceJob {
		return fmt.Errorf("%w: %s of lock %q cannot run a job once, "+
			"because other holders could run it at the same time: acquire the lock exclusively",
			ErrInvalidUse, holder, lock)
	}
	return fmt.Errorf("%w: %s of lock %q cannot use its value, because only an exclusive lease has one: "+
		`read the value without the lock (Node.PeekValue, or "dmutex value NAME"), or acquire the lock exclusively`,
		ErrInvalidUse, holder, lock)
}

// valueQueue serializes the updates of one lease, because the core accepts one operation at a time.
type valueQueue struct {
	turn    limiter           // holds an element while an update runs
	results chan value.Result // receives the result of each operation from the loop
	// whether a result is still to be received; only the update that has the turn uses this field
	outstanding bool
}

// valueQueue returns the lease's queue. It is created on first use, to keep Lock cheap.
func (l *leaseState) valueQueue() *valueQueue {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.updates == nil {
		l.updates = &valueQueue{turn: make(limiter, 1), results: make(chan value.Result, 1)}
	}
	return l.updates
}

// update implements [Lease.Update] for either of the lock's values.
func (l *leaseState) update(ctx context.Context, space value.Space, f func(Value) Value) error {
	return l.modify(ctx, space, func(old Value) (*Value, error) { return new(f(old)), nil })
}

// modify reads a value, and writes the result of f. If that result is nil, modify writes nothing,
// and returns the error of f. The value that f received is then only tentative.
func (l *leaseState) modify(ctx context.Context, space value.Space, f func(Value) (*Value, error)) error {
	if err := l.checkValue(l.name, space); err != nil {
		return err
	}
	q := l.valueQueue()
	if !q.turn.acquire(ctx, l.ended) {
		return l.interrupted(ctx)
	}
	defer q.turn.release()
	if q.outstanding { // The previous caller has given up, but its operation continues.
		if _, ok := l.await(ctx, q); !ok {
			return l.interrupted(ctx)
		}
	}
	old, err := l.operate(ctx, q, func(loop *loop) bool { return loop.core.Values().Read(loop.now, l.id.Call, space) })
	if err != nil {
		return err
	}
	result, err := f(valueOf(old))
	if result == nil {
		return err
	}
	next := result.stored()
	if len(next.Data) > MaxValueBytes {
		return fmt.Errorf("%w: %d bytes for lock %q, but at most %d fit: "+
			"store the data elsewhere, and a reference to it here",
			ErrValueTooLarge, len(next.Data), l.name, MaxValueBytes)
	}
	write := func(loop *loop) bool { return loop.core.Values().Write(loop.now, l.id.Call, space, next) }
	_, err = l.operate(ctx, q, write)
	return err
}

// operate starts a read or a write in the core, and waits for its result.
func (l *leaseState) operate(ctx context.Context, q *valueQueue, start func(*loop) bool) (value.Value, error) {
	if ctx.Err() != nil {
		return value.Value{}, l.interrupted(ctx)
	}
	// The core still holds an overdue lease that has ended, but its holder must not write.
	if !l.node.step(func(loop *loop) { q.outstanding = !l.hasEnded() && start(loop) }) {
		<-l.node.done // The node ends all leases while it stops.
	}
	if !q.outstanding {
		return value.Value{}, l.endError()
	}
	result, ok := l.await(ctx, q)
	switch {
	case !ok:
		return value.Value{}, l.interrupted(ctx)
	case result.Failure == value.Conflict:
		l.refresh() // The step that reported the conflict also ends the lease.
		return value.Value{}, l.endError()
	}
	return result.Value, l.node.valueError(l.name, &result)
}

// await waits for the result of the outstanding operation. It reports false if ctx or the lease
// ends first.
func (l *leaseState) await(ctx context.Context, q *valueQueue) (value.Result, bool) {
	select {
	case result := <-q.results:
		q.outstanding = false
		return result, true
	case <-ctx.Done():
	case <-l.ended:
	}
	return value.Result{}, false
}

// interrupted returns the error of an update whose context or lease has ended.
func (l *leaseState) interrupted(ctx context.Context) error {
	if l.hasCause() {
		return l.endError()
	}
	return fmt.Errorf("dmutex: the context ended before a majority of the members had confirmed "+
		"the value of lock %q: %w", l.name, contextError(ctx))
}

// scan reads one page of records from a majority of the members, without any lock.
func (n *Node) scan(ctx context.Context, query value.Query) (value.Result, error) {
	results := make(chan value.Result, 1)
	startScan := func(l *loop) { l.scans[l.core.Values().Scan(l.now, query)] = results }
	if n.scans.acquire(ctx, n.stopped) && n.step(startScan) {
		select {
		case page := <-results:
			return page, n.valueError(query.Lock, &page)
		case <-ctx.Done():
		case <-n.stopped:
		}
	}
	if err := cmp.Or(n.Err(), n.crowdedOut(ctx.Err())); err != nil {
		return value.Result{}, err
	}
	return value.Result{}, fmt.Errorf("dmutex: the context ended before a majority of the members had answered: %w",
		contextError(ctx))
}

// valueError converts the failure of an operation on the values of a lock, or of all locks if the
// name is empty. It returns nil if the operation has succeeded.
func (n *Node) valueError(lock string, r *value.Result) error {
	members := commas(r.Members)
	switch r.Failure {
	case 0:
		return nil
	case value.NoDirectory:
		return fmt.Errorf("%w (%s): values and the records of jobs need one, so set Config.StateDir on every member, "+
			`or the setting "state" on every agent`, ErrNoStateDir, members)
	case value.DiskFailed:
		return fmt.Errorf("%w (%s): check the warnings in the status of these members", ErrDiskFailed, members)
	case value.Full:
		return fmt.Errorf("%w (%s), so there is no room for the new name %q: "+
			`delete values or jobs that are no longer needed; "dmutex values" and "dmutex jobs" list them`,
			ErrStoreFull, members, lock)
	case value.ClocksDisagree:
		return fmt.Errorf("%w, so the expiry of a value cannot be determined: synchronize the clocks of the members",
			ErrClocksDisagree)
	case value.NoQuorum:
		if err := n.crowdedOut(nil); err != nil {
			return err
		}
		err := n.absentMembers()
		err.Lock = lock
		return err
	default:
		return errors.New("dmutex: the members refused the value as invalid: run the same version on all nodes")
	}
}
