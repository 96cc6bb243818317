package value

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
)

// writer is the state of one lease that uses a value. Paxos calls this role the proposer.
type writer struct {
	round // The Read or Store in progress, if any.
	call  uint64

	ballot    uint64   // The latest ballot that a majority has promised, or zero.
	promisers []string // The voters that have promised the ballot.
	sequence  uint64   // The sequence number of the latest Store.
	current   Record   // The record that was read, and later the latest finished write.
	finished  bool     // The record in current is a finished write of this writer (V3).

	busy      bool   // The writer is among the machine's operations.
	busySince int64  // When the operation or its latest round began.
	goal      *Value // The value of the Write in progress, or nil during a Read.
}

// MaxStarted bounds the operations that a node works on at the same time (V10). Their requests fit
// the queue of a connection, so they do not displace the messages that renew the node's leases.
const MaxStarted = 256

// Operations returns the number of reads and writes in progress. Those beyond MaxStarted wait.
func (m *Machine) Operations() int { return len(m.operations) }

// findWriter returns the index at which the writer of a call is, or at which it would be inserted.
func (m *Machine) findWriter(call uint64) (int, bool) {
	return slices.BinarySearchFunc(m.writers, call, func(w *writer, call uint64) int {
		return cmp.Compare(w.call, call)
	})
}

// Read starts to read the value of a key for a call that holds the key's lock. The result is
// tentative until a Write has succeeded (V3). A call may have one operation in progress.
func (m *Machine) Read(call uint64, key Key) {
	i, found := m.findWriter(call)
	switch {
	case !found:
		m.writers = slices.Insert(m.writers, i, &writer{call: call, current: Record{Key: key}})
	case m.writers[i].busy:
		m.host.Report(call, 0, &Result{Failure: Invalid})
		return
	case m.writers[i].current.Key != key:
		m.writers[i] = &writer{call: call, current: Record{Key: key}}
	}
	m.addOperation(m.writers[i], nil)
}

// Write starts to replace the value of a key. The call's latest Read must have been a successful
// one of the same key, and no Write may have failed since.
func (m *Machine) Write(call uint64, key Key, v Value) {
	i, found := m.findWriter(call)
	if !found || m.writers[i].busy || m.writers[i].current.Key != key || !v.Valid() {
		m.host.Report(call, 0, &Result{Failure: Invalid})
		return
	}
	w := m.writers[i]
	if _, failure := m.Time(); failure != 0 && v.Expires != 0 && v.Expires != w.current.Expires {
		m.fail(w, &Result{Failure: failure}) // V6: waiting for the clocks would not correct the expiry.
		return
	}
	m.addOperation(w, &v)
}

// End forgets the writer of a call whose lease has ended. An operation in progress gets no result.
func (m *Machine) End(call uint64) {
	if i, found := m.findWriter(call); found {
		m.removeOperation(m.writers[i])
		m.writers = slices.Delete(m.writers, i, i+1)
	}
}

// Granted reports that the lease of a call has a further grant, which may complete its Read (V2).
func (m *Machine) Granted(call uint64) {
	if i, found := m.findWriter(call); found && m.writers[i].request != nil {
		m.checkRound(m.writers[i])
		m.startOperations()
	}
}

// addOperation queues a Write of goal, or a Read if goal is nil.
func (m *Machine) addOperation(w *writer, goal *Value) {
	w.busy = true
	w.goal = goal
	m.operations = append(m.operations, w)
	m.startOperations()
}

// startOperations starts the oldest queued operations for which there is room (V10).
func (m *Machine) startOperations() {
	for m.started < min(len(m.operations), MaxStarted) {
		w := m.operations[m.started]
		m.started++
		w.busySince = m.host.Now()
		if w.ballot == 0 {
			m.prepare(w, 0)
		} else {
			m.proceed(w)
		}
	}
}

// removeOperation ends the operation of a writer, if it has one.
func (m *Machine) removeOperation(w *writer) {
	if !w.busy {
		return
	}
	i := slices.Index(m.operations, w)
	if i < m.started {
		m.started--
	}
	w.busy = false
	w.goal = nil
	m.operations = slices.Delete(m.operations, i, i+1)
}

// prepare sends a Read under a new ballot that is above mark (V2).
func (m *Machine) prepare(w *writer, mark uint64) {
	ballot := m.host.NextBallot(w.call, mark)
	if ballot > membership.MaxToken { // Only a faulty member can use up the tokens.
		m.fail(w, &Result{Failure: Invalid})
		return
	}
	w.round = m.newRound(Message{Kind: Read, Key: w.current.Key, Ballot: ballot, Repeated: w.ballot != 0})
	m.broadcast(&w.round)
}

// proceed takes the next step of an operation that has a ballot and no round in progress. If that
// step needs wall clocks that are not known, advanceWriter calls proceed again.
func (m *Machine) proceed(w *writer) {
	switch {
	case w.goal == nil:
		_, failure := m.Time()
		needsClocks := failure == NoQuorum && !w.finished
		// V6: an expired value reads as absent.
		if v, known := m.liveValue(w.current.Value); known && !needsClocks {
			m.succeed(w, v)
		}
	case w.finished && w.current.Value == *w.goal: // V3: the goal is already stored.
		m.succeed(w, *w.goal)
	default:
		w.sequence++
		r := &Record{Key: w.current.Key, Value: *w.goal, Ballot: w.ballot, Sequence: w.sequence}
		w.round = m.newRound(Message{Kind: Store, Records: []*Record{r}})
		m.broadcast(&w.round)
	}
}

