package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/advice"
	"github.com/treequorum/dmutex/transport/x/async"
)

const (
	// redialWindow is how long after the last Send a closed connection is dialed again without
	// waiting for another Send. The peer needs the connection to deliver its replies.
	redialWindow = 10 * time.Second
	// After a second connection has proved needless, a replacement requires a silence of at least
	// lateSilence. This lasts for lateWindow, because handshakes would prolong an overload.
	lateSilence = time.Second
	lateWindow  = 10 * time.Second
	// backoffMin is the upper bound of the first delay before a peer is dialed again.
	backoffMin = 20 * time.Millisecond
	// maxBackoffFailures is a failure count high enough that the backoff is at its maximum,
	// whatever Limits.BackoffMax is.
	maxBackoffFailures = 32
	// maxBusyDoublings is how often a client doubles Limits.BackoffMax while a member is busy.
	maxBusyDoublings = 3
)

// dialer maintains the outbound connection to one member at one address. Its goroutine dials when
// there is something to send, and then writes. The queue outlives individual connections.
type dialer struct {
	t    *TCP
	name string
	addr string
	q    *queue
	rng  *rand.Rand // backoff jitter; used by run and replacement in turn

	ctx    context.Context //nolint:containedctx // It lasts as long as the dialer.
	retire context.CancelFunc

	seen   chan struct{} // signaled when the member dials this node, which shows that it is up
	seenAt time.Time     // when seen was last signaled; guarded by t.mu

	woken chan struct{}        // signaled by SetIdle and Redial if there is no working connection
	link  atomic.Pointer[link] // the connection in use, or nil

	refusal atomic.Pointer[mtls.Error] // why TLS failed in the latest attempt, or nil

	idleBound time.Duration // the upper bound of the latest idle delay, or zero after a stable connection
	refusals  int           // the consecutive attempts that the member has answered with "busy"
	failures  int           // consecutive attempts that did not produce a lasting connection
	tried     time.Time     // when the last attempt started
}

func newDialer(t *TCP, name, addr string, q *queue) *dialer {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // Writing to a hash never fails.
	ctx, retire := context.WithCancel(t.ctx)
	return &dialer{
		t:      t,
		name:   name,
		addr:   addr,
		q:      q,
		ctx:    ctx,
		retire: retire,
		seen:   make(chan struct{}, 1),
		woken:  make(chan struct{}, 1),
		rng:    rand.New(rand.NewPCG(t.cfg.Seed, h.Sum64())), //nolint:gosec // Jitter is not a secret.
	}
}

// skipBackoff ends the current or next backoff early. It does so at most once per BackoffMax,
// because two nodes whose connections keep failing would otherwise trigger each other in a tight
// loop. t.mu must be held.
func (d *dialer) skipBackoff() {
	if time.Since(d.seenAt) < d.t.limits.Load().BackoffMax {
		return
	}
	d.seenAt = time.Now()
	async.Signal(d.seen)
}

// stopped reports whether the dialer has been retired or the transport is closing.
func (d *dialer) stopped() bool { return d.ctx.Err() != nil || async.IsClosed(d.t.closing) }

// run maintains a connection for as long as one is needed, until the dialer is stopped.
func (d *dialer) run() {
	for d.wait() {
		d.tried = time.Now()
		l, err := d.dial()
		if err != nil {
			d.failed(err)
			continue
		}
		for l != nil {
			since := time.Now()
			next := make(chan *link, 1)
			d.t.wg.Go(func() { next <- d.replacement(l) })
			stop := context.AfterFunc(d.ctx, l.close)
			d.refusals = 0
			d.refusal.Store(nil)
			d.link.Store(l)
			d.t.serve(l)
			d.link.Store(nil)
			stop()
			stable := time.Since(since) >= d.t.limits.Load().BackoffMax
			l = <-next // The backoff belongs to replacement until it returns.
			if stable {
				d.failures = 0 // The connection was stable, so redial at once.
				d.idleBound = 0
			} else {
				d.failures++
			}
		}
	}
	d.t.count.add(&d.t.count.total.DroppedBroken, d.q.discard())
}

