package transport

import (
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/async"
)

// recheckAll verifies the certificates of all connections whenever the credentials are replaced,
// and at least once per [Limits].Recheck. It also follows the renewals of a program's certificate,
// which no handshake may reveal for a long time. It returns when the transport closes.
func (t *TCP) recheckAll() {
	tick := time.NewTicker(t.limits.Load().Recheck)
	defer tick.Stop()
	for {
		changed := t.cfg.TLS.Changed() // Get the channel first, so that no replacement is missed.
		for _, l := range t.allLinks() {
			if !async.IsClosed(t.closing) { // Each check may wait for the program.
				t.recheck(l, time.Now())
			}
		}
		select {
		case <-changed:
		case <-tick.C:
			t.cfg.TLS.Renew()
		case <-t.cfg.TLS.RenewalDue():
			t.cfg.TLS.Renew()
		case <-t.closing:
			return
		}
	}
}

// renewalDue returns a channel that receives when the dialer should replace a connection whose
// certificates approach their expiry. The channel may be nil.
func (l *link) renewalDue() <-chan time.Time {
	if secure, ok := l.conn.(*mtls.Conn); ok {
		return secure.RenewalDue()
	}
	return nil
}

// recheckNew verifies a new connection, because the credentials or the peers may have changed
// during its handshake. The peer gains no time by stalling that handshake.
func (t *TCP) recheckNew(l *link) {
	if secure, ok := l.conn.(*mtls.Conn); ok {
		t.recheck(l, secure.Began())
	}
}

// recheck replaces or closes a connection whose credentials are out of date.
//
// A peer whose certificate no longer verifies may have a newer one. Its connection therefore stays
// open for the time of one handshake after since, in which the dialing end can replace it. Closing
// it is not reported, because a peer without valid credentials is refused when it connects again.
func (t *TCP) recheck(l *link, since time.Time) {
	secure, ok := l.conn.(*mtls.Conn)
	if !ok {
		return
	}
	t.recheckName(l)
	trusted := secure.Recheck(time.Now()) == nil
	if !trusted || secure.Outdated() {
		async.Signal(l.outdated)
	}
	if !trusted {
		time.AfterFunc(t.limits.Load().Handshake-time.Since(since), func() {
			if secure.Recheck(time.Now()) != nil {
				t.revoke(l)
			}
		})
	}
}

// recheckName closes and reports the connection of a client whose name has become a member's.
func (t *TCP) recheckName(l *link) {
	if err := t.checkName(l.peer, l.client); err != nil {
		t.cfg.Refusals.Refused(err, l.peer, l.conn.RemoteAddr(), l.inbound)
		t.revoke(l)
	}
}

// revoke closes and counts a connection, unless it is closed already.
func (t *TCP) revoke(l *link) {
	l.once.Do(func() {
		t.count.add(&t.count.total.Revoked, 1)
		l.end()
	})
}
