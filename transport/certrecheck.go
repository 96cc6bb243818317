package transport

import (
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// recheckAll verifies the certificates of all connections whenever the credentials are replaced,
// and at least once per [Limits].Recheck. It returns when the transport closes.
func (t *TCP) recheckAll() {
	tick := time.NewTicker(t.limits.Load().Recheck)
	defer tick.Stop()
	for {
		changed := t.cfg.TLS.Changed() // Get the channel first, so that no replacement is missed.
		now := time.Now()
		for _, l := range t.allLinks() {
			t.recheck(l, now)
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-t.closing:
			return
		}
	}
}

// recheck closes a connection whose peer is no longer authorized. It is also called for each new
// connection, because the credentials or the peers may have changed during the handshake.
func (t *TCP) recheck(l *link, now time.Time) {
	secure, ok := l.conn.(*mtls.Conn)
	if !ok {
		return
	}
	t.revoke(l, secure.Recheck(now))
	t.revoke(l, t.checkName(l.peer, l.client))
}

// revoke closes and reports a connection if err is not nil.
func (t *TCP) revoke(l *link, err error) {
	if err != nil {
		l.once.Do(func() {
			t.count.add(&t.count.Revoked, 1)
			t.cfg.Watch.Refused(err, l.peer, l.conn.RemoteAddr(), l.inbound)
			l.end()
		})
	}
}