// handleWriterReply counts a ReadReply or a StoreReply.
func (m *Machine) handleWriterReply(w *writer, e envelope) {
	if e.Refusal == Superseded && !m.refusalCounts(w, e.from.Name) {
		return
	}
	if e.Refusal != 0 { // V2: the writer may need promises from other granting members.
		m.host.RequestAllGrants(w.call)
	}
	if e.Refusal == Postponed {
		return
	}
	if e.Refusal == Superseded { // V5: retry under a higher ballot.
		m.prepare(w, e.Ballot)
		return
	}
	w.add(e)
	m.checkRound(w)
}

// refusalCounts reports whether a writer must take a new ballot if the named voter finds the
// present one too low (V5). A member that grants the lock to a waiter has accepted the early
// proposal of that waiter, so it refuses the holder's Stores. The writer does not need that member
// unless the reply of a promiser is overdue.
func (m *Machine) refusalCounts(w *writer, voter string) bool {
	return w.request.Kind == Read || slices.Contains(w.promisers, voter) || m.isOverdue(w.began)
}

// completion returns the replies that complete the round of a writer, or nil (V1).
//
// The promises for a Read must include granting members (V2). Otherwise a waiter could keep the
// promises that it got before this lease, complete them afterwards, and miss this lease's writes.
func (m *Machine) completion(w *writer) []envelope {
	configs := m.host.Configurations()
	if w.request.Kind == Read {
		configs = slices.DeleteFunc(configs, func(c *membership.Configuration) bool {
			return !m.host.IncludesGranters(w.call, c.Version, senders(w.consents(c)))
		})
	}
	return m.majority(&w.round, configs)
}

// checkRound ends the round of a writer if the round is complete, or if it has failed.
func (m *Machine) checkRound(w *writer) {
	replies := m.completion(w)
	if replies == nil {
		// V2: the promises must include granting members.
		awaitsGrants := m.majority(&w.round, m.host.Configurations()) != nil
		if failure := m.refusal(&w.round); failure != nil && !awaitsGrants {
			m.fail(w, failure)
		}
		return
	}
	if m.hasVanished(w, replies) { // V5: another holder may have deleted the value.
		if m.elapsed(w.began, m.cfg.Pace) {
			m.fail(w, &Result{Failure: NoQuorum})
		}
		return
	}
	request := w.request
	w.round = round{}
	w.busySince = m.host.Now()
	if request.Kind == Store {
		w.current = *request.Records[0]
		w.finished = true
	} else if !m.takeBallot(w, request.Ballot, replies) {
		m.fail(w, &Result{Failure: Conflict})
		return
	}
	m.proceed(w)
}

// takeBallot makes a writer use a ballot that a majority has promised. It returns false if another
// holder has written the value since the writer's previous ballot (V5).
func (m *Machine) takeBallot(w *writer, ballot uint64, promises []envelope) bool {
	records, _ := merge(promises)
	previous := w.ballot
	w.ballot = ballot
	w.promisers = senders(promises)
	if previous != 0 {
		// A refused Store may have reached some members, so only another write determines the value.
		w.finished = false
		return records == nil || records[0].Ballot <= previous
	}
	if records != nil { // V3: a read takes the newest record.
		w.current = *records[0]
	}
	return true
}

// hasVanished reports whether the promises for a writer's new ballot lack a record that should
// exist (V5). A record should exist if both the value that the writer has read and the value that
// it writes are live, because a purge removes only dead records.
//
// Another holder may have deleted the value, so the writer must not continue. The value may also
// stem from an unfinished write that only the other voters have, so the lease is not lost.
func (m *Machine) hasVanished(w *writer, promises []envelope) bool {
	hasRecord := func(e envelope) bool { return len(e.Records) > 0 }
	if !w.request.Repeated || slices.ContainsFunc(promises, hasRecord) {
		return false
	}
	return m.isLive(w.current.Value) && m.isLive(*w.goal)
}

// advanceWriter repeats the request of a writer, or retries a step that waits for the wall clocks.
func (m *Machine) advanceWriter(w *writer) {
	switch {
	case w.request != nil:
		m.repeat(&w.round)
		m.checkRound(w)
	case m.elapsed(w.busySince, m.cfg.Pace): // V6: the clocks have not arrived in time.
		m.fail(w, &Result{Failure: m.clockFailure()})
	default:
		m.proceed(w)
	}
}

func (m *Machine) succeed(w *writer, v Value) {
	m.removeOperation(w)
	m.host.Report(w.call, 0, &Result{Value: v})
}

// fail ends an operation and forgets the writer, so that the next Read takes a new ballot. That
// determines whether a failed Write has happened.
func (m *Machine) fail(w *writer, failure *Result) {
	m.End(w.call)
	m.host.Report(w.call, 0, failure)
}
