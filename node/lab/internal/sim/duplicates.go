package sim

import (
	"fmt"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// pair is two machines that can each run a process with the same name. The protocol assumes that
// only one runs at a time, and FaultDuplicate violates that assumption. The checkers then demand
// the following:
//
//   - The duplicate of a host has an empty directory or a detected copy, so it is another member.
//     All guarantees apply, and neither process stops. An operator switches one of them off.
//   - Two clients with one name are separate requesters, so all guarantees apply to them.
//   - Once both processes are connected, one of them stops within replacedWithin (R30), and the
//     other nodes are still served. This takes longer while other members also run twice.
//   - Two members of a fixed list can give one name's grant to two nodes, which no node detects.
//     An overlap is counted in Stats.Excused instead of failing the run, provided that both
//     processes ran recently and no other member has granted both holders. Falling tokens are
//     treated likewise.
type pair struct {
	machines [2]*process
	both     moment // Since when both processes run, or never.
	doubted  moment // Until when two simultaneous holders are blamed on this pair.
	routing  routing
	senders  uint64 // A bit for each sender, which selects the machine that it reaches.
}

// These durations are in lease TTLs.
const (
	replacedWithin = 5 // The time within which one of two duplicates must stop.
	// grantsDoubted is how long the grants of a stopped duplicate may stay valid.
	grantsDoubted = 2
)

// routing decides which of two duplicates receives a message for their name.
type routing uint8

const (
	byIncarnation routing = iota // The addressed incarnation, or a random one if neither matches.
	bySender                     // Each sender always reaches the same machine.
	byChance
	endOfRoutings
)

// twin returns the other machine with this name, or nil.
func (p *process) twin() *process {
	if p.pair == nil {
		return nil
	}
	if p.pair.machines[0] == p {
		return p.pair.machines[1]
	}
	return p.pair.machines[0]
}

// twinRuns reports whether another process runs under this name.
func (p *process) twinRuns() bool {
	t := p.twin()
	return t != nil && t.core != nil
}

// running returns the process that runs under this name, or p when none does.
func (p *process) running() *process {
	if p.core == nil && p.twinRuns() {
		return p.twin()
	}
	return p
}

// startDuplicate starts a second process under the name of a running one.
func (s *sim) startDuplicate(p *process) {
	// Only other members can report a duplicate of a member without a directory.
	alone := s.opt.Members == 1 && p.place == 0 && !s.opt.hasMembership()
	if p.core == nil || p.twinRuns() || alone {
		return
	}
	if p.pair == nil {
		p.pair = &pair{machines: [2]*process{p, s.newMachine(p.name, p.place)}, both: never}
		p.twin().pair = p.pair
		s.pairs = append(s.pairs, p.pair)
	}
	p.pair.routing = routing(s.rand.IntN(int(endOfRoutings)))
	p.pair.senders = s.rand.Uint64()
	s.trace("%s: A SECOND process of that name starts", p.name)
	p.pair.both = s.now
	if p.isHost() {
		s.injector.prepareTwin(p, p.twin())
	} else {
		p.pair.doubted = never
	}
	s.launch(p.twin())
}

// prepareTwin gives the duplicate of a host an empty directory or a copy, unless the duplicate has
// become the voter. It schedules the end of the duplicate.
func (s *injector) prepareTwin(p, twin *process) {
	twin.config = p.config
	twin.down = false
	if !twin.votesIn(s.history.latest) {
		twin.disk = pick(s.rand, disk{}, p.disk.copy())
		twin.saved = nil
	}
	if s.opt.Faults.Lasts == 0 {
		return // A scenario decides.
	}
	s.after(2*s.lasts(), func() {
		if !s.quiet {
			s.stop(twin, "IS SWITCHED OFF")
			s.start(p)
		}
	})
}

// pairEnds records that one of two processes with the same name has stopped.
func (s *sim) pairEnds(p *process) {
	if p.pair == nil || p.pair.both == never {
		return
	}
	if p.isHost() {
		p.pair.both = never
		return
	}
	if s.quiet {
		s.stats.LongestPair = max(s.stats.LongestPair, float64(s.now.sub(s.pairSince(p.pair)))/float64(s.opt.TTL))
	}
	p.pair.both = never
	p.pair.doubted = s.now.add(grantsDoubted * s.opt.TTL)
	if p.place < s.opt.Members {
		s.pairEnded = s.now
	}
}

// doubtedMembers returns the members that run twice or recently did.
func (s *sim) doubtedMembers() quorum.Set {
	var names quorum.Set
	for _, r := range s.pairs {
		if place := r.machines[0].place; place < s.opt.Members && s.now < r.doubted {
			names = names.With(place)
		}
	}
	return names
}

// pairSince returns the start of the time limit within which one of two processes with the same
// name must stop.
func (s *sim) pairSince(r *pair) moment { return max(r.both, s.quietAt, s.pairEnded) }

// pairsRun reports whether any node currently runs twice.
func (s *sim) pairsRun() bool {
	for _, r := range s.pairs {
		if r.both != never {
			return true
		}
	}
	return false
}

// keepPairsAwake keeps the clients that run twice from resting until the run ends, because
// duplicates are detected only while both are awake (R71). Reloading the same settings wakes a
// client and changes nothing else.
func (s *sim) keepPairsAwake() {
	s.after(s.opt.TTL/4, s.keepPairsAwake)
	for _, r := range s.pairs {
		for _, p := range r.machines {
			if r.both != never && p.runsClient() {
				p.hint(p.life, func(now node.Instant) {
					_ = p.core.SetPeers(now, p.runs.peers, addresses(p.runs.peers))
				})
			}
		}
	}
}

// checkPairs looks for a duplicate that survives for too long on a healthy network. While n members
// run twice, half of the reports that expose a duplicate are lost, so the limit is n times as long.
func (s *sim) checkPairs() {
	var twice node.Duration
	for _, r := range s.pairs {
		if r.both != never && r.machines[0].place < s.opt.Members {
			twice++
		}
	}
	for _, r := range s.pairs {
		if r.both != never && s.now.sub(s.pairSince(r)) > replacedWithin*s.opt.TTL*max(1, twice) {
			s.report(&Violation{
				Kind: "replaced",
				Text: fmt.Sprintf("two processes run under the name %s since %s, and neither has stopped",
					r.machines[0].name, seconds(node.Duration(r.both))),
			})
		}
	}
}

// checkReplaced checks that a process that reports being replaced really had a duplicate. Its own
// predecessor does not count, and neither does a process with another state directory.
func (s *sim) checkReplaced(p *process) {
	t := p.twin()
	if t != nil && !p.hasDirectory && t.hasRunSince(p.born) {
		return
	}
	if p.superseded && s.excuse(excuseRollback) {
		return
	}
	s.report(&Violation{
		Kind: "replaced",
		Text: fmt.Sprintf("%s reports a duplicate, but none has run since it started at %s",
			p.name, seconds(node.Duration(p.born))),
	})
}

// hasRunSince reports whether a process has run on this machine at time t or later.
func (p *process) hasRunSince(t moment) bool { return p.core != nil || p.ended >= t }

// reach returns the process that receives a message.
func (s *sim) reach(from *process, m *node.Message) *process {
	p := s.byName[m.To]
	if p == nil || p.pair == nil || p.core == nil || !p.twinRuns() {
		if p != nil {
			return p.running()
		}
		return nil
	}
	which := s.rand.IntN(2)
	way := p.pair.routing
	switch {
	case m.Type.FromMember(): // A reply uses the connection of the request.
		way = byIncarnation
	case s.quiet: // Both processes are connected.
		way = byChance
	}
	switch way {
	case byIncarnation:
		for i, q := range p.pair.machines {
			if q.incarnation == m.ToIncarnation {
				which = i
			}
		}
	case bySender:
		which = int(p.pair.senders >> (from.index % 64) & 1)
	case byChance, endOfRoutings:
	}
	return p.pair.machines[which]
}

// doubtful reports whether two simultaneous holders can be explained by two processes that ran
// under one member's name. That requires a recent duplicate, and that no other member has granted
// both holders.
func (s *sim) doubtful(a, b *claim) bool {
	names := s.doubtedMembers()
	if names.Empty() || a.counts == nil || b.counts == nil {
		return false
	}
	common := a.counts().Intersect(b.counts())
	return common.Minus(names).Empty()
}

// counts returns the members whose grants a process counts for a lock now.
func (p *process) counts(lock string) quorum.Set {
	if p.core == nil {
		return quorum.Set{}
	}
	return p.core.Request(p.now(), lock).Grants
}
