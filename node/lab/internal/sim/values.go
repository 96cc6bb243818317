package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// ValueOptions describe how callers use the values of their locks.
type ValueOptions struct {
	Use        float64       // The share of leases that use a value, or zero for a run without values.
	Impatient  float64       // The share of those leases that may unlock in the middle of an update.
	Job        float64       // The share of updates that use the space of jobs.
	Expiring   float64       // The share of writes whose value expires.
	Large      bool          // Values have the maximum size, so that they fill several pages.
	PeekEvery  node.Duration // The mean time between two reads without the lock, or zero for none.
	ClockError node.Duration // The error of wall clocks that the nodes tolerate.
	WrongWalls int           // The most hosts whose wall clocks may exceed that error.
	Blackout   float64       // The share of acknowledged writes after which all hosts lose power.
	// A forged Release follows each Request, so that members grant every request. Only the protocol
	// of values then keeps updates in order.
	BrokenLock bool
}

// change is what an update does with the value that it has read.
type change struct {
	kind     changeKind
	lifetime node.Duration // How long a new value lasts, or zero if it never expires.
}

type changeKind uint8

const (
	writeBack changeKind = iota // The update writes what it has read, which makes it a read.
	writeNew                    // The update writes a value that no other update writes.
	writeNone                   // The update deletes the value.
	giveUp                      // The caller gives up after the read.
)

// update is a Read and the Write that follows it.
type update struct {
	change
	key     value.Key
	began   moment
	attempt *attempt // The write, or nil while the update reads.
}

// peek is a read of one page without the lock.
type peek struct {
	who   *process
	life  int
	query value.Query
	began moment
}

// values generates the workload that uses values. It has its own source of randomness, which the
// logs use too, so that a run without values does not depend on them.
type values struct {
	*sim
	rand    *rand.Rand
	written int // The number of new values, which makes each one unique.
	peeks   map[peekID]*peek
}

// peekID identifies a peek within a run.
type peekID struct {
	machine, life int
	round         uint64
}

// planUpdates decides whether a lease of length d uses values. The final probe reads both spaces.
func (s *values) planUpdates(c *call, d node.Duration) {
	opt := &s.opt.Values
	switch {
	case opt.Use == 0, c.shared, c.limit > 0: // Readers and the holders of slots have no value.
		return
	case c.probe:
		c.updates = []*update{s.newUpdate(c, value.SpaceUser, change{}), s.newUpdate(c, value.SpaceJob, change{})}
	case chance(s.rand, opt.Use) && len(c.updates) == 0:
		c.impatient = chance(s.rand, opt.Impatient)
		for range pick(s.rand, 1, 1, 2, 4) {
			space := value.SpaceUser
			if chance(s.rand, opt.Job) {
				space = value.SpaceJob
			}
			c.updates = append(c.updates, s.newUpdate(c, space, s.drawChange()))
		}
	}
	s.readLater(c, upTo(s.rand, d/4))
}

func (s *values) newUpdate(c *call, space value.Space, how change) *update {
	return &update{change: how, key: value.Key{Space: space, Lock: c.lock}, began: never}
}

func (s *values) drawChange() change {
	how := change{
		kind: pick(s.rand, writeBack, writeBack, writeBack, writeNew, writeNew, writeNew, writeNew, writeNone, giveUp),
	}
	if g := s.opt.Values.ClockError; chance(s.rand, s.opt.Values.Expiring) {
		how.lifetime = 1 + upTo(s.rand, pick(s.rand, g/8, g, 3*g, 12*g, 1000*g))
	}
	return how
}

// later calls f after d, if the update is then still the current one of its call.
func (s *values) later(c *call, d node.Duration, f func(u *update, now node.Instant)) {
	if len(c.updates) == 0 {
		return
	}
	u := c.updates[0]
	life := c.life
	s.after(d, func() {
		c.who.hint(life, func(now node.Instant) {
			if s.callers.calls[c.id] == c && len(c.updates) > 0 && c.updates[0] == u {
				f(u, now)
			}
		})
	})
}