// replacement blocks until it has a connection that replaces l, which it closes or supersedes. It
// returns nil if l ends first.
//
// It dials a second connection when l has been silent for too long, and uses that connection if l
// is still silent afterward. A member that is late does not need more handshakes, so an idle node
// does not react to silence in this way.
func (d *dialer) replacement(l *link) *link {
	silence := d.t.limits.Load().Silence
	renewal := l.renewalDue()
	for left := silence; ; left = silence - l.unanswered() {
		select {
		case <-time.After(max(left, silence/16)):
		case <-d.woken:
		case <-l.outdated:
			return d.supersede(l)
		case <-renewal:
			return d.supersede(l)
		case <-l.dead:
			return nil
		case <-d.t.closing: // The link flushes its queue itself.
			return nil
		}
		idle := d.t.idle.Load()
		if idle && l.abandoned() {
			l.close()
			return nil
		}
		if idle || !l.silent() || l.mayBeLate() {
			continue
		}
		next, err := d.dial()
		switch {
		case errors.Is(err, mtls.ErrBusy):
			async.Wait(d.t.limits.Load().BackoffMax, l.dead)
		case err != nil: // The member is unreachable, so keep l.
		case !l.silent(), d.stopped():
			next.close()
			d.t.lateAt.Store(new(time.Now()))
		default:
			l.close()
			return next
		}
	}
}

// supersede dials until it has a connection with the current credentials of both ends, while l
// keeps carrying messages. It returns nil if l ends first.
func (d *dialer) supersede(l *link) *link {
	for {
		next, err := d.dial()
		if err == nil {
			close(l.superseded)
			if l.silent() { // Its writer may be blocked.
				l.close()
			}
			return next
		}
		delay := d.t.limits.Load().BackoffMax
		if d.t.idle.Load() {
			delay = d.idleBackoff()
		}
		select {
		case <-time.After(delay):
		case <-d.woken:
		case <-l.dead:
			return nil
		case <-d.t.closing:
			return nil
		}
	}
}

// wait blocks until the next dial is due. It returns false if the dialer is stopped.
func (d *dialer) wait() bool {
	select {
	case <-d.woken: // The signal is outdated, because the state is read below.
	default:
	}
	if d.t.idle.Load() && !d.tried.IsZero() {
		// An idle node may send nothing for a long time, so it dials without waiting for a message.
		return d.pause(d.idleBackoff())
	}
	// The time that the failed attempt took counts toward the backoff.
	if d.failures > 0 && !d.pause(d.backoff()-time.Since(d.tried)) {
		return false
	}
	for !d.q.usedSince(time.Now().Add(-redialWindow)) {
		select {
		case <-d.q.ready:
		case <-d.ctx.Done():
			return false
		case <-d.t.closing:
			return false
		}
	}
	return !d.stopped()
}

// pause waits for the delay, or until there is a reason to dial at once. It returns false if the
// dialer is stopped.
func (d *dialer) pause(delay time.Duration) bool {
	select {
	case <-time.After(delay):
	case <-d.seen:
	case <-d.woken:
	case <-d.ctx.Done():
	case <-d.t.closing:
	}
	return !d.stopped()
}

// idleBackoff doubles the upper bound of an idle node's delay, and returns a random delay. The
// delay is at least a quarter of the bound, which lets members and holders reconnect first.
func (d *dialer) idleBackoff() time.Duration {
	limits := d.t.limits.Load()
	d.idleBound = min(max(2*d.idleBound, limits.IdleBackoffMin), limits.IdleBackoffMax)
	return d.idleBound - time.Duration(d.rng.Int64N(int64(d.idleBound/4*3)+1))
}

// backoff returns a random delay whose upper bound doubles with each failure. The randomness keeps
// many nodes from reconnecting at the same time.
func (d *dialer) backoff() time.Duration {
	highest := d.t.limits.Load().BackoffMax
	if d.t.cfg.Port == nil && d.refusals > 0 { // Even refusals overload a member that has many clients.
		highest <<= min(d.refusals, maxBusyDoublings)
	}
	bound := backoffMin
	for i := 1; i < d.failures && bound < highest; i++ {
		bound *= 2
	}
	return time.Duration(d.rng.Int64N(int64(min(bound, highest)) + 1))
}

// dial connects to the member and completes the handshake.
func (d *dialer) dial() (*link, error) {
	t := d.t
	t.count.add(&t.count.total.Dials, 1)
	conn, err := d.connect()
	if err != nil {
		return nil, fmt.Errorf("transport: dial peer %q: %w", d.name, err)
	}
	stop := context.AfterFunc(d.ctx, func() { _ = conn.Close() })
	l, err := d.handshake(conn)
	if !stop() && err == nil {
		err = context.Canceled
	}
	if err != nil {
		_ = conn.Close()
		if !d.stopped() {
			t.cfg.Refusals.Refused(err, d.name, conn.RemoteAddr(), false)
		}
		return nil, err
	}
	return l, nil
}

