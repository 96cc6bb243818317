package redis

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
)

const (
	// lookLabel is that of a door which takes a lock only to see that it is free. Members answer too few inspections for that.
	lookLabel = "redis: looks whether it is free"
	// maxDoubts is how often a lock is asked for again when somebody is before us who may not hold it, or a try was spent on
	// finding a member silent. After that the answer stands: a holder may have died before it could tell.
	maxDoubts = 2
	// errAgain ends a run whose facts are out of date. A client sees it only when no time is left for another.
	errAgain = replyError("TRYAGAIN the command could not be done within the cluster's ttl")
)

// client is whom a command is for.
type client struct {
	addr, name string
	db         int
}

func (c client) lockOf(key string) string {
	if c.db == 0 {
		return key
	}
	return fmt.Sprintf("db%d/%s", c.db, key)
}

// transaction is one command or script, with the turn of each of its keys.
type transaction struct {
	client
	store     *store
	keys      []string // sorted
	drafts    []draft  // of these
	came      micros
	now, wall micros // time stands still during a run
	scripted  bool
}

// draft is a key as one run sees and changes it.
type draft struct {
	content
	read, timed, written bool
	facts
}

// facts are what is known of a key. They last from run to run.
type facts struct {
	lock   string
	turn   *turn
	was    content
	lease  *dmutex.Lease   // this door has the lock; if was does not exist, only for this transaction
	holder *dmutex.Waiting // somebody else has it
	free   bool            // nobody had it
	dated  bool            // the holder was asked when it ends
}

func (t *transaction) key(name string) *draft {
	i, _ := slices.BinarySearch(t.keys, name)
	t.drafts[i].read = true
	return &t.drafts[i]
}

// transact calls run until it has seen the keys as they are, makes its changes, and returns its reply. It takes T at most.
func (s *store) transact(ctx context.Context, c client, keys []string, run func(*transaction) any) any {
	ctx, cancel := context.WithTimeout(ctx, s.TTL)
	defer cancel()
	t := &transaction{client: c, store: s, keys: slices.Compact(slices.Sorted(slices.Values(keys))), came: s.now()}
	for _, name := range t.keys {
		f := facts{lock: c.lockOf(name)}
		if err := dmutex.CheckName("this one", f.lock, 1, dmutex.MaxLockNameBytes); err != nil {
			return errorf("ERR a lock has a name of 1 to %d bytes of plain UTF-8; %v", dmutex.MaxLockNameBytes, err)
		}
		turn, leave, err := s.await(ctx, f.lock)
		defer leave()
		if f.turn = turn; err != nil {
			return err
		}
		if k := s.get(f.lock); k != nil {
			f.was, f.lease = k.content, k.lease
		}
		t.drafts = append(t.drafts, draft{facts: f})
	}
	defer t.giveBack()
	for { // a round ends early when it learns of a holder or of the end of a lease, or has had to wait for the cluster
		t.begin()
		reply := run(t)
		_, failed := reply.(error)
		switch err := t.commit(ctx, failed); {
		case err == nil:
			return reply
		case !errors.Is(err, errAgain) && !errors.Is(err, dmutex.ErrBusy) && !ended(err):
			return refusal(err)
		case ctx.Err() != nil:
			return errAgain
		}
	}
}

// begin makes fresh drafts.
func (t *transaction) begin() {
	t.now, t.wall = t.store.now(), micros(time.Now().UnixMicro())
	for i := range t.drafts {
		f := t.drafts[i].facts
		if f.lease != nil && (f.was.exists() && f.was.end <= t.now || f.lease.Context().Err() != nil) { // after a pause Remaining may be zero, and rise again
			if f.was.end <= t.now { // the node may not have noticed yet
				_ = f.lease.Unlock()
			}
			f.was, f.lease = content{}, nil
		}
		t.drafts[i] = draft{content: f.was, facts: f}
	}
}

// giveBack frees the locks that were taken in vain.
func (t *transaction) giveBack() {
	for i := range t.drafts {
		if d := &t.drafts[i]; d.lease != nil && !d.was.exists() {
			_ = d.lease.Unlock()
		}
	}
}

// commit checks what a run took for granted and, unless the run has failed, makes its changes.
func (t *transaction) commit(ctx context.Context, failed bool) error {
	var changed []*draft
	asked := false
	for i := range t.drafts {
		d := &t.drafts[i]
		d.written = d.written && !failed && (d.exists() || d.was.exists())
		if d.lease == nil && d.holder == nil && (d.written || d.read && !d.free) {
			if err := t.ask(ctx, d); err != nil {
				return err
			}
			asked = true
		}
		if d.holder != nil && d.timed && !d.dated {
			d.was.end, d.dated = t.endElsewhere(ctx, d.lock), true
			return errAgain
		}
		if d.written {
			changed = append(changed, d)
		}
	}
	for _, d := range changed {
		if asked && d.exists() && t.store.now()-t.now > (d.end-t.now)/10 { // its TTL must not be used up before the client hears OK
			return errAgain
		}
		if err := t.cover(ctx, d); err != nil {
			return err
		}
	}
	for i, d := range changed {
		switch err := t.store.put(&key{d.content, t.db, d.lease}); {
		case err != nil && i == 0:
			return err
		case err != nil: // too late to run again
			return errorf("ERR only the keys before %q were changed: %v", d.lock, err)
		}
		d.was, d.lease = d.content, nil // the store has it now
	}
	return nil
}

