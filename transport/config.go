package transport

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// TCPConfig configures a TCP transport. The caller must have validated the names and addresses.
type TCPConfig struct {
	// Name is this node's name. Every message that it sends must have this name in From.
	Name string
	// Cluster is the cluster name, which must be equal at both ends of a connection. It may be
	// empty.
	Cluster string
	// Peers maps the name of each member to its "host:port". NewTCP copies the map, and SetPeers
	// replaces it. A node that is not listed receives only replies.
	Peers map[string]string
	// Resolver resolves the host names of peers. The caller closes it after the transport. If it is
	// nil, all peers must have IP addresses.
	Resolver *Resolver
	// Port accepts inbound connections. The caller closes it after the transport. If it is nil, the
	// node is a client and accepts no connections.
	Port *Port
	// Dial opens an outbound connection. If it is nil, [DialTCP] is used.
	Dial func(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	// DialPeer takes the place of Resolver and Dial if it is set. It receives an entry of Peers.
	DialPeer func(ctx context.Context, name, addr string) (net.Conn, error)
	// Seed seeds the jitter of reconnects. Nodes should use different seeds, so that they do not
	// all dial a restarted peer at the same time.
	Seed uint64
	// TLS authenticates both ends of every connection. It must have this node's identity, and the
	// Port must use the same credentials. If it is nil, connections are plaintext.
	TLS *mtls.Credentials
	// Refusals is notified of connections that are refused because of TLS. It may be nil.
	Refusals *mtls.RefusalCounter
	// Limits overrides the default limits.
	Limits Limits
}

// Limits bounds the memory and the waiting times of a TCP transport. A zero field selects the
// default.
type Limits struct {
	// QueueMessages and QueueBytes limit the queue of one connection (default 1,024 messages and 1
	// MiB). Beyond either limit the oldest message is dropped. Each connection may hold another 64
	// KiB that is being written.
	QueueMessages int
	QueueBytes    int
	// QueueAge is the maximum time that a message may wait in a queue (default 2 s). An older
	// message is dropped, because the protocol has retransmitted it by then.
	QueueAge time.Duration
	// Dial is the timeout of one connection attempt, not counting name resolution (default 5 s).
	// The kernel retransmits a lost SYN only after 1, 3 and 7 s, so a shorter timeout reconnects
	// sooner after a partition.
	Dial time.Duration
	// Handshake is the timeout for the TLS handshake and the exchange of hellos on an outbound
	// connection (default 5 s). [PortConfig] has the timeout for inbound connections. It is also
	// how long a connection stays open after its peer's certificate has stopped being valid.
	Handshake time.Duration
	// Recheck is the interval at which the certificates of open connections are verified again
	// (default 1 minute). They are also verified whenever the credentials are replaced.
	Recheck time.Duration
	// Read is the timeout for the rest of a frame once its first byte has arrived. Write is the
	// timeout for one write. Both default to 5 s, and both close the connection.
	Read, Write time.Duration
	// Silence is how long a peer may leave messages unanswered before a second connection is dialed
	// (default 5 s). The connection that responds first is kept. After a partition TCP may not
	// retransmit for a long time, and a firewall may have dropped the old connection. After a
	// needless second connection, the limit is at least 1 s for the next 10 s.
	Silence time.Duration
	// BackoffMax caps the delay before a peer is dialed again (default 1 s). The delay is random.
	// Its upper bound starts at 20 ms and doubles with each failure. A connection that stays open
	// for BackoffMax resets the bound. While a member answers that it is busy, the cap of a client
	// doubles up to three times.
	BackoffMax time.Duration
	// IdleBackoffMin and IdleBackoffMax are the first and the highest upper bound of that delay
	// while the node is idle (default 3 s and 30 s). See [TCP.SetIdle].
	IdleBackoffMin, IdleBackoffMax time.Duration
	// Drain is how long Close may spend sending queued messages (default 500 ms).
	Drain time.Duration
}

// withDefaults returns l with its unset fields replaced by the defaults.
func (l Limits) withDefaults() Limits {
	setDefault(&l.QueueMessages, 1024)
	setDefault(&l.QueueBytes, 1<<20)
	setDefault(&l.QueueAge, 2*time.Second)
	setDefault(&l.Dial, 5*time.Second)
	setDefault(&l.Handshake, defaultHandshake)
	setDefault(&l.Recheck, time.Minute)
	setDefault(&l.Read, 5*time.Second)
	setDefault(&l.Write, 5*time.Second)
	setDefault(&l.Silence, 5*time.Second)
	setDefault(&l.BackoffMax, time.Second)
	setDefault(&l.IdleBackoffMin, 3*time.Second)
	setDefault(&l.IdleBackoffMax, 30*time.Second)
	setDefault(&l.Drain, 500*time.Millisecond)
	return l
}

func setDefault[T int | time.Duration](v *T, d T) {
	if *v <= 0 {
		*v = d
	}
}
