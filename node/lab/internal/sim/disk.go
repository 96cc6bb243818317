package sim

import (
	"maps"
	"math/rand/v2"

	"github.com/treequorum/dmutex/node"
)

// DiskOptions describe the disks on which members have their state directories.
type DiskOptions struct {
	Write node.Duration // The maximum duration of a normal write.
	Slow  float64       // The share of writes that last up to two lease TTLs.
	Fail  float64       // The share of writes that fail.
}

// disk is the state directory of one machine. A write replaces the state atomically. A write that
// fails or is interrupted is torn: it leaves the old state or the new state, and the new state may
// not have been synced.
type disk struct {
	state    node.PersistentState  // The state that survives a reboot.
	unsynced *node.PersistentState // The state that a torn write has left in the page cache, or nil.
	writing  *node.PersistentState // The outstanding write, or nil.
	log      valueLog
	full     bool  // Every write fails, and leaves the old state.
	snapshot *disk // An earlier content that the disk can return to, or nil.
}

// read returns the state that a new process would find.
func (d *disk) read() node.PersistentState {
	if d.unsynced != nil {
		return *d.unsynced
	}
	return d.state
}

// directory returns the directory ID, or zero if the directory has none yet.
func (d *disk) directory() uint64 { return d.read().Membership.Directory }

// open returns the state for a new process. The driver syncs the directory first, because the core
// treats the state that it starts with as written.
func (d *disk) open() *node.PersistentState {
	state := d.read()
	d.state = state
	d.unsynced = nil
	return &state
}

// copy returns a disk with a copy of the directory's files. The driver detects such a copy, and
// reports it to the core as a state without a directory ID.
func (d *disk) copy() disk {
	state := d.read()
	state.Membership.Directory = 0
	state.Membership.Addrs = maps.Clone(state.Membership.Addrs)
	return disk{state: state, log: valueLog{durable: d.log.cached, cached: d.log.cached, caughtUp: d.log.caughtUp}}
}

// isHost reports whether the machine has a state directory. Clients have none.
func (p *process) isHost() bool { return p.sim.opt.Directories && !p.sim.opt.isClient(p.place) }

// write begins a write that the core has asked for, and schedules its end.
func (p *process) write(state node.PersistentState) {
	s := p.sim
	life := p.life
	if !p.hasDirectory || p.disk.writing != nil || !state.Valid() {
		s.fail("%s writes without a directory, during another write, or an invalid state: %+v", p.name, state)
		return
	}
	s.stats.Writes++
	s.trace("%s writes %s", p.name, describeState(&state))
	p.disk.writing = &state
	p.unwritten = true
	s.history.observeWrite(p, &state.Membership)
	s.after(s.writeTime(s.rand), func() {
		if p.life == life && p.disk.writing == &state {
			ok := p.finishWrite()
			p.hint(life, func(now node.Instant) {
				if ok {
					p.written = state
					p.unwritten = false
				}
				p.core.Written(now, ok)
			})
		}
	})
}

// writeTime draws the duration of a write and its sync.
func (s *sim) writeTime(r *rand.Rand) node.Duration {
	d := upTo(r, s.opt.Disk.Write)
	if !s.quiet && chance(r, s.opt.Disk.Slow) {
		d = upTo(r, 2*s.opt.TTL)
	}
	return d
}

// writeFails decides whether a write to the disk fails.
func (p *process) writeFails(r *rand.Rand) bool {
	if p.disk.full {
		return true
	}
	return !p.sim.quiet && chance(r, p.sim.opt.Disk.Fail)
}

// finishWrite ends the outstanding write, and reports whether it has succeeded.
func (p *process) finishWrite() bool {
	s := p.sim
	d := &p.disk
	if p.writeFails(s.rand) {
		s.trace("%s FAILS TO WRITE", p.name)
		p.tearWrite()
		return false
	}
	s.trace("%s has written", p.name)
	d.state = *d.writing
	d.unsynced = nil
	d.writing = nil
	return true
}

// tearWrite ends the outstanding write, if there is one, with an outcome that the core never
// learns.
func (p *process) tearWrite() {
	s := p.sim
	d := &p.disk
	if d.writing == nil {
		return
	}
	s.stats.TornWrites++
	switch outcome := s.rand.IntN(3); {
	case d.full || outcome == 0:
	case outcome == 1:
		d.unsynced = d.writing
	default:
		d.state = *d.writing
		d.unsynced = nil
	}
	d.writing = nil
}

// useSnapshots takes a snapshot of the disk of a machine that is about to start, or restores the latest
// one. It takes none while the members change.
func (s *injector) useSnapshots(p *process) {
	d := &p.disk
	c := d.read().Membership.Configuration
	switch {
	case !s.opt.Faults.Snapshots || s.quiet || !c.Committed() || len(c.Voters) != s.opt.Members:
	case d.snapshot == nil || chance(s.rand, 0.1):
		s.trace("%s takes a snapshot", p.name)
		d.snapshot = &disk{state: d.read(), log: d.log}
	case chance(s.rand, 0.8):
		s.trace("%s RETURNS TO ITS SNAPSHOT", p.name)
		s.spec.stopIf(true) // The specification has no wall clocks, so it cannot tell the argument of Restore.
		*d = disk{state: d.snapshot.state, log: d.snapshot.log, snapshot: d.snapshot}
	}
}

// fillDisk makes all writes of a machine fail for d.
func (s *injector) fillDisk(p *process, d node.Duration) {
	if !p.isHost() || p.disk.full {
		return
	}
	s.trace("%s has a FULL DISK for %s", p.name, seconds(d))
	p.disk.full = true
	s.after(d, func() { p.disk.full = false })
}