// readLater begins the next update of a call after d.
func (s *values) readLater(c *call, d node.Duration) {
	s.later(c, d, func(u *update, now node.Instant) {
		if u.began == never {
			s.traceCall(c, "reads %s", describeKey(u.key))
			u.began = s.now
			c.who.core.Values().Read(now, c.id, u.key.Space)
		}
	})
}

// write begins the write of an update that has read a value.
func (s *values) write(c *call, u *update, found value.Value, now node.Instant) {
	next := found
	switch u.kind {
	case writeNew:
		next = s.newValue(c.who, u.lifetime, now)
	case writeNone:
		next = value.Value{}
	case writeBack, giveUp:
	}
	s.traceCall(c, "writes %s to %s", describeValue(next), describeKey(u.key))
	if c.who.core.Values().Write(now, c.id, u.key.Space, next) {
		u.attempt = s.registers.begin(c, u, found, next)
	}
}

// newValue returns a unique value. Its lifetime counts from the members' time if that is known.
func (s *values) newValue(p *process, lifetime node.Duration, now node.Instant) value.Value {
	s.written++
	v := value.Value{Data: fmt.Sprintf("v%d", s.written)}
	if s.opt.Values.Large {
		v.Data += strings.Repeat(" ", value.MaxData-len(v.Data))
	}
	if lifetime > 0 {
		clocks, failure := p.core.Values().Time(now)
		from := clocks.Reached
		if failure == 0 {
			s.registers.checkTime(p, from)
		} else {
			from = trueWall(s.now)
		}
		v.Expires = from + int64(lifetime)
	}
	return v
}

// handleEvent handles the result of a read, a write or a peek. It must not call the core.
func (s *values) handleEvent(p *process, e *node.Event) {
	if e.Call == 0 {
		s.endPeek(p, e)
		return
	}
	c := s.callers.calls[e.Call]
	if c == nil || c.who != p || len(c.updates) == 0 || c.updates[0].began == never {
		s.fail("%s reports a result for call %d, which expects none", p.name, e.Call)
		return
	}
	u := c.updates[0]
	result := *e.Value
	if result.Failure == 0 && u.attempt == nil {
		s.registers.checkRead(c, u, result.Value)
	}
	switch {
	case result.Failure != 0:
		s.retry(c, u, result.Failure)
	case u.attempt != nil:
		s.acknowledge(c, u)
	case u.kind == giveUp:
		s.nextUpdate(c)
	default:
		s.later(c, s.thinkTime(c), func(u *update, now node.Instant) {
			s.write(c, u, result.Value, now)
		})
	}
}

func (s *values) acknowledge(c *call, u *update) {
	s.registers.acknowledge(u.attempt)
	if !s.quiet && chance(s.rand, s.opt.Values.Blackout) {
		s.after(0, s.blackout)
	}
	s.nextUpdate(c)
}

// retry repeats an update that has failed, unless the caller gives up.
func (s *values) retry(c *call, u *update, failure value.Failure) {
	s.stats.FailedUpdates++
	s.checkValueFailure(c.who, u.began, failure)
	s.registers.abandon(u.attempt)
	if s.givesUp(failure) {
		s.nextUpdate(c)
		return
	}
	c.updates[0] = s.newUpdate(c, u.key.Space, u.change)
	s.readLater(c, s.opt.TTL/16)
}

// givesUp decides whether a caller abandons a failed update. A caller gives up if the store is
// full, and sometimes during the faults. After the faults it keeps its lock and retries, so that an
// update that never succeeds is detected.
func (s *values) givesUp(failure value.Failure) bool {
	if failure == value.Full {
		return true
	}
	return !s.healed && chance(s.rand, 0.5)
}

func (s *values) nextUpdate(c *call) {
	c.updates = c.updates[1:]
	s.readLater(c, s.thinkTime(c))
}

