//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node"      //nolint:depguard // The test breaks the protocol.
	"github.com/treequorum/dmutex/transport" //nolint:depguard // The test breaks the protocol.
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// startWithClients starts three members and the client e. It returns the directory of the
// certificates, which also has that of the client rogue, and a shared one.
func startWithClients(t testing.TB) (c *cluster, keys string) {
	t.Helper()
	keys = t.TempDir()
	c = newCluster(t, fleet.Config{Members: fleet.Names(3), Others: []string{"e"}, Flags: func(name string) []string {
		return []string{"--keys", filepath.Join(keys, name)}
	}})
	ca := testca.New(t)
	for _, name := range fleet.Names(3) {
		ca.Write(filepath.Join(keys, name), ca.Member("dmutex", name))
	}
	for dir, name := range map[string]string{"e": "e", "rogue": "rogue", "client": ""} {
		ca.Write(filepath.Join(keys, dir), ca.Client("dmutex", name))
	}
	c.startAll()
	c.launch("e")
	c.awaitReady("e")
	return c, keys
}

// rogueClient sends arbitrary messages to all members with a client's certificate.
type rogueClient struct {
	tcp    *transport.TCP
	header node.Message

	members         sync.Map // The incarnation of each member.
	refused, served atomic.Bool
}

func (r *rogueClient) Deliver(m node.Message) {
	r.members.LoadOrStore(m.From, m.FromIncarnation)
	if m.Reason == node.ReasonTooManyRequests || m.Reason == node.ReasonQueueFull {
		r.refused.Store(true)
	}
	if m.Type == node.MsgWatchReply || m.Type == node.MsgGrant {
		r.served.Store(true)
	}
}

func (*rogueClient) PeerBusy(string)                      {}
func (*rogueClient) PeerRefused(string)                   {}
func (*rogueClient) PeerGone(string)                      {}
func (*rogueClient) PeerMismatch(transport.MismatchError) {}

func (c *cluster) rogueClient(keys, name string) *rogueClient {
	c.t.Helper()
	credentials, err := mtls.Load(keys)
	c.must(err)
	status, err := c.Status(c.t.Context(), "n1")
	c.must(err)
	cluster, peers := credentials.Identity().Cluster, map[string]string{}
	for _, member := range c.Nodes() {
		peers[member] = c.address(member)
	}
	core, err := node.New(node.Config{ // An honest core supplies the header.
		Name: name, Members: c.Nodes(), Cluster: cluster, LeaseTTL: node.Duration(status.LeaseTTL),
		Drift: int64(status.MaxClockDrift * 1e6), Incarnation: node.Incarnation{Start: 1, Random: 1},
	}, 1, 1)
	c.must(err)
	core.Tick(node.Instant(status.LeaseTTL))
	r := &rogueClient{header: core.TakeOutput().Messages[0]}
	r.header.Membership = nil
	r.tcp = transport.NewTCP(transport.TCPConfig{Name: name, Cluster: cluster, Peers: peers, TLS: credentials})
	c.must(r.tcp.Start(r))
	c.t.Cleanup(func() { _ = r.tcp.Close(c.t.Context()) })
	return r
}

// send sends a message to all members, as the numbered process of the client.
func (r *rogueClient) send(typ node.MessageType, process, counter int, lock string) {
	m := r.header
	m.Type, m.FromIncarnation.Start, m.Lock = typ, int64(1+process), lock
	m.ID = node.RequestID{Incarnation: m.FromIncarnation, Counter: uint64(1 + counter)}
	m.Holding, m.Label, m.Host = true, strings.Repeat("l", 128), strings.Repeat("h", 128)
	m.Echo = 1 << 60 // A member serves an earlier incarnation only after an echo.
	for _, m.To = range []string{"n1", "n2", "n3"} {
		known, _ := r.members.Load(m.To)
		m.ToIncarnation, _ = known.(node.Incarnation)
		r.tcp.Send(m)
		if counter%16 == 0 {
			keepAlive := m
			keepAlive.Type = node.MsgKeepAlive
			r.tcp.Send(keepAlive)
		}
	}
}

// The agent of a client refuses to end a member's lease, and the members ignore a program that uses
// the client's certificate directly.
func TestClientCannotEndAnotherLease(t *testing.T) {
	check(t, func(t testing.TB) {
		c, keys := startWithClients(t)
		began := time.Now()
		holder := c.hold("n1", "payroll", newJournal(t))
		for _, flags := range [][]string{{"--force", "--yes"}, {}} {
			unlock := c.job("e", append([]string{"unlock", "payroll"}, flags...)...)
			unlock.want(77)
			expect(t, strings.Contains(unlock.output(), "against the HTTP API of a member"), "%s", unlock.output())
		}
		lock, err := c.Client("e").InspectLock(t.Context(), "payroll")
		c.must(err)
		rogue := c.rogueClient(filepath.Join(keys, "rogue"), "rogue")
		m := rogue.header
		m.Type, m.To, m.Action, m.Lock, m.Holder, m.Operator, m.Round = node.MsgAction, "n1", node.ActionForce, "payroll", "n1", "rogue", 1
		_, err = fmt.Sscanf(lock.Holders[0].LeaseID, "n1.%x.%x.%x.%x", &m.ID.Incarnation.Start, &m.ID.Incarnation.Random, &m.ID.Counter, &m.Lease)
		c.must(err)
		member, err := c.Agent("n1")
		c.must(err)
		poll.Until(t, patience, "the member drops the action", func() bool {
			for _, m.Directory = range []uint64{1, 0} {
				rogue.tcp.Send(m)
			}
			return strings.Contains(member.Stderr(), "a client may not end")
		})
		holder.holds(began)
		c.job("n2", "unlock", "payroll", "--force", "--yes").want(0)
		holder.want(70)
	})
}

