package transport

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	maxAddresses = 4 // used of one host name
	// maxHosts bounds the names that are remembered as peers come and go: several times the
	// largest cluster. Age alone forgets none, as it may be needed while the name server is away.
	maxHosts = 1024
	// lookupPatience is how long a look-up may hold up a dial, from its start on. A name server
	// that answers does so sooner, and a dial then goes where the name leads now.
	lookupPatience = 250 * time.Millisecond
	// lookupTimeout bounds one look-up. The system gives each name server of its list 5 s,
	// twice, before it asks the next.
	lookupTimeout = 30 * time.Second
	// freshFor is how long an answer serves new dials, or that there is none anybody, and
	// packetsFor how long an address serves packets, before the name is looked up again.
	freshFor   = time.Second
	packetsFor = 30 * time.Second
)

// Lookup turns a peer's "host:port" into addresses, the best first. It must return when its
// context ends.
type Lookup func(ctx context.Context, addr string) ([]netip.AddrPort, error)

// Resolver finds where the host names of peers lead, and remembers it. A name server that is
// slow or gone keeps nobody from a peer whose address was known before. Look-ups run beside
// those who want an address, one at a time for each peer, and at most one a second. A name
// that nobody asks for is not looked up.
//
// All methods may be called by several goroutines. A nil Resolver knows IP addresses only.
type Resolver struct {
	lookup Lookup
	ctx    context.Context //nolint:containedctx // of look-ups, which outlive the call that begins them
	cancel context.CancelFunc
	wg     sync.WaitGroup // of look-ups

	mu    sync.Mutex       // leaf
	hosts map[string]*host // by "host:port" of a peer
}

// host is what is known of one peer's address. Resolver.mu guards it.
type host struct {
	known []netip.AddrPort // where the name led last, the best first; empty: nowhere yet
	err   error            // of the last look-up
	lost  time.Time        // with err: when the first look-up that failed since one did not began
	asked time.Time        // when somebody last wanted it
	began time.Time        // the last look-up
	ended time.Time        // the same
	busy  chan struct{}    // closed when the look-up under way ends; nil: none is
}

