package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// registers checks that the values of locks are linearizable. It sees only what callers see, and it
// does not assume that a lock has one holder.
//
// Each write is an attempt to replace the value that its caller has found. An attempt can follow
// another one if it has found the value that the other one wrote. Any two acknowledged attempts
// must be connected by a chain of such steps, in the order of real time. The chain may pass through
// attempts that failed, because a failed write may have happened.
//
// A read is an attempt that writes what it has found. Once a read has reported that a value has
// expired, no chain therefore leads back to that value.
type registers struct {
	*sim
	byKey      map[registerKey]*register
	catchUps   map[catchUpKey]moment // A time before the start of each catch-up that has ended.
	recoveries []recovery
	wallsWrong bool // The voters of some configuration had no majority of correct wall clocks.
}

// catchUp is the latest catch-up that a process has completed or has found in its log.
type catchUp struct {
	wall  int64  // The member's wall clock at the start.
	ended moment // When it ended or the process started. The next catch-up begins later.
}

// catchUpKey identifies a catch-up within a run.
type catchUpKey struct {
	member string
	wall   int64
}

// recovery is one run of recover. It may lose what happened between its two times.
type recovery struct{ caughtUp, at moment }

// registerKey identifies a value within a run.
type registerKey struct {
	value.Key
	cluster uint64
}

// register is the history of one value.
type register struct {
	attempts []*attempt // In the order of their writes. The first one stands for the initial state.
	expiring bool       // Some attempt has written a value that expires.
}

// attempt is one write, together with the read before it.
type attempt struct {
	register     *register
	key          value.Key
	who          string
	found, wrote value.Value
	began        moment // When the read began.
	sent         moment // When the write began.
	ended        moment // When the write succeeded or failed or the lease ended, or never.
	acknowledged bool
	// When an attempt was acknowledged that began after this one had ended, or never. An operation
	// that begins later cannot find the value of this attempt.
	superseded moment
}

// of returns the register of a key in a cluster.
func (rs *registers) of(cluster uint64, key value.Key) *register {
	if all := rs.history.clusters; len(all) > 0 && cluster != all[0] && !rs.excuse(excuseSecondCluster) {
		cluster = all[0]
	}
	r := rs.byKey[registerKey{key, cluster}]
	if r == nil {
		r = &register{attempts: []*attempt{{who: "the initial state", acknowledged: true, superseded: never}}}
		rs.byKey[registerKey{key, cluster}] = r
	}
	return r
}

// begin records that an update has begun to write.
func (rs *registers) begin(c *call, u *update, found, wrote value.Value) *attempt {
	r := rs.of(c.claim.cluster, u.key)
	a := &attempt{
		register:   r,
		key:        u.key,
		who:        fmt.Sprintf("%s call %d", c.who.name, c.id),
		found:      found,
		wrote:      wrote,
		began:      u.began,
		sent:       rs.now,
		ended:      never,
		superseded: never,
	}
	r.attempts = append(r.attempts, a)
	r.expiring = r.expiring || wrote.Expires != 0
	return a
}

// abandon records that the caller will never learn the outcome of an attempt. It ignores nil.
func (rs *registers) abandon(a *attempt) {
	if a != nil {
		a.ended = rs.now
	}
}

// acknowledge checks an attempt that has succeeded against the other acknowledged attempts.
func (rs *registers) acknowledge(a *attempt) {
	r := a.register
	if rs.opt.Values.BrokenLock && a.sent == rs.now && a.wrote == a.found {
		// The lease has repeated a read from its memory, which is the only step that needs the lock.
		r.attempts = without(r.attempts, []*attempt{a})
		return
	}
	rs.stats.Updates++
	a.ended = rs.now
	a.acknowledged = true
	for _, other := range r.attempts {
		if other == a || !other.acknowledged || other.superseded < a.began {
			continue
		}
		before := rs.predecessors(a, other.began)
		if slices.Contains(before, other) {
			continue
		}
		precedesOther := other.ended >= a.began && slices.Contains(rs.predecessors(other, a.began), a)
		if !precedesOther && !rs.excused(r, other, before) {
			rs.violate("%s of %s: %v does not follow %v", describeKey(a.key), a.who, a, other)
		}
	}
	rs.checkNotExpired(a.key, a.found, a.began)
	for _, old := range r.attempts {
		if old != a && old.ended <= a.began {
			old.superseded = min(old.superseded, rs.now)
		}
	}
}

