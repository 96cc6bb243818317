package rig

import (
	"context"
	"errors"
	"flag"
	"iter"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/backend"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// Volume multiplies the number of rounds of the long tests.
//
//nolint:gochecknoglobals // A flag of the tests must exist before they begin.
var Volume = flag.Int("volume", 1, "multiplies the number of rounds of the long tests")

// FullSize reports whether long tests run all their rounds. They never do so under the race
// detector, which needs few rounds to find a race.
const FullSize = testsize.Full && !testsize.Race

// LockResult is the result of a Lock call, and the time at which the call returned.
type LockResult struct {
	Lease *dmutex.Lease
	Err   error
	At    time.Time
}

// LockLater calls Lock in a new goroutine.
func LockLater(ctx context.Context, m *dmutex.Mutex) <-chan LockResult {
	c := make(chan LockResult, 1)
	go func() {
		lease, err := m.Lock(ctx)
		c <- LockResult{lease, err, time.Now()}
	}()
	return c
}

// MustLock acquires a lock within a minute, or ends the test.
func MustLock(t testing.TB, m *dmutex.Mutex) *dmutex.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Fatalf("Lock: %v", err)
	}
	return lease
}

// MustLockWithin is like MustLock with another limit. Any goroutine may call it.
func MustLockWithin(t *testing.T, m *dmutex.Mutex, limit time.Duration) *dmutex.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	lease, err := m.Lock(ctx)
	if err != nil {
		t.Errorf("Lock: %v", err)
		runtime.Goexit()
	}
	return lease
}

// AnyLease is a *dmutex.Lease or a proxy.Lease.
type AnyLease interface {
	ID() string
	Context() context.Context
	Unlock() error
}

// MustUnlock ends the test unless the lease was held until now.
func MustUnlock(t testing.TB, l AnyLease) {
	t.Helper()
	if err := l.Unlock(); err != nil {
		t.Fatalf("Unlock of %s: %v, want nil", l.ID(), err)
	}
}

// ExpectWaiting fails the test if a call of LockLater has returned.
func ExpectWaiting(t *testing.T, c <-chan LockResult, why string) {
	t.Helper()
	select {
	case g := <-c:
		t.Errorf("Lock returned %v, want it to wait: %s", g.Err, why)
		if g.Lease != nil {
			_ = g.Lease.Unlock()
		}
	default:
	}
}

// LostAt waits until a lease is lost for the given reason, and returns the time of the loss.
func LostAt(t *testing.T, l AnyLease, reason status.Reason) time.Time {
	t.Helper()
	testutil.Receive(t, l.Context().Done())
	at := time.Now()
	if lost, ok := errors.AsType[*dmutex.Error](context.Cause(l.Context())); !ok || lost.Reason != reason {
		t.Errorf("the lease of %s ended with %v, want lost: %s", NodeOf(l), context.Cause(l.Context()), reason)
	}
	return at
}

// InspectLock returns the inspection of a lock, or ends the test.
func InspectLock(t *testing.T, n *dmutex.Node, name string) status.Lock {
	t.Helper()
	info, err := n.Mutex(name).Inspect(context.Background())
	if err != nil {
		t.Fatalf("%s: inspect %q: %v", n.Name(), name, err)
	}
	return info
}

// RequestID returns the ID of the request that has led to a lease.
func RequestID(l *dmutex.Lease) string {
	id, _, _ := strings.CutLast(l.ID(), ".")
	return id
}

// Collect returns the elements of a list, and its error.
func Collect[T any](list iter.Seq2[T, error]) (all []T, _ error) {
	for element, err := range list {
		if err != nil {
			return all, err
		}
		all = append(all, element)
	}
	return all, nil
}

// CloseWithin gives the holders of a node some time to unlock, and returns when it has stopped.
func CloseWithin(n *dmutex.Node, d time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	_ = n.Close(ctx) // The error only says that the time has passed.
	<-n.Done()
}

// InsecureConfig returns the configuration of a node without TLS. It states the defaults, so that
// tests can read them.
func InsecureConfig() dmutex.Config {
	return dmutex.Config{
		Credentials:   dmutex.Insecure(),
		Cluster:       proxy.DefaultCluster,
		LeaseTTL:      proxy.DefaultLeaseTTL,
		MaxClockDrift: proxy.DefaultDrift,
	}
}

// ClientIf returns the role of a client or of a member.
func ClientIf(isClient bool) dmutex.Role {
	if isClient {
		return dmutex.RoleClient
	}
	return dmutex.RoleMember
}

// Sentences returns the text of each problem.
func Sentences(problems []status.Problem) (all []string) {
	for _, p := range problems {
		all = append(all, p.String())
	}
	return all
}

// ProblemOf returns the code of the problem that has caused an error.
func ProblemOf(err error) string {
	if e, ok := errors.AsType[*dmutex.Error](err); ok {
		return e.Problem
	}
	return ""
}

// Snapshot returns the figures that package metrics exports.
func Snapshot(n *dmutex.Node) proxy.Snapshot {
	s, _ := proxy.Of(n).(proxy.Meter).Snapshot()
	return s
}

// ThreeAndTwo starts the members a, b and c, and the clients x and y.
const ThreeAndTwo = "found abc abc, client xy abc, wait"

