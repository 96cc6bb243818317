package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// maxEnded is the number of ended leases for which the agent can still report the reason.
const maxEnded = 1000

// leaseTable holds the leases of a server and enforces the limits on them. A lease may call the
// table while it holds its own mutex, so the table never locks a lease.
type leaseTable struct {
	limits   func() limits
	log      logrus.FieldLogger
	problems problem.Reporter

	mu         sync.Mutex
	active     map[string]*lease // The leases that wait for a lock or hold one, by the key from ticketOf.
	exclusive  map[string]*lease // The active leases that hold a lock exclusively, by the lock's name.
	ended      map[string]*endedLease
	endedOrder []string      // The keys of ended, oldest first.
	leases     share.Usage   // The active leases.
	conns      share.Usage   // The connections that are reserved for blocking calls.
	spareConns share.Usage   // The part of conns that takeSpareConn has reserved.
	closed     bool          // No more leases are admitted.
	empty      chan struct{} // Closed when the table is closed and has no active lease.
	warnedAt   time.Time     // When the log last had the details of a refusal.
}

// endedLease is what the table remembers of a lease or a request.
type endedLease struct {
	response *status.Error // The response to all further calls.

	// These fields are set if a job has lost its lease, because its caller may yet report that it has not started.
	job    proxy.Lease
	suffix string // See lease.secretSuffix.
}

func newLeaseTable(limits func() limits, log logrus.FieldLogger, problems problem.Reporter) *leaseTable {
	return &leaseTable{
		limits:    limits,
		log:       log,
		problems:  problems,
		active:    map[string]*lease{},
		exclusive: map[string]*lease{},
		ended:     map[string]*endedLease{},
		empty:     make(chan struct{}),
	}
}

// find returns the active lease with this key (see ticketOf), or the reason why there is none.
func (t *leaseTable) find(ticket string) (*lease, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.active[ticket]; l != nil {
		return l, nil
	}
	if ended := t.ended[ticket]; ended != nil {
		return nil, ended.response
	}
	if t.closed { // The lease may have been saved for the next agent, and have been forgotten here.
		return nil, errClosing()
	}
	return nil, errUnknownLease()
}

// has reports whether an active lease has this key.
func (t *leaseTable) has(ticket string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.active[ticket] != nil
}

// withdraw is like find. If the ticket is unknown, its acquire call may still be on its way, so the
// table refuses that call from now on.
func (t *leaseTable) withdraw(ticket string) (*lease, error) {
	t.mu.Lock()
	if !t.closed && t.active[ticket] == nil && t.ended[ticket] == nil {
		t.remember(ticket, &endedLease{response: errUnknownLease()})
	}
	t.mu.Unlock()
	return t.find(ticket)
}

// admit adds l to the table and returns it. If an active lease has the same lock name and secret,
// admit returns that lease instead. A caller with a retired token cannot add a lease.
func (t *leaseTable) admit(l *lease, from auth.Caller) (*lease, error) {
	limits := t.limits()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.active[l.ticket] != nil:
		return t.active[l.ticket], nil
	case from.IsRetired:
		return nil, auth.UnauthorizedError()
	case t.ended[l.ticket] != nil:
		response := t.ended[l.ticket].response
		if isWaitFailure(response) {
			delete(t.ended, l.ticket)
		}
		return nil, response
	case t.closed:
		return nil, errClosing()
	case len(t.active) >= limits.leases:
		return nil, t.refuse(fmt.Sprintf("the agent has reached its limit of %d callers that hold a lock "+
			"or wait for one; try again later", limits.leases))
	case !t.leases.Allows(l.prefix, 1, limits.leases):
		return nil, t.refuse(share.UsedUpError(l.prefix, "leases and waiters").Message)
	}
	if err := t.checkConn(&t.conns, l.prefix, limits.blocked); err != nil {
		return nil, err
	}
	t.insert(l)
	return l, nil
}

// isFull reports whether a limit makes admit refuse every new lease.
func (t *leaseTable) isFull() bool {
	limits := t.limits()
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.active) >= limits.leases || t.conns.Total() >= limits.blocked
}

// restore adds a lease of the previous agent. No limit applies, because it was admitted before.
func (t *leaseTable) restore(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.insert(l)
}

