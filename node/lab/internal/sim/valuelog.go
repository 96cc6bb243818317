package sim

import (
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
)

// valueLog is the file of a state directory that holds the records of values. The slices are never
// modified, so copies of a disk may share them.
type valueLog struct {
	durable  []*value.Record // The records that survive a reboot.
	cached   []*value.Record // The records that a new process would find.
	caughtUp int64           // The CaughtUp of the latest batch that has succeeded.
	writing  *logWrite       // The outstanding write, or nil.
	// The length above which the driver rewrites the log. It is zero after a start or a failure, so
	// that the next batch rewrites the log.
	limit int
	hangs bool // Writes reach the page cache, but their syncs never return.
}

// logWrite is an append to the log, or a rewrite that replaces the log atomically.
type logWrite struct {
	records  []*value.Record
	rewrite  bool
	caughtUp int64
}

// logSlack is how many records the log may grow beyond twice the size of its latest rewrite.
const logSlack = 16

// steps returns the number of steps of the write: one for each record, and one for a rename.
func (w *logWrite) steps() int {
	if w.rewrite {
		return len(w.records) + 1
	}
	return len(w.records)
}

// onto returns the content of a log after the first n steps of the write have reached it. A rewrite
// has no effect until it is complete.
func (w *logWrite) onto(log []*value.Record, n int) []*value.Record {
	switch {
	case !w.rewrite:
		return slices.Concat(log, w.records[:n])
	case n == w.steps():
		return w.records
	}
	return log
}

// openLog returns the records for a new process. Like the real driver, it syncs nothing. It
// discards the records of a directory that has never been in a cluster, unless the node is
// standalone.
func (p *process) openLog() value.Batch {
	log := &p.disk.log
	if p.sim.opt.hasMembership() && p.configuration() == nil {
		log.cached = nil
		log.durable = nil
		log.caughtUp = 0
	}
	log.limit = 0
	p.catchUp = catchUp{wall: log.caughtUp, ended: p.sim.now}
	return value.Batch{Records: withoutRemoved(log.cached), CaughtUp: log.caughtUp}
}

// withoutRemoved returns the records of a log that no later removal has canceled.
func withoutRemoved(log []*value.Record) (records []*value.Record) {
	for _, r := range log {
		if r.IsRemoval() {
			records = slices.DeleteFunc(records, func(earlier *value.Record) bool { return earlier.Key == r.Key })
		} else {
			records = append(records, r)
		}
	}
	return records
}

// appendBatch begins to store a batch that the core has issued, and schedules the end of the write.
func (p *process) appendBatch(batch *value.Batch) {
	s := p.sim
	log := &p.disk.log
	life := p.life
	invalid := func(r *value.Record) bool { return !r.Valid() && !r.IsRemoval() }
	if !p.hasDirectory || log.writing != nil || slices.ContainsFunc(batch.Records, invalid) {
		s.fail("%s appends without a directory, during another append, or an invalid record", p.name)
		return
	}
	w := &logWrite{records: slices.Clone(batch.Records), caughtUp: batch.CaughtUp}
	due := len(log.cached) >= log.limit && s.opt.Mutant != "LogNeverRewritten"
	if due || batch.SetAside {
		w.records = p.core.Values().Records()
		w.rewrite = true
	}
	s.stats.Appends++
	s.trace("%s logs %d records (rewrite %v)", p.name, len(w.records), w.rewrite)
	log.writing = w
	s.after(s.writeTime(s.values.rand), func() {
		if p.life == life && log.writing == w && !log.hangs {
			ok := p.finishAppend()
			p.hint(life, func(now node.Instant) { p.core.Values().Appended(now, ok) })
		}
	})
}

// finishAppend ends the outstanding write to the log, and reports whether it has succeeded. A sync
// covers only the records of its own write, because the kernel drops those of a failed sync.
func (p *process) finishAppend() bool {
	s := p.sim
	log := &p.disk.log
	if p.writeFails(s.values.rand) {
		s.trace("%s FAILS TO LOG", p.name)
		p.tearAppend()
		return false
	}
	s.trace("%s has logged", p.name)
	w := log.writing
	log.cached = w.onto(log.cached, w.steps())
	log.caughtUp = w.caughtUp
	log.writing = nil
	if s.opt.Mutant != "LogNotSynced" {
		log.durable = w.onto(log.durable, w.steps())
	}
	if w.rewrite {
		log.limit = 2*len(w.records) + logSlack
	}
	return true
}

// tearAppend ends the outstanding write to the log, if there is one. Any prefix of the write
// reaches the page cache, and any prefix of that reaches the disk.
func (p *process) tearAppend() {
	log := &p.disk.log
	r := p.sim.values.rand
	w := log.writing
	if w == nil {
		return
	}
	p.sim.stats.TornAppends++
	cached := pick(r, r.IntN(w.steps()+1), w.steps())
	durable := pick(r, 0, r.IntN(cached+1), cached)
	if log.hangs {
		cached = w.steps()
		durable = 0
	}
	log.cached = w.onto(log.cached, cached)
	log.durable = w.onto(log.durable, durable)
	if w.rewrite && cached == w.steps() { // The log may have lost records, but not have gained any.
		log.caughtUp = min(log.caughtUp, w.caughtUp)
	}
	log.writing = nil
	log.limit = 0
}
