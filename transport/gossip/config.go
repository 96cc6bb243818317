package gossip

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
)

// Limits. Peers are a limit of the cluster as a whole; the others
// keep what a stranger can cost small.
const (
	maxPeers       = 127
	maxNodes       = 3 * maxPeers // in one push/pull: peers, former peers, and those that died a moment ago
	maxStreams     = 64           // inbound connections open at once
	maxStreamBytes = 256 << 10    // read from one connection; a full view of maxNodes is well below
	streamTimeout  = 5 * time.Second
	dialTimeout    = 2 * time.Second
	leaveTimeout   = 400 * time.Millisecond

	minRetransmit     = 4
	maxGossipInterval = 200 * time.Millisecond
)

// Timing chooses how quickly failures are noticed and how much traffic that
// costs.
type Timing string

// The timings.
const (
	TimingLocal Timing = "local" // one machine: short time-outs
	TimingLAN   Timing = "lan"   // default: probe each second, seconds until a crash is noticed
	TimingWAN   Timing = "wan"   // long round trips: probe every 5 s
)

// Config says who takes part and over what. [Start] copies it and never writes to
// it. Package dmutex has checked its names, addresses and keys.
type Config struct {
	// Name is this node's own name. It must be among the peers.
	Name string

	// Cluster goes in front of every packet and stream as a label, at most 255
	// bytes. Traffic with another label is dropped: it keeps two clusters apart
	// that were pointed at each other by mistake. It is no secret.
	Cluster string

	// Peers gives the address ("host:port") of each member of the cluster, this node
	// included. It may be the only one. [Gossip.SetPeers] replaces them.
	Peers map[string]string

	// Conns brings inbound gossip connections, nothing read from them yet. The
	// package owns a connection once it has received it, and receives none after
	// Close: what is still in the channel then belongs to the sender. Closing the channel
	// is allowed and means that no more will come.
	Conns <-chan net.Conn

	// Packets is the shared UDP socket. From Start to Close only this package
	// reads from it and sets its read deadline; it is written to from many
	// goroutines. Its owner closes it, best after Close.
	Packets net.PacketConn

	// Keys seal packets, and streams unless there is TLS: AES-GCM with keys of 16, 24 or
	// 32 random bytes, at most 8. The first seals, all open. Nil: gossip is plain.
	Keys [][]byte

	// TLS carries streams, to and from members of the cluster only. What comes in through
	// Conns must then be [mtls.Conn]. Nil: no TLS.
	TLS *mtls.Credentials

	// Watch hears of streams that are refused because of TLS. Nil: nobody does.
	Watch *mtls.Watcher

	// Timing is LAN when empty.
	Timing Timing

	// Seed decides in which order, and when, peers are joined that are not in the view. Give
	// each node another one, so that nodes started together do not stay in step.
	// memberlist has a source of its own, which no seed reaches.
	Seed uint64

	// Logger receives what memberlist logs and the failures to join, at level debug, bounded
	// in length and rate. Nil: silent.
	Logger logrus.FieldLogger

	// Changed hears that a member is up, as far as gossip knows, or that it has left or does not
	// answer anybody. The calls come one at a time from one goroutine that
	// belongs to the gossip and holds no lock; while one is under way no further ones
	// come, so it must not block for long and must not call Close. Changes that undo
	// each other before they could be told are left out. This node itself is never
	// reported.
	Changed func(name string, alive bool)

	// Trouble hears of what somebody has to mend, each time that it is seen, with the name or
	// the address of who it is about. Any goroutine calls it; it must not block. Nil: nobody
	// hears.
	Trouble func(kind Trouble, about string)

	// Resolver knows where the host names of peers lead. Its owner closes it, after the
	// gossip. Nil: peers must have IP addresses.
	Resolver *transport.Resolver

	// Hooks of this package's own tests.
	joinEvery time.Duration
	dial      func(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	tune      func(*memberlist.Config)
}

// memberlistConfig builds a fresh configuration, as memberlist writes to the one that it is given.
// It also returns the mean time between two rounds of joining: shorter, and a node that starts is
// found earlier; longer, and fewer dials are futile.
func (c *Config) memberlistConfig(t *netTransport, v *view, logTo *logWriter) (m *memberlist.Config, joinEvery time.Duration) {
	switch c.Timing {
	case TimingLocal:
		m, joinEvery = memberlist.DefaultLocalConfig(), time.Second
	case TimingWAN:
		m, joinEvery = memberlist.DefaultWANConfig(), 10*time.Second
	default:
		m, joinEvery = memberlist.DefaultLANConfig(), 3*time.Second
	}
	m.Name = c.Name
	m.Label = c.Cluster
	m.Transport = t
	m.Logger = log.New(logTo, "", 0)
	m.Events, m.Alive, m.Conflict = v, v, v
	m.Delegate = nil // no user messages, no meta, no user state
	m.BindAddr, m.BindPort = placeholderIP, placeholderPort
	m.AdvertiseAddr, m.AdvertisePort = placeholderIP, placeholderPort
	// Names lead to addresses here, so a send without a name has no goal.
	m.RequireNodeNames = true
	// Packets are small, and an unpacker is one more thing to attack.
	m.EnableCompression = false
	if len(c.Keys) > 0 {
		m.UDPBufferSize -= 1 + sealedExtra // packets grow by this
	}
	// A piece of news is passed on this often, by each node, whomever to; with the 2
	// of the local preset all of it may go to the one member that it is about.
	m.RetransmitMult = max(m.RetransmitMult, minRetransmit)
	m.TCPTimeout = min(m.TCPTimeout, streamTimeout)
	// Nothing is sent while there is no news, so this costs nothing; it lets the
	// farewell out in the short time that Close has.
	m.GossipInterval = min(m.GossipInterval, maxGossipInterval)
	// All of us advertise the same placeholder. Should a foreign program have
	// taken a name with another address, let the rightful one have it back as soon
	// as the first is dead.
	m.DeadNodeReclaimTime = m.ProbeInterval
	if c.tune != nil {
		c.tune(m)
	}
	return m, cmp.Or(c.joinEvery, joinEvery)
}