// predecessors returns an attempt, and the attempts from which a chain leads to it. It ignores the
// attempts that were superseded before the given time.
func (rs *registers) predecessors(a *attempt, since moment) []*attempt {
	all := []*attempt{a}
	for i := 0; i < len(all); i++ {
		next := all[i]
		for _, p := range a.register.attempts {
			if p.superseded >= max(since, next.began) && p.sent <= next.ended &&
				rs.explains(p, next.found, next.sent) && !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// explains reports whether a read that ended at the given time may find v after attempt p.
func (rs *registers) explains(p *attempt, v value.Value, ended moment) bool {
	if p.wrote == v {
		return true
	}
	expired := p.wrote.Expires != 0 && p.wrote.Expires <= trueWall(ended)+int64(rs.opt.Values.ClockError)
	return expired && v == value.Value{}
}

// checkNotExpired checks that a read does not find a value long after its expiry (V6).
func (rs *registers) checkNotExpired(key value.Key, found value.Value, began moment) {
	late := found.Expires != 0 && found.Expires+3*int64(rs.opt.Values.ClockError) < trueWall(began)
	if late && !rs.excusedByWallClocks() {
		rs.violate("%s is %s for a read that began at %s",
			describeKey(key), describeValue(found), seconds(node.Duration(began)))
	}
}

// checkTime checks the members' time, from which a caller counts the lifetime of a value (V6).
func (rs *registers) checkTime(p *process, wall int64) {
	off := node.Duration(wall - trueWall(rs.now))
	clockError := rs.opt.Values.ClockError
	wrong := off > clockError || off < -3*clockError
	if wrong && !rs.excusedByWallClocks() {
		rs.violate("the members' time at %s is wrong by %s", p.name, seconds(off))
	}
}

// excusedByWallClocks reports whether wrong wall clocks excuse an error in the expiry of a value.
// It counts the excuse, so call it only after finding such an error.
func (rs *registers) excusedByWallClocks() bool {
	return rs.wallsWrong && rs.excuse(excuseWrongExpiry)
}

// excused reports whether an operation may have missed an acknowledged attempt. The argument chain
// holds the operation and its predecessors.
func (rs *registers) excused(r *register, missed *attempt, chain []*attempt) bool {
	old := func(p *attempt) bool {
		foundByChain := p.wrote.Data != "" &&
			slices.ContainsFunc(chain, func(a *attempt) bool { return a.found == p.wrote })
		return slices.ContainsFunc(rs.recoveries, func(r recovery) bool {
			lost := p == missed && p.ended >= r.caughtUp
			returned := foundByChain && p.superseded >= r.caughtUp
			affected := lost || returned
			return affected && p.sent < r.at
		})
	}
	if slices.ContainsFunc(r.attempts, old) && rs.excuse(excuseRecoveredValues) {
		return true
	}
	return r.expiring && rs.excusedByWallClocks()
}

// watchCatchUp notes that a process has completed a catch-up.
func (rs *registers) watchCatchUp(p *process) {
	if wall := p.core.Values().CaughtUp(); wall != p.catchUp.wall {
		if wall != 0 {
			rs.catchUps[catchUpKey{p.name, wall}] = p.catchUp.ended
		}
		p.catchUp = catchUp{wall: wall, ended: rs.now}
	}
}

// noteRecovery records that an operator recovers the cluster from the log of a host.
func (rs *registers) noteRecovery(p *process) {
	caughtUp := rs.catchUps[catchUpKey{p.name, p.disk.log.caughtUp}]
	rs.recoveries = append(rs.recoveries, recovery{caughtUp: caughtUp, at: rs.now})
}

// checkPage checks that a page includes every write that was acknowledged before the peek began.
func (rs *registers) checkPage(k *peek, page *value.Result) {
	rs.stats.Peeks++
	rest := page.Records
	for _, name := range slices.Sorted(slices.Values(rs.lockNames)) {
		beforePage := name <= k.query.After
		afterPage := page.Next != "" && name > page.Next
		otherLock := k.query.Lock != "" && name != k.query.Lock
		if beforePage || afterPage || otherLock {
			continue
		}
		key := value.Key{Space: k.query.Space, Lock: name}
		var found value.Value
		if len(rest) > 0 && rest[0].Key == key {
			found = rest[0].Value
			rest = rest[1:]
		}
		rs.checkFound(k.who, k.who.cluster(), key, k.began, found)
	}
	if len(rest) > 0 {
		rs.violate("%s finds %s in the page for %+v, which ends at %q",
			k.who.name, describeKey(rest[0].Key), k.query, page.Next)
	}
}

// checkRead checks the tentative result of a lease's read, on which a skipped job relies. A read
// that needs no messages depends on the lock (V3, V7).
func (rs *registers) checkRead(c *call, u *update, found value.Value) {
	if !rs.opt.Values.BrokenLock {
		rs.checkFound(c.who, c.claim.cluster, u.key, u.began, found)
	}
}

// checkFound checks that a read includes every write that was acknowledged before the read began.
func (rs *registers) checkFound(who *process, cluster uint64, key value.Key, began moment, found value.Value) {
	r := rs.of(cluster, key)
	rs.checkNotExpired(key, found, began)
	var latest *attempt
	for _, p := range r.attempts {
		if p.superseded >= began && rs.explains(p, found, rs.now) {
			return
		}
		if p.acknowledged && p.ended <= began {
			latest = p
		}
	}
	if !rs.excused(r, latest, []*attempt{{found: found}}) {
		rs.violate("%s of %s: a read that began at %s finds %s after %v",
			describeKey(key), who.name, seconds(node.Duration(began)), describeValue(found), latest)
	}
}

// watchWalls notes whether the voters of a new configuration lack a majority of correct wall
// clocks.
func (rs *registers) watchWalls(c *membership.Configuration) {
	wrong := slices.DeleteFunc(c.Names(), func(name string) bool { return rs.byName[name].hasCorrectWall() })
	rs.wallsWrong = rs.wallsWrong || 2*len(wrong) >= len(c.Voters)
}

func (rs *registers) violate(format string, args ...any) {
	rs.report(&Violation{Kind: "values", Text: fmt.Sprintf(format, args...)})
}

// String describes an attempt in a violation.
func (a *attempt) String() string {
	return fmt.Sprintf("the update from %s to %s (%s, %s to %s)", describeValue(a.found), describeValue(a.wrote),
		a.who, seconds(node.Duration(a.began)), seconds(node.Duration(a.ended)))
}

// checkValueFailure checks that an operation on a value fails only with an excuse.
func (s *values) checkValueFailure(p *process, began moment, failure value.Failure) {
	runHasFaults := s.opt.hasFaults() || s.opt.Disk.Fail+s.opt.Disk.Slow > 0
	faulty := runHasFaults && began < s.callers.healthySince()
	switch {
	case failure == value.Full && s.opt.Limits.Values > 0 && s.excuse(excuseFullStore):
	case failure == value.Conflict && s.opt.Values.BrokenLock:
	case failure == value.ClocksDisagree && s.registers.excusedByWallClocks():
	case slices.Contains([]value.Failure{value.DiskFailed, value.NoQuorum, value.ClocksDisagree}, failure) &&
		faulty && s.excuse(excuseValueInFaults):
	default:
		s.report(&Violation{
			Kind: "served",
			Text: fmt.Sprintf(
				"the operation on a value that %s began at %s fails: %v",
				p.name, seconds(node.Duration(began)), failure),
		})
	}
}

// checkPeekEnded checks that a peek has ended in time. It waits for a process that is paused.
func (s *values) checkPeekEnded(id peekID) {
	k := s.peeks[id]
	if k == nil {
		return
	}
	k.who.awake(k.life, func() {
		k.who.tick()
		if s.peeks[id] != nil && k.who.life == k.life && !k.who.stopping {
			s.report(&Violation{
				Kind: "served",
				Text: fmt.Sprintf(
					"the peek that %s began at %s has not ended", k.who.name, seconds(node.Duration(k.began))),
			})
		}
	})
}