// Quiet is long enough for all messages about a lock to arrive.
const Quiet = 20 * OneWay

// WantError checks that an error matches a sentinel and contains all texts.
func WantError(t *testing.T, err, sentinel error, texts ...string) {
	t.Helper()
	ok := errors.Is(err, sentinel)
	if ok && !isOwnError(err, sentinel) && !hasOwnCode(err) {
		t.Errorf("%v is no *Error, or does not match its own code", err)
	}
	for _, text := range texts {
		ok = ok && strings.Contains(err.Error(), text)
	}
	if !ok {
		t.Errorf("got %v, want %v with %q", err, sentinel, texts)
	}
}

// hasOwnCode reports whether err has an Error, and matches the code of that Error.
func hasOwnCode(err error) bool {
	e, ok := errors.AsType[*dmutex.Error](err)
	return ok && errors.Is(err, e.Code) && status.CodeOf(err) == e.Code
}

// isOwnError reports whether err comes from the test's own function or from the configuration.
func isOwnError(err, sentinel error) bool {
	_, isCode := sentinel.(status.Code) //nolint:errorlint // Only a bare code is a sentinel of the API.
	fromAPI := isCode || errors.Is(sentinel, context.Canceled) || errors.Is(sentinel, context.DeadlineExceeded)
	return !fromAPI || errors.As(err, new(*dmutex.FieldError))
}

// ErrorOf drops the first result of a call.
func ErrorOf[T any](_ T, err error) error { return err }

// AcquiredLater waits for the lease of a call of LockLater.
func AcquiredLater(t *testing.T, c <-chan LockResult) *dmutex.Lease {
	t.Helper()
	r := testutil.Receive(t, c)
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	return r.Lease
}

// Queue calls Lock in a new goroutine, and lets the call reach the members.
func Queue(t *testing.T, m *dmutex.Mutex) <-chan LockResult {
	c := LockLater(t.Context(), m)
	time.Sleep(Quiet)
	return c
}

// WithTicket sets an option that only a proxy can set.
func WithTicket(ticket string) dmutex.Option { return func(o *backend.Options) { o.Ticket = ticket } }

// NodeOf returns the name of the node that has acquired a lease.
func NodeOf(l AnyLease) string {
	name, _, _ := strings.Cut(l.ID(), ".")
	return name
}

// ListedPeers returns the peers of a node, sorted by name.
func ListedPeers(n *dmutex.Node) (peers []dmutex.Peer) {
	addrs := n.Status().Peers
	for _, name := range slices.Sorted(maps.Keys(addrs)) {
		peers = append(peers, dmutex.Peer{Name: name, Addr: addrs[name]})
	}
	return peers
}

// OwnAddr returns the address of a member, or an empty string for a node that is not among its peers.
func OwnAddr(c *dmutex.Config) string {
	if i := slices.IndexFunc(c.Peers, func(p dmutex.Peer) bool { return p.Name == c.Name }); i >= 0 {
		return c.Peers[i].Addr
	}
	return ""
}

// LockAllLater calls LockAll in a new goroutine, and lets it reach the first lock that is busy.
func LockAllLater(t *testing.T, mutexes ...*dmutex.Mutex) <-chan dmutex.Leases {
	c := make(chan dmutex.Leases, 1)
	go func() {
		held, err := dmutex.LockAll(t.Context(), mutexes...)
		if err != nil {
			t.Error(err)
		}
		c <- held
	}()
	time.Sleep(Quiet)
	return c
}

// The tests in this file check the promises that many methods share, for each of those methods.

// Succeed is work that returns at once.
func Succeed(context.Context, *dmutex.Lease) error { return nil }

// WantInterrupted checks that interrupt makes blocked calls, and later ones, fail at once.
func WantInterrupted(t *testing.T, calls map[string]func() error, interrupt func(), want error) {
	t.Helper()
	returned := make(chan struct{}, 2*len(calls))
	for _, then := range []func(){interrupt, func() {}} {
		for name, call := range calls {
			go func() {
				if err := call(); !errors.Is(err, want) || !hasOwnCode(err) {
					t.Errorf("%s returned %v, want an *Error that matches its code and %v", name, err, want)
				}
				returned <- struct{}{}
			}()
		}
		synctest.Wait()
		then()
		synctest.Wait()
	}
	if len(returned) != cap(returned) {
		t.Fatalf("%d calls still block, want %v at once", cap(returned)-len(returned), want)
	}
}

// Fill acquires one slot of a semaphore on each of the named nodes, and returns the leases in the
// order of their slots.
func Fill(cl *Cluster, lock, names string, opts ...dmutex.Option) (held dmutex.Leases) {
	cl.T.Helper()
	for _, name := range Letters(names) {
		held = append(held, MustLock(cl.T, cl.At(name).Mutex(lock, append(opts, dmutex.WithLimit(len(names)))...)))
	}
	slices.SortFunc(held, func(a, b *dmutex.Lease) int { return a.Slot() - b.Slot() })
	time.Sleep(Quiet)
	return held
}

// Main runs the tests of a package, and then checks that they have left no goroutine.
func Main(m *testing.M) {
	testsize.CollectRarely()
	testsize.UseOneProcessor()
	goleak.VerifyTestMain(m)
}