// thinkTime draws the time between two operations of a lease.
func (s *values) thinkTime(c *call) node.Duration {
	if c.scripted {
		return 0
	}
	return pick(s.rand, 0, 0, upTo(s.rand, s.opt.TTL/16))
}

// dropUpdates forgets the updates of a call whose lease or process has ended.
func (s *values) dropUpdates(c *call) {
	if len(c.updates) > 0 {
		s.registers.abandon(c.updates[0].attempt)
	}
	c.updates = nil
}

// blackout cuts the power of all hosts at once. They boot again one after the other.
func (s *values) blackout() {
	if s.quiet {
		return
	}
	s.stats.Blackouts++
	for _, p := range s.operators.hosts() {
		s.losePower(p)
		s.after(upTo(s.rand, pick(s.rand, s.opt.TTL/4, 3*s.opt.TTL)), func() { s.start(p) })
	}
}

// losePower stops a machine, which loses everything that it has not synced.
func (s *values) losePower(p *process) {
	s.stop(p, "LOSES POWER")
	p.setClock(node.Instant(1 + upTo(s.rand, s.opt.TTL)))
}

// correctWalls corrects the wrong wall clocks when the liveness phase begins, unless every node
// reaches a majority of correct ones anyway.
func (s *values) correctWalls() {
	majorityReachable := !s.half && !s.registers.wallsWrong
	if s.opt.Values.Use == 0 || majorityReachable {
		return
	}
	for _, p := range s.operators.hosts() {
		if !p.hasCorrectWall() {
			p.wallOff = 0
		}
	}
}

// nextPeek schedules the next read without the lock, until the liveness phase is under way.
func (s *values) nextPeek() {
	if s.opt.Values.PeekEvery == 0 {
		return
	}
	s.after(around(s.rand, s.opt.Values.PeekEvery), func() {
		query := value.Query{Space: pick(s.rand, value.SpaceUser, value.SpaceUser, value.SpaceJob)}
		if chance(s.rand, 0.6) {
			query.Lock = s.someLock()
		}
		s.beginPeek(pick(s.rand, s.procs...), query)
		s.nextPeek()
	})
}

// beginPeek reads one page through a node, if that node runs.
func (s *values) beginPeek(p *process, query value.Query) {
	life := p.life
	p.hint(life, func(now node.Instant) {
		s.trace("%s peeks at %+v", p.name, query)
		id := peekID{p.index, life, p.core.Values().Scan(now, query)}
		s.peeks[id] = &peek{who: p, life: life, query: query, began: s.now}
		ttl := cmp.Or(p.core.LeaseTTL(), max(p.runs.ttl, node.MaxPace)) // A client may have reached no member yet.
		s.after(2*max(ttl, s.opt.TTL), func() { s.checkPeekEnded(id) })
	})
}

// endPeek checks the result of a peek, and reads the next page if there is one.
func (s *values) endPeek(p *process, e *node.Event) {
	id := peekID{p.index, p.life, e.Round}
	k := s.peeks[id]
	result := e.Value
	if k == nil {
		s.fail("%s reports a result for round %d, which no peek has", p.name, e.Round)
		return
	}
	delete(s.peeks, id)
	if result.Failure != 0 {
		s.checkValueFailure(p, k.began, result.Failure)
		return
	}
	s.registers.checkPage(k, result)
	if next := k.query; result.Next != "" {
		s.stats.FurtherPages++
		next.After = result.Next
		s.after(0, func() { s.beginPeek(p, next) })
	}
}

// forgeRelease breaks the lock. It makes the member drop a request as soon as the member has
// granted it, while the requester still counts the grant.
func (p *process) forgeRelease(request node.Message) {
	release := request
	release.Type = node.MsgRelease
	life := p.life
	p.sim.after(0, func() {
		p.awake(life, func() {
			now := p.now()
			p.core.Step(now, release)
			p.collect(now)
		})
	})
}