// clientFlood is one way in which a client's certificate can load the members.
type clientFlood struct {
	names int // With more than one name, the flood uses a shared certificate.
	send  func(r *rogueClient, i int)
}

func clientFloods() map[string]clientFlood {
	long := func(i int) string { return fmt.Sprintf("%0240d", i) }
	locks := func(r *rogueClient, i int) { r.send(node.MsgRequest, 0, i, long(i)) }
	watches := func(r *rogueClient, i int) {
		r.send(node.MsgKeepAlive, i/512, i, "")
		r.send(node.MsgWatch, i/512, i, long(i))
	}
	part := func(role node.Role, parts, perLock int) func(*rogueClient, int) {
		return func(r *rogueClient, i int) {
			r.send(node.MsgRequest, i/16%32, i, node.LockName{Lock: long(i / perLock), Role: role, Number: 1 + (i/512*16+i%16)%parts}.Encode())
		}
	}
	shares := part(node.RoleShare, node.MaxShares, math.MaxInt32)
	return map[string]clientFlood{
		"locks":        {1, locks},
		"incarnations": {1, func(r *rogueClient, i int) { r.send(node.MsgRequest, i/16%32, i, long(i)) }},
		"shares":       {1, shares},
		"shares that wait": {1, func(r *rogueClient, i int) {
			if i%100 == 0 {
				r.send(node.MsgRequest, 31, 0, long(0))
			}
			shares(r, i)
		}},
		"slots":            {1, part(node.RoleSlot, node.MaxSlots, 32*node.MaxSlots)},
		"watches":          {1, watches},
		"names":            {50, locks},
		"names that watch": {50, watches},
	}
}

// While a client floods all members for 10 seconds, a job keeps its lock, other callers get locks,
// values and jobs, and the members stay below the memory limit of the Helm chart.
func TestClientFlood(t *testing.T) {
	for name, flood := range clientFloods() {
		t.Run(name, func(t *testing.T) { stall.Try(t, flood.run) })
	}
}

func (f clientFlood) run(t testing.TB) {
	memoryLimit := uint64(chartMemoryLimit(t)) << 20
	c, keys := startWithClients(t)
	began := time.Now()
	holder := c.hold("n1", "payroll", newJournal(t))
	rogues, agents := []*rogueClient{c.rogueClient(filepath.Join(keys, "rogue"), "rogue")}, []string{"n2", "e"}
	if f.names > 1 { // A shared certificate can use up the room of all clients.
		rogues, agents = nil, []string{"n2"}
		for i := range f.names {
			rogues = append(rogues, c.rogueClient(filepath.Join(keys, "client"), fmt.Sprint("rogue", i)))
		}
	}
	var flooding sync.WaitGroup
	var ended atomic.Bool
	defer flooding.Wait()
	flooding.Go(func() {
		f.flood(rogues)
		time.Sleep(2 * ttl) // The sessions time out, which is work for the members too.
		ended.Store(true)
	})
	var peak uint64
	for round := 0; !ended.Load(); round++ {
		agent, name := agents[round%len(agents)], fmt.Sprint("other", round)
		c.lock(agent, name, "--wait", "5s", "--require-token", "--", "true").want(0)
		c.job(agent, "value", name, "--set", "1").want(0)
		c.lock(agent, name+"-job", "--wait", "5s", "--once", "ever", "--", "true").want(0)
		for _, member := range c.Nodes() {
			usage, err := c.Usage(t.Context(), member)
			c.must(err)
			peak = max(peak, usage.Bytes)
		}
	}
	// A busy machine may reach no limit in that time, so package node tests the limits themselves.
	served := slices.ContainsFunc(rogues, func(r *rogueClient) bool { return r.served.Load() })
	expect(t, served, "the members have served the flood; a request was refused: %v", rogues[0].refused.Load())
	expect(t, peak < memoryLimit, "the largest member had %d MiB, bound %d MiB", peak>>20, memoryLimit>>20)
	holder.holds(began)
}

// flood sends messages for 10 seconds, as fast as the members accept them.
func (f clientFlood) flood(rogues []*rogueClient) {
	for i, began := 0, time.Now(); time.Since(began) < floodTime; i++ {
		f.send(rogues[i%len(rogues)], i)
		if i%100 == 0 { // The transport drops what does not fit into its queue.
			time.Sleep(time.Millisecond)
		}
	}
}
