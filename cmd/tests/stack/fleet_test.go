//go:build linux

package stack

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	fleetValues = 400 // The size of the store. A member needs several seconds to copy it.
	// replacementLimit exceeds the time of a replacement in docs/operating/FLEET.md, with cached DNS
	// answers, an overlap and a full store.
	replacementLimit = 3 * time.Minute
)

// An autoscaler replaces every host of a fleet, as docs/operating/FLEET.md describes.
func TestFleetIsReplaced(t *testing.T) {
	testsize.SkipUnlessFull(t)
	eachSeed(t, func(t *testing.T, seed uint64) {
		runTrace(t, &trace{seed: seed, limit: time.Hour}, func(sim *simulation) {
			newAutoscaler(sim).run(2, 10)
		})
	})
}

// autoscaler runs agents with their default settings. Each host is a new machine, and all have the
// same host name.
type autoscaler struct {
	*simulation

	draw      random
	spare     []string
	cacheTime time.Duration
	fillers   []string // The names that fill the store. Most seeds have none.
	records   sync.Map // The address of each member, by its entry in peers.
	workers   sync.WaitGroup

	leader atomic.Pointer[fleetHost]
	token  atomic.Uint64
	counts sync.Map     // The values of the counter whose writes have succeeded.
	count  atomic.Int64 // The latest of those values.
}

// fleetHost is a machine with its agent.
type fleetHost struct {
	*simhost.Process

	member, id string // The member's name is empty on a client.
	machine    *lab.Machine
	alive      context.Context // It ends when the autoscaler begins to destroy the host.
	doom       context.CancelFunc
}

func newAutoscaler(sim *simulation) *autoscaler {
	s := &autoscaler{simulation: sim, draw: sim.random("autoscaler"), spare: numbered("host", 45)}
	s.cacheTime = s.draw.between(time.Second, time.Minute)
	sim.proxy.process.Kill()
	sim.Cluster = simhost.NewCluster(sim.t, simhost.Options{ // The fleet has machines of its own.
		Machines: s.spare,
		Link:     lab.Link{Delay: wanRoundTrip / 2, Jitter: wanRoundTrip / 20, Loss: 0.01},
		Seed:     sim.seed,
		Dir:      sim.Path(""),
		MaxConns: maxConns,
	})
	sim.makeSecrets()
	sim.WriteFile(simhost.TokenFile, apiToken)
	return s
}

func (s *autoscaler) run(rounds, clients int) {
	var hosts []*fleetHost
	for _, member := range slices.Concat(s.members, make([]string, clients)) {
		hosts = append(hosts, s.launch(member, nil))
	}
	if err := hosts[0].Node().Init(s.ctx); err != nil {
		s.t.Error(err)
	}
	for _, h := range hosts {
		s.admit(h)
	}
	s.increment(hosts[0])
	s.fillers = s.fillStore(hosts[0])
	for range rounds {
		for _, i := range s.draw.Perm(len(hosts)) {
			hosts[i] = s.replace(hosts[i])
		}
	}
	time.Sleep(time.Minute)
	s.increment(hosts[0])
	s.checkStore(hosts[0], s.fillers)
	if s.leader.Load() == nil {
		s.foundf("fleet: nobody leads", "at the end")
	}
	for _, h := range hosts {
		h.doom()
		h.machine.PowerOff()
	}
	s.workers.Wait()
	time.Sleep(time.Minute)
}

// replace returns the successor of a host as soon as that is ready.
func (s *autoscaler) replace(old *fleetHost) (next *fleetHost) {
	// No member may stop while the store is full. Hosts die all the same, and must be replaced.
	if old.member != "" && len(s.fillers) == 0 {
		s.awaitPermission(old)
	}
	way := pick(s.draw, "power failure", "power failure", "shutdown", "kept disk", "overlap")
	s.notef("%s %s is replaced: %s", old.id, old.member, way)
	began := time.Now()
	old.doom()
	switch way {
	case "shutdown":
		old.Signal(os.Interrupt)
		<-old.Exited()
	case "overlap":
		next = s.launch(old.member, nil)
		time.Sleep(s.draw.between(time.Second, 30*time.Second))
	}
	old.machine.PowerOff()
	time.Sleep(s.draw.between(time.Millisecond, 20*time.Second))
	if way == "kept disk" {
		next = s.launch(old.member, old.machine)
	} else if next == nil {
		next = s.launch(old.member, nil)
	}
	s.admit(next)
	s.notef("%s is ready after %v", next.id, time.Since(began))
	// The guide always pauses here. A new voter has already waited for longer than most caches last.
	if old.member != "" && (way == "kept disk" || s.cacheTime > 30*time.Second) {
		time.Sleep(max(s.cacheTime, 10*time.Second))
	}
	return next
}

// awaitPermission waits until the cluster can spare a member. It asks as an embedded node does.
func (s *autoscaler) awaitPermission(h *fleetHost) {
	for began := time.Now(); ; time.Sleep(time.Second) {
		cluster, err := h.Node().Inspect(s.ctx)
		if err == nil && cluster.OKToStop {
			return
		}
		if time.Since(began) > replacementLimit {
			s.abort(fmt.Sprintf("%s may not stop: %s (%v)", h.id, cluster.WhyNotStop, err))
		}
	}
}