func (t *leaseTable) insert(l *lease) {
	t.active[l.ticket] = l
	t.leases.Add(l.prefix, 1)
	if l.terms.Polls {
		t.conns.Add(l.prefix, 1)
	}
}

// setExclusive records that an active lease has acquired its lock exclusively.
func (t *leaseTable) setExclusive(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.exclusive[l.name] = l
}

// findExclusive returns the active lease that holds the lock exclusively, or nil.
func (t *leaseTable) findExclusive(name string) *lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.exclusive[name]
}

// retire removes a lease that has ended. If remember is set, find reports why it ended.
func (t *leaseTable) retire(l *lease, remember bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.active, l.ticket)
	if t.exclusive[l.name] == l {
		delete(t.exclusive, l.name)
	}
	t.leases.Add(l.prefix, -1)
	if l.terms.Polls {
		t.conns.Add(l.prefix, -1)
	}
	if t.closed && len(t.active) == 0 {
		close(t.empty)
	}
	if remember {
		t.remember(l.ticket, l.summary())
	}
}

// takeLostJob returns the lease that a job with this secret has lost, or nil. It does so only once.
func (t *leaseTable) takeLostJob(name, secret string) (job proxy.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ended := t.ended[ticketOf(name, secret)]
	if ended == nil {
		return nil
	}
	if !namesLease(secret) || strings.HasSuffix(secret, ended.suffix) {
		job, ended.job = ended.job, nil
	}
	return job
}

// remember stores what further calls with a ticket need. The caller must hold t.mu.
func (t *leaseTable) remember(ticket string, ended *endedLease) {
	t.ended[ticket] = ended
	t.endedOrder = append(t.endedOrder, ticket)
	if len(t.endedOrder) > maxEnded {
		delete(t.ended, t.endedOrder[0])
		t.endedOrder[0] = "" // The array would keep the key alive.
		t.endedOrder = t.endedOrder[1:]
	}
}

// takeConn reserves a connection for a blocking call.
func (t *leaseTable) takeConn(prefix string) error {
	limits := t.limits()
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkConn(&t.conns, prefix, limits.blocked); err != nil {
		return err
	}
	t.conns.Add(prefix, 1)
	return nil
}

func (t *leaseTable) freeConn(prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conns.Add(prefix, -1)
}

// takeSpareConn is like takeConn, but leaves half of the connections to other calls. Otherwise the
// long polls of followers could keep a leader from acquiring its lock.
func (t *leaseTable) takeSpareConn(prefix string) error {
	limits := t.limits()
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkConn(&t.spareConns, prefix, limits.blocked-limits.blocked/2); err != nil {
		return err
	}
	if err := t.checkConn(&t.conns, prefix, limits.blocked); err != nil {
		return err
	}
	t.spareConns.Add(prefix, 1)
	t.conns.Add(prefix, 1)
	return nil
}

func (t *leaseTable) freeSpareConn(prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spareConns.Add(prefix, -1)
	t.conns.Add(prefix, -1)
}

// checkConn returns an error unless a prefix may add one connection to conns. The caller must
// hold t.mu.
func (t *leaseTable) checkConn(conns *share.Usage, prefix string, limit int) error {
	switch {
	case conns.Total() >= limit:
		return t.refuse(fmt.Sprintf("the agent has reached its limit of %d callers with an open connection; "+
			"try again later, or %s for the agent", limit, advice.RaiseFileLimit))
	case !conns.Allows(prefix, 1, limit):
		return t.refuse(share.UsedUpError(prefix, "connections for blocking calls").Message)
	}
	return nil
}

func (t *leaseTable) refuse(message string) error {
	t.problems.Report(problem.Overloaded, explain.Refusals)
	if time.Since(t.warnedAt) >= warnEvery { // The status omits the message, which may name a prefix.
		t.warnedAt = time.Now()
		problem.Log(t.log, problem.CallerRefused, "callers are refused: "+message)
	}
	return &status.Error{Code: status.CodeOverloaded, Message: message}
}

// close stops admitting leases and returns the active ones.
func (t *leaseTable) close() []*lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed && len(t.active) == 0 {
		close(t.empty)
	}
	t.closed = true
	return slices.Collect(maps.Values(t.active))
}