// NewResolver returns a Resolver that asks lookup; [SystemLookup] is the usual one. The caller closes it.
func NewResolver(lookup Lookup) *Resolver {
	r := &Resolver{lookup: lookup, hosts: make(map[string]*host)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Restore adds addresses that an earlier process has resolved, by "host:port". They are used
// without any wait until a lookup replaces them. Call Restore before the other methods.
func (r *Resolver) Restore(saved map[string][]netip.AddrPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for addr, known := range saved {
		r.makeRoom()
		r.hosts[addr] = &host{known: slices.Clone(known[:min(len(known), maxAddresses)])}
	}
}

// Known returns the last known addresses of a host name, the preferred one first. It starts a
// lookup if they are out of date, but it never waits.
func (r *Resolver) Known(addr string) []netip.AddrPort {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.refresh(addr, packetsFor).known)
}

// Close ends all look-ups and waits for them.
func (r *Resolver) Close() {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.wg.Wait()
}

// Dial connects to a peer. It looks the name up, waits a moment for the answer, and then has
// dial try what is known for as long as the timeout. Each quarter of it another attempt begins,
// at the next address or the same one again: the first may be dead, and what was lost in a cut
// is repeated by TCP only a second later. The first connection is the one.
func (r *Resolver) Dial(ctx context.Context, addr string, timeout time.Duration,
	dial func(ctx context.Context, to netip.AddrPort) (net.Conn, error),
) (net.Conn, error) {
	known, answered, err := r.find(ctx, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		to   netip.AddrPort
		conn net.Conn
		err  error
	}
	ended, over := make(chan result), make(chan struct{})
	defer close(over)
	try := func(to netip.AddrPort) {
		conn, err := dial(ctx, to)
		select {
		case ended <- result{to, conn, err}:
		case <-over:
			if err == nil {
				_ = conn.Close()
			}
		}
	}
	turn := time.NewTimer(0)
	defer turn.Stop()
	var failed error
	for tries := 0; len(known) > 0; {
		select {
		case <-turn.C:
			if tries++; tries <= maxAddresses {
				go try(known[0])
				known = append(known[1:], known[0])
				turn.Reset(timeout / maxAddresses)
			}
		case <-answered:
			answered = nil
			if fresh := r.Known(addr); len(fresh) > 0 && !slices.Contains(known, fresh[0]) {
				known, tries = fresh, 0
				turn.Reset(0)
			}
		case a := <-ended:
			if a.err == nil {
				r.prefer(addr, a.to)
				return a.conn, nil
			}
			failed = errors.Join(failed, a.err)
			known = slices.DeleteFunc(known, func(to netip.AddrPort) bool { return to == a.to })
			turn.Reset(0)
		}
	}
	return nil, failed
}

// find returns the addresses for a dial. If they are restored addresses, find does not wait for
// the lookup that is running, and returns a channel that is closed when that lookup ends.
func (r *Resolver) find(ctx context.Context, addr string) (known []netip.AddrPort, answered <-chan struct{}, err error) {
	if to, err := netip.ParseAddrPort(addr); err == nil {
		return []netip.AddrPort{to}, nil, nil
	}
	if r == nil {
		return nil, nil, errUnknown(addr)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.refresh(addr, freshFor)
	if restored := h.ended.IsZero() && len(h.known) > 0; restored {
		return slices.Clone(h.known), h.busy, nil
	}
	if busy, left := h.busy, time.Until(h.began.Add(lookupPatience)); busy != nil && left > 0 {
		r.mu.Unlock()
		timer := time.NewTimer(left)
		select {
		case <-busy:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		r.mu.Lock()
	}
	return slices.Clone(h.known), nil, h.fault(addr)
}

// Packets returns the address for packets to a peer. It never waits: what is known serves
// while the name is looked up again.
func (r *Resolver) Packets(addr string) (netip.AddrPort, error) {
	if to, err := netip.ParseAddrPort(addr); err == nil {
		return to, nil
	}
	if r == nil {
		return netip.AddrPort{}, errUnknown(addr)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.refresh(addr, packetsFor)
	if err := h.fault(addr); err != nil {
		return netip.AddrPort{}, err
	}
	return h.known[0], nil
}

// Lost returns why a peer's name cannot be looked up, and since when; nil when it can. It never
// waits, and has names looked up now and then that nobody else asks for.
func (r *Resolver) LookupFailure(addr string) (since time.Time, err error) {
	if _, err := netip.ParseAddrPort(addr); err == nil || r == nil {
		return time.Time{}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.refresh(addr, packetsFor)
	return h.lost, h.err
}

// fault says why nothing is known.
func (h *host) fault(addr string) error {
	switch {
	case len(h.known) > 0:
		return nil
	case h.err != nil:
		return h.err
	}
	return errUnknown(addr)
}

// errUnknown says that no name server has answered yet. It is a time-out, which says nothing of
// the peer.
func errUnknown(addr string) error {
	return &net.DNSError{Err: "no answer yet", Name: addr, IsTimeout: true}
}

// refresh begins to look a name up, unless that is being done or what is known is
// younger than age. r.mu is held.
func (r *Resolver) refresh(addr string, age time.Duration) *host {
	h := r.hosts[addr]
	if h == nil {
		r.makeRoom()
		h = &host{}
		r.hosts[addr] = h
	}
	if h.err != nil {
		age = freshFor
	}
	now := time.Now()
	h.asked = now
	if h.busy != nil || r.ctx.Err() != nil || !h.ended.IsZero() && now.Sub(h.ended) < age {
		return h
	}
	h.began, h.busy = now, make(chan struct{})
	r.wg.Go(func() { r.look(addr, h) })
	return h
}

// makeRoom forgets the name that was wanted longest ago, if the table is full. r.mu is held.
func (r *Resolver) makeRoom() {
	if len(r.hosts) < maxHosts {
		return
	}
	delete(r.hosts, slices.MinFunc(slices.Collect(maps.Keys(r.hosts)), func(a, b string) int {
		return r.hosts[a].asked.Compare(r.hosts[b].asked)
	}))
}

// look looks a name up and keeps what it finds.
func (r *Resolver) look(addr string, h *host) {
	ctx, cancel := context.WithTimeout(r.ctx, lookupTimeout)
	defer cancel()
	found, err := r.lookup(ctx, addr)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Err: "the host has no address", Name: addr, IsNotFound: true}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	close(h.busy)
	if err != nil && h.err == nil {
		h.lost = h.began
	}
	h.busy, h.ended, h.err = nil, time.Now(), err
	if err != nil {
		return // what was known has to do
	}
	fresh := slices.Clone(found[:min(len(found), maxAddresses)])
	if len(h.known) > 0 { // the address in use stays in front
		if i := slices.Index(fresh, h.known[0]); i > 0 {
			fresh[0], fresh[i] = fresh[i], fresh[0]
		}
	}
	h.known = fresh
}

// prefer moves the address that answered to the front: of the addresses of a host it is the
// one that the next dial and packets should go to.
func (r *Resolver) prefer(addr string, to netip.AddrPort) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.hosts[addr]
	if h == nil { // an IP address, or forgotten
		return
	}
	if i := slices.Index(h.known, to); i > 0 {
		h.known[0], h.known[i] = h.known[i], h.known[0]
	}
}

// SystemLookup asks the system's resolver. IPv4 comes first: a socket bound to an IPv4 address
// cannot send anywhere else, while a dual-stack one can send to both.
func SystemLookup(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", service)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var v4, v6 []netip.AddrPort
	for _, ip := range ips {
		to := netip.AddrPortFrom(ip.Unmap(), uint16(port)) // LookupPort returns 0 to 65535
		if to.Addr().Is4() {
			v4 = append(v4, to)
		} else {
			v6 = append(v6, to)
		}
	}
	return append(v4, v6...), nil
}