// launch starts a host, which takes the DNS name of its member.
func (s *autoscaler) launch(member string, diskOf *lab.Machine) *fleetHost {
	h := &fleetHost{member: member, id: s.spare[0], machine: s.Net.Machine(s.spare[0])}
	s.spare = s.spare[1:]
	h.alive, h.doom = context.WithCancel(s.ctx)
	h.machine.ClockRate = s.clockRate(h.id)
	h.machine.Limits = lab.Limits{Values: fleetValues, SendRate: 128 << 10}
	h.machine.Lookup = s.newResolver()
	h.machine.SetDisk(lab.Disk{Latency: time.Millisecond})
	if diskOf != nil {
		h.machine.AttachDisk(diskOf)
	}
	settings := simhost.Settings{
		Name:     member,
		Peers:    strings.Join(s.members, ","),
		StateDir: s.Path("absent/state"),
		Keys:     s.Path("keys/client"),
	}
	if member != "" {
		settings.Keys = s.Path("keys/member")
		settings.Listen = h.machine.Addr(simhost.PeerPort)
		s.records.Store(fmt.Sprint(member, ":", dmutex.DefaultPort), netip.MustParseAddrPort(h.machine.Addr(simhost.PeerPort)))
	}
	h.Process = s.NewProcess(h.id)
	log := logWriter{&process{Process: h.Process, agent: &agent{simulation: s.simulation, name: h.id}}}
	s.StartAgent(s.ctx, h.Process, simhost.AgentOptions{Settings: &settings, Log: log})
	<-h.Started()
	return h
}

// newResolver returns a resolver with its own cache.
func (s *autoscaler) newResolver() func(context.Context, string) ([]netip.AddrPort, error) {
	var cache sync.Map
	return func(_ context.Context, name string) ([]netip.AddrPort, error) {
		current, exists := s.records.Load(name)
		if addr, err := netip.ParseAddrPort(name); err == nil {
			return []netip.AddrPort{addr}, nil
		} else if !exists {
			return nil, &net.DNSError{Name: name, Err: "no such host", IsNotFound: true}
		}
		answer, cached := cache.LoadOrStore(name, current)
		if !cached {
			time.AfterFunc(s.cacheTime, func() { cache.Delete(name) })
		}
		return []netip.AddrPort{answer.(netip.AddrPort)}, nil
	}
}

// admit waits until a host is ready, and gives it work.
func (s *autoscaler) admit(h *fleetHost) {
	for began := time.Now(); h.Node().Ready() != nil; time.Sleep(wanRoundTrip) {
		if time.Since(began) > replacementLimit {
			s.abort(fmt.Sprint(h.id, " does not become ready: ", h.Node().Ready()))
		}
	}
	if n := h.Node().Status(); h.member != "" && n.Membership.Configuration > 1 && n.CaughtUp.IsZero() {
		s.foundf("fleet: a replacement is ready without the values", "%s", h.id)
	}
	s.workers.Go(func() {
		_ = h.Node().Mutex("leader").Lead(s.ctx, func(ctx context.Context, l *dmutex.Lease) error { return s.lead(ctx, h, l) })
	})
	s.repeat(h, 20*time.Second, s.increment)
	if h.member != "" {
		s.repeat(h, time.Second/4, func(h *fleetHost) { s.require(h, "a healthy voter is not ready", h.Node().Ready()) })
	}
}

func (s *autoscaler) repeat(h *fleetHost, interval time.Duration, f func(*fleetHost)) {
	s.workers.Go(func() {
		for ; h.alive.Err() == nil; time.Sleep(interval) {
			f(h)
		}
	})
}

// require reports an error on a host that is not being destroyed.
func (s *autoscaler) require(h *fleetHost, kind string, err error) {
	if err != nil && h.alive.Err() == nil {
		s.foundf("fleet: "+kind, "%s %s: %v", h.id, h.member, err)
	}
}

func (s *autoscaler) lead(ctx context.Context, h *fleetHost, lease *dmutex.Lease) error {
	s.notef("%s leads", h.id)
	if other := s.leader.Swap(h); other != nil {
		s.foundf("fleet: two hosts lead", "%s and %s", other.id, h.id)
	}
	defer s.leader.Store(nil)
	if token, err := lease.Token(ctx); err == nil && token <= s.token.Swap(token) {
		s.foundf("fleet: a fencing token falls", "%s: %d", h.id, token)
	}
	<-ctx.Done()
	s.require(h, "a healthy leader loses its lock", context.Cause(ctx))
	return nil
}

// increment adds one to the counter, which must include all earlier increments.
func (s *autoscaler) increment(h *fleetHost) {
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	before := s.count.Load()
	var count int64
	err := h.Node().Mutex("counter").Update(ctx, func(v dmutex.Value) dmutex.Value {
		count, _ = strconv.ParseInt(string(v.Data), 10, 64)
		count++
		return dmutex.Value{Data: strconv.AppendInt(nil, count, 10)}
	})
	if s.require(h, "a write fails", err); err != nil {
		return
	}
	if _, repeated := s.counts.LoadOrStore(count, true); repeated || count <= before {
		s.foundf("fleet: the counter loses a write", "%s writes %d", h.id, count)
	}
	s.count.Store(count)
}

// fillStore fills the store in some seeds, and returns the names that it has written.
func (s *autoscaler) fillStore(h *fleetHost) (names []string) {
	for full := !s.draw.oneIn(4); !full; {
		name := fmt.Sprint("filler", len(names))
		err := h.Node().Mutex(name).Update(s.ctx, setTo(strings.Repeat("x", dmutex.MaxValueBytes)))
		if full = errors.Is(err, dmutex.ErrStoreFull); !full {
			s.require(h, "a write fails", err)
			names = append(names, name)
		}
	}
	return names
}

func (s *autoscaler) checkStore(h *fleetHost, names []string) {
	for _, name := range names {
		if v, err := proxy.Of(h.Node()).PeekValue(s.ctx, name); len(v.Data) == 0 {
			s.foundf("fleet: a value is lost", "%s: %v", name, err)
		}
	}
}