// connect opens a connection to the member.
//
// A member dials nobody while its machine lacks the address on which it listens. Its configuration
// may be a copy from another machine, and it would then replace the real member.
func (d *dialer) connect() (net.Conn, error) {
	cfg := &d.t.cfg
	timeout := d.t.limits.Load().Dial
	switch {
	case cfg.Port.AwaitsAddress():
		return nil, syscall.EADDRNOTAVAIL
	case cfg.DialPeer == nil:
		return cfg.Resolver.Dial(d.ctx, d.addr, timeout, cfg.Dial)
	}
	ctx, cancel := context.WithTimeout(d.ctx, timeout)
	defer cancel()
	conn, err := cfg.DialPeer(ctx, d.name, d.addr)
	if err != nil {
		return nil, err
	}
	setSocketOptions(conn)
	return conn, nil
}

// handshake performs the TLS handshake, if TLS is configured, and exchanges hellos.
func (d *dialer) handshake(conn net.Conn) (*link, error) {
	t := d.t
	if err := conn.SetDeadline(time.Now().Add(t.limits.Load().Handshake)); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHandshake, err)
	}
	if t.cfg.TLS != nil {
		want := mtls.Identity{Cluster: t.cfg.Cluster, Role: mtls.RoleMember, Name: d.name}
		secure, err := t.cfg.TLS.Client(d.ctx, conn, want)
		if err != nil {
			return nil, fmt.Errorf("%w: with peer %q: %w", ErrHandshake, d.name, err)
		}
		conn = secure
	}
	br := bufio.NewReaderSize(conn, readBuffer)
	if err := t.greetOutbound(conn, br, d.name); err != nil {
		return nil, err
	}
	return newLink(t, conn, br, d.name, false, d.q), nil
}

// failed counts a failed attempt and reports it to the handler.
func (d *dialer) failed(err error) {
	d.failures++
	t := d.t
	if d.stopped() {
		return
	}
	mismatch, isMismatch := errors.AsType[MismatchError](err)
	refusal, tlsFailure := errors.AsType[*mtls.Error](err)
	d.setRefusal(refusal)
	wasBusy := d.refusals > 0
	busy := errors.Is(err, mtls.ErrBusy)
	d.refusals++
	if !busy {
		d.refusals = 0
	}
	if isMismatch || tlsFailure || busy { // None of these causes ends within milliseconds.
		d.failures = max(d.failures, maxBackoffFailures)
	}
	switch {
	case isMismatch:
		t.count.add(&t.count.total.Mismatches, 1)
		t.handler.PeerMismatch(mismatch)
	case busy:
		t.count.add(&t.count.total.DialsBusy, 1)
		t.handler.PeerBusy(d.name)
	case tlsFailure || wasBusy || isRefusal(err):
		t.count.add(&t.count.total.DialsRefused, 1)
		t.handler.PeerRefused(d.name)
	default:
		t.count.add(&t.count.total.DialsFailed, 1)
	}
}

// setRefusal records the TLS failure of an attempt, which may be nil. A member that rejects a
// certificate closes the connection, and the reset can overtake its alert. A closed connection
// therefore does not replace a rejection.
func (d *dialer) setRefusal(next *mtls.Error) {
	if reasonOf(next) != mtls.ReasonByPeer || reasonOf(d.refusal.Load()) != mtls.ReasonRejected {
		d.refusal.Store(next)
	}
}

func reasonOf(refusal *mtls.Error) mtls.Reason {
	if refusal == nil {
		return ""
	}
	return refusal.Reason
}

// Refusal returns why TLS failed in the latest attempt to connect to a member. It returns an empty
// string if the attempt succeeded or failed for another reason. It does not block.
func (t *TCP) Refusal(name string) mtls.Reason {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if d := t.dialers[name]; d != nil {
		return reasonOf(d.refusal.Load())
	}
	return ""
}

// isRefusal reports whether err suggests that the peer is down. A timeout does not, and neither
// does a local shortage of file descriptors, memory or ports.
func isRefusal(err error) bool {
	shortage := advice.Is(err, syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.EADDRNOTAVAIL, syscall.EADDRINUSE)
	if shortage || errors.Is(err, context.Canceled) {
		return false
	}
	ne, ok := errors.AsType[net.Error](err)
	return !ok || !ne.Timeout()
}
