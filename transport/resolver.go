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

	"github.com/treequorum/dmutex/transport/x/addrcache"
)

const (
	maxAddresses = 4 // addresses used per host name
	// maxHosts limits the cached names to several times the size of the largest cluster. Entries
	// never expire by age, because they are needed while the name server is down.
	maxHosts = 1024
	// maxLookupWait is how long after its start a lookup may delay a dial. A healthy name server
	// answers sooner, so the dial then uses the current address.
	maxLookupWait = 250 * time.Millisecond
	// dialRefresh is the age at which a dial triggers a new lookup. It is also the retry interval
	// after a failed lookup. backgroundRefresh is the age at which Known and LookupFailure trigger
	// one.
	dialRefresh       = time.Second
	backgroundRefresh = 30 * time.Second
)

// Resolver resolves and caches the host names of peers. A slow or unavailable name server does not
// prevent a dial to a peer whose address was known before. Lookups run in the background and only
// on demand. For each name there is at most one at a time and one per second.
//
// A Resolver is safe for concurrent use. A nil Resolver can dial only IP addresses.
type Resolver struct {
	lookup addrcache.Lookup
	ctx    context.Context //nolint:containedctx // Lookups outlive the calls that start them.
	cancel context.CancelFunc
	wg     sync.WaitGroup // running lookups

	mu    sync.Mutex
	hosts map[string]*host // keyed by "host:port"
}

// host is the cache entry of one name. Resolver.mu guards it.
type host struct {
	addrcache.Lookups

	known    []netip.AddrPort // last known addresses, the preferred one first
	lastUsed time.Time        // when the entry was last used
}

// NewResolver returns a Resolver that uses lookup, which is usually [addrcache.SystemLookup]. The
// caller must close it.
func NewResolver(lookup addrcache.Lookup) *Resolver {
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
	return slices.Clone(r.refresh(addr, backgroundRefresh).known)
}

// Close cancels all lookups and waits for them.
func (r *Resolver) Close() {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.wg.Wait()
}

// Dial connects to a peer. It waits briefly for a lookup and then calls dial with the known
// addresses until timeout has passed. After each quarter of the timeout it starts another attempt,
// with the next address or the same one again. The first address may be dead, and TCP retransmits a
// lost SYN only after a second. Dial returns the first connection that succeeds.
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
	ended := make(chan result)
	over := make(chan struct{})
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
			tries++
			if tries <= maxAddresses {
				go try(known[0])
				known = append(known[1:], known[0])
				turn.Reset(timeout / maxAddresses)
			}
		case <-answered:
			answered = nil
			if fresh := r.Known(addr); len(fresh) > 0 && !slices.Contains(known, fresh[0]) {
				known = fresh
				tries = 0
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
func (r *Resolver) find(
	ctx context.Context,
	addr string,
) (known []netip.AddrPort, answered <-chan struct{}, err error) {
	if to, err := netip.ParseAddrPort(addr); err == nil {
		return []netip.AddrPort{to}, nil, nil
	}
	if r == nil {
		return nil, nil, errUnknown(addr)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.refresh(addr, dialRefresh)
	if restored := h.Ended.IsZero() && len(h.known) > 0; restored {
		return slices.Clone(h.known), h.Running, nil
	}
	busy := h.Running
	if left := time.Until(h.Began.Add(maxLookupWait)); busy != nil && left > 0 {
		r.mu.Unlock()
		select {
		case <-busy:
		case <-time.After(left):
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	return slices.Clone(h.known), nil, h.noAddress(addr)
}

// LookupFailure returns the error of the last lookup of a name and the time since which its lookups
// have been failing. The error is nil if the last lookup succeeded. LookupFailure starts a lookup
// if the entry is out of date, but it never waits.
func (r *Resolver) LookupFailure(addr string) (since time.Time, err error) {
	if _, err := netip.ParseAddrPort(addr); err == nil || r == nil {
		return time.Time{}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.refresh(addr, backgroundRefresh)
	return h.FailingSince, h.Err
}

// noAddress returns nil if an address is known, and otherwise the reason why none is.
func (h *host) noAddress(addr string) error {
	switch {
	case len(h.known) > 0:
		return nil
	case h.Err != nil:
		return h.Err
	}
	return errUnknown(addr)
}

// errUnknown reports that no name server has answered yet. The error is a timeout, so it is not
// taken as a sign that the peer is down.
func errUnknown(addr string) error {
	return &net.DNSError{Err: "no answer yet", Name: addr, IsTimeout: true}
}

// refresh returns the entry for addr. It starts a lookup unless one is running or the last one
// ended less than age ago. r.mu must be held.
func (r *Resolver) refresh(addr string, age time.Duration) *host {
	h := r.hosts[addr]
	if h == nil {
		r.makeRoom()
		h = &host{}
		r.hosts[addr] = h
	}
	if h.Err != nil {
		age = dialRefresh
	}
	h.lastUsed = time.Now()
	if r.ctx.Err() == nil && h.Begin(age) {
		r.wg.Go(func() { r.resolve(addr, h) })
	}
	return h
}

// makeRoom evicts the least recently used entry if the cache is full. r.mu must be held.
func (r *Resolver) makeRoom() {
	if len(r.hosts) < maxHosts {
		return
	}
	delete(r.hosts, slices.MinFunc(slices.Collect(maps.Keys(r.hosts)), func(a, b string) int {
		return r.hosts[a].lastUsed.Compare(r.hosts[b].lastUsed)
	}))
}

// resolve runs one lookup and stores its result.
func (r *Resolver) resolve(addr string, h *host) {
	lookup := func(ctx context.Context) ([]netip.AddrPort, error) {
		found, err := r.lookup(ctx, addr)
		if err == nil && len(found) == 0 {
			err = &net.DNSError{Err: "the host has no address", Name: addr, IsNotFound: true}
		}
		return found, err
	}
	h.Run(r.ctx, &r.mu, lookup, func(found []netip.AddrPort) {
		fresh := slices.Clone(found[:min(len(found), maxAddresses)])
		if len(h.known) > 0 { // The address in use stays first.
			swapToFront(fresh, h.known[0])
		}
		h.known = fresh
	})
}

// prefer moves an address that accepted a connection to the front, so that the next dial tries it
// first.
func (r *Resolver) prefer(addr string, to netip.AddrPort) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.hosts[addr]
	if h == nil { // addr is an IP address, or its entry was evicted.
		return
	}
	swapToFront(h.known, to)
}

// swapToFront exchanges an address with the first one, if it is in the list.
func swapToFront(addrs []netip.AddrPort, addr netip.AddrPort) {
	if i := slices.Index(addrs, addr); i > 0 {
		addrs[0], addrs[i] = addrs[i], addrs[0]
	}
}