// ask takes the lock of a key that was set, and looks at that of one that was only read. After ErrBusy the facts say who has it.
func (t *transaction) ask(ctx context.Context, d *draft) error {
	options, mark := []dmutex.Option{dmutex.WithLabel(lookLabel)}, ""
	if d.written {
		if t.store.full() {
			return errorf("OOM this agent holds %d keys, which is its limit", maxKeys)
		}
		mark = t.mark(d.value)
		label := fmt.Sprintf("%.*s%s", dmutex.MaxLabelBytes-len(mark), strings.TrimSpace("redis "+t.addr+" "+t.name), mark)
		options = []dmutex.Option{dmutex.WithLabel(label), dmutex.WithTicket(ticket), dmutex.LongHold()}
	}
	if d.turn.refused == nil || d.turn.asked <= t.came {
		d.turn.asked = t.store.now()
		d.lease, d.turn.refused = t.store.tryLock(ctx, t.store.Node.Mutex(d.lock, options...))
	}
	switch busy, isBusy := errors.AsType[*dmutex.BusyError](d.turn.refused); {
	case isBusy && mark != "" && strings.HasSuffix(busy.Label, mark) && busy.Holder != t.store.Node.Name():
		return t.severalAgents(busy)
	case isBusy:
		d.holder, d.was = &busy.Waiting, content{"dmutex:" + busy.Holder, never}
	case d.lease != nil && !d.written:
		_ = d.lease.Unlock()
		d.lease, d.free = nil, true
	}
	return d.turn.refused
}

// tryLock asks again while a no is in doubt: of those who try once, one must win.
func (s *store) tryLock(ctx context.Context, m *dmutex.Mutex) (*dmutex.Lease, error) {
	for doubts := 0; ; {
		lease, err := m.TryLock(ctx)
		busy, isBusy := errors.AsType[*dmutex.BusyError](err)
		switch {
		case ctx.Err() != nil:
			return lease, err
		case isBusy && busy.Label == lookLabel && busy.Holder != s.Node.Name() && busy.Since < s.TTL/8: // that door gives it back, unless it has died
		case isBusy && !busy.Holds, mostAreUp(err) && !starting(err):
			if doubts++; doubts > maxDoubts {
				return nil, err
			}
		default:
			return lease, err
		}
	}
}

// endElsewhere asks the holder's agent when a key ends.
func (t *transaction) endElsewhere(ctx context.Context, lock string) micros {
	const century = 100 * 365 * 24 * time.Hour // how nodes hold a key without an end
	ctx, cancel := context.WithTimeout(ctx, t.store.TTL/8)
	defer cancel()
	if info, _ := t.store.Node.InspectLock(ctx, lock); info.Holder != nil && info.Holder.Kept > 0 && info.Holder.Kept < century {
		return t.store.now() + micros(info.Holder.Kept.Microseconds())
	}
	return never
}

// cover waits until a key's lease would last to its end even if this agent heard nothing more. Nobody can tell a Redis client
// of a loss, so OK must not promise more than the members have. No lease covers a TTL above T(1-d); for that a sound one must do.
func (t *transaction) cover(ctx context.Context, d *draft) error {
	s, ttl := t.store, (d.end - t.now).duration()
	if sure := time.Duration(float64(s.TTL) * (1 - s.Drift)).Round(time.Microsecond); ttl > sure {
		s.longTTL.Do(func() {
			s.Log.WithFields(logrus.Fields{logfield.Lock: d.lock, logfield.From: t.addr}).Warnf("a Redis client locks for longer than %v: "+
				"if this agent crashes or is cut off, others get the lock before its TTL is over; raise the setting ttl on all agents (up to 5m) to prevent that", sure)
		})
		ttl = s.TTL / 2
	}
	// A lease does not announce its renewals. The first comes a round trip after the lock, the others each T/16.
	for pause := 100 * time.Microsecond; ; pause = min(pause+pause/2, 10*time.Millisecond) {
		waited := (s.now() - t.now).duration()
		switch left := d.lease.Remaining(); {
		case left == 0:
			return dmutex.ErrNotHeld
		case waited+left >= ttl:
			return nil
		case waited > s.TTL/2 || ctx.Err() != nil:
			return errorf("CLUSTERDOWN dmutex: no quorum for lock %q: too few members answer to keep it for that long", d.lock)
		}
		time.Sleep(pause)
	}
}

// mark lets other agents recognize a Redlock client that asks them, too: the same random value from the same machine.
// It is too short to give the value away.
func (t *transaction) mark(value string) string {
	if !t.store.random.MatchString(value) {
		return ""
	}
	machine, _, _ := net.SplitHostPort(t.addr)
	if dmutex.IsLoopback(t.addr) {
		machine = t.store.Machine
	}
	sum := sha256.Sum256([]byte(machine + " " + value))
	return fmt.Sprintf(" #%x", sum[:5])
}

func (t *transaction) severalAgents(busy *dmutex.BusyError) error {
	const advice = "give a Redlock client the address of one agent only: the agents are one cluster, not independent servers"
	t.store.severalAgents.Do(func() {
		t.store.Log.WithFields(logrus.Fields{logfield.Lock: busy.Lock, logfield.From: t.addr}).Warn("a Redis client asks several agents for one lock; " + advice)
	})
	return errorf("ERR this client has lock %q through agent %s already; %s", busy.Lock, busy.Holder, advice)
}
