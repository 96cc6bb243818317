package dmutex

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/node"
)

// ClusterInfo is what the members say of themselves and of all locks. They answer one
// after the other, so it is not a picture of one moment: what changed meanwhile may show in
// one part and not in another.
type ClusterInfo struct {
	Node       string       // that asked
	Members    []MemberInfo // by name
	Lists      ListsStatus  // see [Node.Lists]
	Locks      []LockInfo   // that somebody holds or waits for, by name
	Truncated  bool         // there are more locks than are listed
	Obtainable bool         // those members that count as up suffice for every lock
	Majority   int          // so many members have to be up; zero with TreeOnly, where it matters which
}

// CleanStart is the Start of a member that went on from where its last process stopped.
const CleanStart = "clean"

// MemberInfo is a member, as this node sees it and as it says of itself.
type MemberInfo struct {
	MemberStatus
	Session uint64    // number of this node's session there; zero: none yet, or it does not answer
	Started time.Time // of the process heard of last, by its own wall clock; zero: none

	// What the member says, zero when it has not answered.
	Answered       bool
	Start          string // [CleanStart], or why its last start was not a clean restart; empty from older versions
	Quarantined    bool   // restarted too recently to grant
	QuarantineLeft time.Duration
	FloorsKnown    bool // it takes fencing tokens
	Sessions       int  // nodes that it hears from
	Locks          int  // with state there
}

// LockInfo is what is known of one lock. What a node says of its own callers counts
// before what members say of it, and of two nodes that both say that they hold (the lock
// passed on between their answers) the one with the grants of more members.
type LockInfo struct {
	Name    string
	Holder  *Holder  // nil: nobody is known to hold it, or to stand first
	Waiters []Waiter // in order, the first of them
	Waiting int      // how many wait as far as is known, those that are not listed counted

	Missing    []string // members that did not answer, or may not grant yet, sorted
	Obtainable bool     // the others suffice for somebody to get the lock
	Enough     []string // if not: one smallest set of missing members that would make them suffice
	Path       []string // members that this node would ask now: a quorum of the tree, or all
}

// Where the facts of a Holder are from.
const (
	KnownFromHolder  = "holder"  // its node says so
	KnownFromMembers = "members" // only members say so: Remaining and Rule are not known
)

// Holder is who has a lock.
type Holder struct {
	Node      string
	Holds     bool // known to hold; otherwise it stands first, by what the members say
	Label     string
	PID       int           // given with WithPID; zero: none was
	Since     time.Duration // for how long it has the lock, or the first grant
	Remaining time.Duration // until its deadline, if nothing more is heard; it moves on while members answer
	Kept      time.Duration // for so long its node will hold it by itself, see [Lease.Keep]; zero: as long as its caller wants
	Token     uint64        // fencing token; zero: none is fixed, or known
	Rule      string        // tree or majority
	Granted   []string      // members whose grants it has, sorted
	KnownFrom string        // KnownFromHolder or KnownFromMembers
	ID        string        // names the request by which it has it, as logs and events of all nodes do
	Hold      string        // identifies this hold, for [IfHold]: ID, a dot, and the number of the lease; 0 when only members told of it
}

// Waiter is a caller that waits for a lock, or a node as far as only members know it.
type Waiter struct {
	Position int // from 1
	Node     string
	Label    string
	PID      int // given with WithPID
	Since    time.Duration
	Local    bool   // it waits behind a caller of its own node, which is served first
	ID       string // names its node's request, as logs and events of all nodes do; callers of one node share one
}

// Inspect asks all members what they know, and returns what came within 2 seconds, or T
// if that is shorter, or until ctx ends; it returns as soon as all that count as up have
// answered. Answered is false for members that did not. A member answers at most 32 asks of
// one node a second, fewer with many thousand locks; beyond that it looks as if it did
// not answer. Of a client that holds, Inspect knows what members say; [Node.InspectLock]
// asks it, too.
//
// The error is a [NoQuorumError] when fewer than a majority have answered: the result has what
// those say, and others may know of more holders. Otherwise it is ErrClosed, or ctx's when it
// ended before anybody was asked.
func (n *Node) Inspect(ctx context.Context) (ClusterInfo, error) {
	all, err := n.survey(ctx, "")
	if err != nil {
		return ClusterInfo{}, err
	}
	info := ClusterInfo{Node: n.cfg.Name, Members: n.memberInfo(all), Truncated: all.truncated(), Obtainable: all.status.HasQuorum}
	if !n.cfg.TreeOnly {
		info.Majority = all.status.Majority
	}
	info.Locks, info.Lists = mergeAll(all), change{all.status}.status()
	return info, n.prospect(all, info.Locks)
}

// InspectLock is Inspect for one lock, which need not be in use. It also asks a client
// that holds the lock. The error may be ErrInvalidName, too.
func (n *Node) InspectLock(ctx context.Context, name string) (LockInfo, error) {
	if err := checkText("lock name", name, MaxLockNameBytes); err != nil {
		return LockInfo{}, err
	}
	all, err := n.survey(ctx, name)
	if err != nil {
		return LockInfo{}, err
	}
	locks := []LockInfo{mergeLock(all, name)}
	err = n.prospect(all, locks) // fills in locks[0]: only then may it be copied
	return locks[0], err
}

const (
	maxInspect    = 2 * time.Second // how long members are waited for
	maxPages      = 16              // pages of locks that are asked of one node
	maxInspects   = 16              // Inspects under way at one node; others wait
	maxForces     = 4               // ForceUnlocks under way at one node, besides; others wait
	prospectBatch = 64              // locks that the loop looks at in one go
)

// rounds passes answers to inspections and forced unlocks from the loop to who asked.
type rounds struct {
	inspects, forces slots

	mu      sync.Mutex
	round   uint64
	waiting map[uint64]chan node.Event
}

// slots has one item for each that is under way.
type slots chan struct{}

func newRounds() *rounds {
	return &rounds{inspects: make(slots, maxInspects), forces: make(slots, maxForces), waiting: make(map[uint64]chan node.Event)}
}

// open takes a place, and returns the number of a new round and where its answers come. It
// takes none for a ctx that has ended.
func (r *rounds) open(ctx context.Context, in slots, stopping <-chan struct{}, room int) (uint64, chan node.Event, bool) {
	if ctx.Err() != nil { // with a place free, select would take either
		return 0, nil, false
	}
	select {
	case in <- struct{}{}:
	case <-ctx.Done():
		return 0, nil, false
	case <-stopping:
		return 0, nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.round++
	answers := make(chan node.Event, room)
	r.waiting[r.round] = answers
	return r.round, answers, true
}

func (r *rounds) close(round uint64, in slots) {
	r.mu.Lock()
	delete(r.waiting, round)
	r.mu.Unlock()
	<-in
}

// answered passes an event on. What finds no room is lost, as on the way.
func (r *rounds) answered(e *node.Event) {
	r.mu.Lock()
	answers := r.waiting[e.Round]
	r.mu.Unlock()
	select {
	case answers <- *e: // a nil channel takes nothing
	default:
	}
}

// answers are what nodes have said.
type answers struct {
	lock    string // the only one; empty: all
	self    string
	members []string // sorted
	status  node.Status
	by      map[string]*answer
}

// answer is what one node has said, page by page.
type answer struct {
	report node.Report
	pages  int // 0: nothing yet
	done   bool
}

func (a *answer) last() string {
	if len(a.report.List) == 0 {
		return ""
	}
	return a.report.List[len(a.report.List)-1].Name
}

// take adds a page. One that came twice is left out.
func (a *answer) take(r *node.Report) {
	if a.pages > 0 && (a.done || len(r.List) > 0 && r.List[0].Name <= a.last()) {
		return
	}
	list := append(a.report.List, r.List...)
	a.report = *r
	a.report.List = list
	a.pages++
	a.done = !r.More || a.pages == maxPages
}

// of returns what a node has said so far.
func (all *answers) of(name string) *answer {
	if a := all.by[name]; a != nil {
		return a
	}
	return new(answer)
}

func (all *answers) answered(name string) bool { return all.of(name).pages > 0 }

// truncated reports whether somebody has more locks than were asked for.
func (all *answers) truncated() bool {
	for _, a := range all.by {
		if a.report.More {
			return true
		}
	}
	return false
}

// survey asks all members, and this node itself, for one lock or all.
func (n *Node) survey(ctx context.Context, lock string) (*answers, error) {
	round, came, ok := n.rounds.open(ctx, n.rounds.inspects, n.stopping, 4*(int(n.members.Load())+4))
	if !ok {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("dmutex: inspect: not asked: %w", contextError(ctx))
		}
		return nil, n.closedError()
	}
	defer n.rounds.close(round, n.rounds.inspects)
	s := &survey{
		answers: &answers{lock: lock, self: n.cfg.Name, by: make(map[string]*answer)}, node: n, round: round, asked: make(map[string]page),
	}
	if !s.begin() {
		return nil, n.closedError()
	}
	limit := time.NewTimer(min(maxInspect, n.cfg.LeaseTTL))
	defer limit.Stop()
	tick := time.NewTicker(n.cfg.LeaseTTL / 24)
	defer tick.Stop()
	for {
		waits, ok := s.proceed()
		switch {
		case !ok:
			return nil, n.closedError()
		case !waits:
			return s.answers, nil
		}
		select {
		case e := <-came:
			s.take(&e)
		case <-tick.C:
			s.ticks++
			if !n.step(func(core *node.Node, now node.Instant) { s.status = core.Status(now) }) { // who is up may have changed
				return nil, n.closedError()
			}
		case <-ctx.Done():
			return s.answers, nil
		case <-limit.C:
			return s.answers, nil
		case <-n.stopping:
			return nil, n.closedError()
		}
	}
}

// survey is one under way.
type survey struct {
	*answers
	node     *Node
	round    uint64
	ticks    int             // T/24 each
	complete int             // the tick at which all members had answered; zero: not yet
	asked    map[string]page // of each member, the last one
}

// page is a page of a member's answer that was asked for, and the tick of that.
type page struct{ number, tick int }

// repeatAsk is after how many ticks a member is asked again: the ask or its answer was lost.
const repeatAsk = 4

// begin takes what this node itself knows.
func (s *survey) begin() bool {
	own := new(answer)
	s.by[s.self] = own
	for !own.done { // a page at a time: each looks at all locks, and the loop has other work
		if !s.node.step(func(core *node.Node, now node.Instant) { own.take(core.Report(now, s.lock, own.last())) }) {
			return false
		}
	}
	return s.node.step(func(core *node.Node, now node.Instant) {
		s.status = core.Status(now)
		for _, p := range s.status.Peers {
			s.members = append(s.members, p.Name)
		}
		if s.lock != "" { // which as a member may pass the ask on to a client
			core.Inspect(now, s.self, s.round, s.lock, "")
		}
	})
}

func (s *survey) take(e *node.Event) {
	r := e.Report
	if r == nil || r.Member && e.Peer != r.Node { // only clients are answered for
		return
	}
	a := s.of(r.Node)
	a.take(r)
	s.by[r.Node] = a
}

// proceed asks whom is to be asked, and reports whether to wait on.
func (s *survey) proceed() (waits, ok bool) {
	var next []string
	for _, p := range s.status.Peers {
		a := s.of(p.Name)
		if a.done {
			continue
		}
		// One that does not count as up gets a first chance only.
		waits = waits || p.Up || p.Starting || s.ticks <= 1
		last, asked := s.asked[p.Name]
		if !asked || last.number < a.pages || s.ticks >= last.tick+repeatAsk {
			s.asked[p.Name] = page{a.pages, s.ticks}
			next = append(next, p.Name)
		}
	}
	if len(next) > 0 && !s.node.step(func(core *node.Node, now node.Instant) {
		for _, member := range next {
			core.Inspect(now, member, s.round, s.lock, s.of(member).last())
		}
	}) {
		return false, false
	}
	return waits || s.owed(), true
}

// owed reports whether a client that holds the named lock may yet answer: its members
// have passed the ask on.
func (s *survey) owed() bool {
	if s.lock == "" {
		return false
	}
	if s.complete == 0 {
		s.complete = s.ticks + 1
	}
	if s.ticks+1 > s.complete+repeatAsk {
		return false
	}
	return slices.ContainsFunc(s.members, func(member string) bool {
		l := s.said(member, s.lock)
		return l != nil && l.Granted.Node != "" && !slices.Contains(s.members, l.Granted.Node) && !s.answered(l.Granted.Node)
	})
}

// memberInfo joins this node's view of the members with their own.
func (n *Node) memberInfo(all *answers) []MemberInfo {
	infos := make([]MemberInfo, 0, len(all.status.Peers))
	for i := range all.status.Peers {
		p := &all.status.Peers[i]
		info := MemberInfo{MemberStatus: n.memberStatus(p)}
		if info.answers() {
			info.Session = p.Session
		}
		if p.Incarnation.Start != 0 {
			info.Started = time.Unix(0, p.Incarnation.Start)
		}
		if all.answered(p.Name) {
			r := &all.of(p.Name).report
			info.Answered, info.Quarantined, info.QuarantineLeft = true, r.Quarantined, time.Duration(r.QuarantineLeft)
			info.FloorsKnown, info.Sessions, info.Locks = r.HighWaterKnown, int(r.Sessions), int(r.Locks)
			info.Vote, info.Version, info.Start = r.Vote.String(), r.Version, r.StartMode
		}
		infos = append(infos, info)
	}
	return infos
}

// reachable are the members that answered and may grant, missing the others.
func (all *answers) reachable() (reachable, missing []string) {
	for _, p := range all.status.Peers {
		if all.answered(p.Name) && !all.of(p.Name).report.Quarantined && !p.Mismatch && !p.Client {
			reachable = append(reachable, p.Name)
		} else {
			missing = append(missing, p.Name)
		}
	}
	return reachable, missing
}

// tooFew is the error of an inspection that fewer than a majority have answered: others may
// know of a holder.
func (all *answers) tooFew() error {
	reachable, missing := all.reachable()
	if len(reachable) >= all.status.Majority && (len(all.status.Lists) <= 1 || all.status.HasQuorum) { // of each list that counts
		return nil
	}
	err := &NoQuorumError{Lock: all.lock, Members: len(all.members)}
	for _, name := range missing {
		if all.answered(name) && all.of(name).report.Quarantined { // it has forgotten what it granted before
			err.Starting = append(err.Starting, name)
		} else {
			err.Missing = append(err.Missing, name)
		}
	}
	return err
}

// prospect says of each lock whether somebody could get it now.
func (n *Node) prospect(all *answers, locks []LockInfo) error {
	reachable, missing := all.reachable()
	for len(locks) > 0 {
		some := locks[:min(len(locks), prospectBatch)]
		locks = locks[len(some):]
		if !n.step(func(core *node.Node, _ node.Instant) {
			for i := range some {
				l := &some[i]
				o := core.Availability(l.Name, reachable)
				l.Missing, l.Obtainable, l.Enough, l.Path = missing, o.Available, o.Needed, o.Quorum
			}
		}) {
			return n.closedError()
		}
	}
	return all.tooFew()
}

// candidate is a request for a lock, as the members describe it.
type candidate struct {
	node.WaitReport
	grants []string // members that have granted it
	holds  bool     // some member knows that it holds
	token  uint64
	own    *node.LockReport // what its node says of it; nil: nothing
}

// mergeAll merges what was said of all locks.
func mergeAll(all *answers) []LockInfo {
	names := make(map[string]bool)
	for _, v := range all.by {
		for i := range v.report.List {
			names[v.report.List[i].Name] = true
		}
	}
	var locks []LockInfo
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if l := mergeLock(all, name); l.Holder != nil || l.Waiting > 0 {
			locks = append(locks, l)
		}
	}
	return locks
}

// mergeLock merges what was said of one lock. It is a pure function of all.
func mergeLock(all *answers, name string) LockInfo {
	info := LockInfo{Name: name}
	requests := requestsOf(all, name)
	var holder *candidate
	for _, w := range requests {
		if w.before(holder) {
			holder = w
		}
	}
	if holder != nil {
		info.Holder = holderOf(all, holder)
		info.addWaiters(holder, true)
	}
	for _, w := range requests {
		if w != holder { // one that said so, and does not hold, passed the lock on meanwhile, or is about to lose it
			info.addWaiters(w, w.own != nil && w.own.State == node.StateHolding)
		}
	}
	for i := range info.Waiters {
		info.Waiters[i].Position = i + 1
	}
	info.Waiting += unlisted(all, name)
	return info
}

// addWaiters adds the callers behind a request, but for the first if it has a lease.
func (l *LockInfo) addWaiters(w *candidate, leased bool) {
	l.Waiters = append(l.Waiters, waitersOf(w, leased)...)
	l.Waiting += callersOf(w)
	if leased {
		l.Waiting--
	}
}

// requestsOf collects all requests for a lock, in their order. What their own node does
// not make any more, by its own word, is left out.
func requestsOf(all *answers, name string) []*candidate {
	found := make(map[node.RequestID]*candidate)
	request := func(r node.WaitReport) *candidate {
		w := found[r.ID]
		if w == nil {
			w = &candidate{WaitReport: r}
			found[r.ID] = w
		}
		w.Since = max(w.Since, r.Since)
		return w
	}
	for _, member := range all.members {
		l := all.said(member, name)
		if l == nil {
			continue
		}
		if l.Granted.Node != "" {
			w := request(l.Granted)
			w.grants, w.holds = append(w.grants, member), w.holds || l.GrantedHolds
			if l.HighWaterFromGrant {
				w.token = max(w.token, l.HighWater)
			}
		}
		for _, r := range l.Queue {
			request(r)
		}
	}
	for _, who := range slices.Sorted(maps.Keys(all.by)) {
		if l := all.said(who, name); l != nil && l.State != 0 {
			request(node.WaitReport{Node: who, ID: l.ID, Time: node.MaxTimestamp}).own = l // last, if it is so new that no member has reported it
		}
	}
	var requests []*candidate
	for _, w := range found {
		if w.own != nil || !all.denied(w, name) {
			requests = append(requests, w)
		}
	}
	slices.SortFunc(requests, func(a, b *candidate) int {
		return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Node, b.Node), a.ID.Incarnation.Compare(b.ID.Incarnation),
			cmp.Compare(a.ID.Counter, b.ID.Counter))
	})
	return requests
}

// said is what a node said of a lock; nil when nothing.
func (all *answers) said(who, lock string) *node.LockReport {
	list := all.of(who).report.List
	i, ok := slices.BinarySearchFunc(list, lock, func(l node.LockReport, name string) int { return cmp.Compare(l.Name, name) })
	if !ok {
		return nil
	}
	return &list[i]
}

// denied reports whether a request's node answered and makes no such request, nor can
// have begun it since.
func (all *answers) denied(w *candidate, lock string) bool {
	if !all.answered(w.Node) {
		return false
	}
	r := &all.of(w.Node).report
	if c := r.Incarnation.Compare(w.ID.Incarnation); c != 0 {
		return c > 0
	}
	l := all.said(w.Node, lock)
	if l == nil || l.State == 0 {
		return !r.More || lock <= all.of(w.Node).last()
	}
	return w.ID.Counter < l.ID.Counter
}

// holding reports whether the request's own node says that it holds.
func (w *candidate) holding() bool {
	return w.own != nil && w.own.State == node.StateHolding && w.own.Remaining > 0
}

// first reports whether the request may have the lock: its node says so, or says nothing
// and some member has granted it.
func (w *candidate) first() bool { return w.holding() || w.own == nil && len(w.grants) > 0 }

// before reports whether w has the lock rather than v.
func (w *candidate) before(v *candidate) bool {
	switch {
	case !w.first():
		return false
	case v == nil:
		return true
	case w.holding() != v.holding():
		return w.holding()
	case w.holds != v.holds:
		return w.holds
	case len(w.grants) != len(v.grants):
		return len(w.grants) > len(v.grants)
	}
	return w.Since < v.Since
}

func holderOf(all *answers, w *candidate) *Holder {
	h := &Holder{
		Node: w.Node, Holds: w.holds || len(w.grants) > len(all.members)/2, Since: time.Duration(w.Since), Token: w.token,
		Granted: w.grants, KnownFrom: KnownFromMembers,
	}
	h.Label, h.PID = w.Label, w.PID
	var lease node.CallID
	if own := w.own; own != nil {
		h.Holds, h.KnownFrom = true, KnownFromHolder
		h.Remaining, h.Token, h.Rule, lease = time.Duration(own.Remaining), own.Token, own.Rule.String(), own.Lease
		h.Kept = time.Duration(own.Detached)
		if !all.of(w.Node).report.Changing && !all.of(all.self).report.Changing && len(all.status.Lists) <= 1 { // else the two number the members differently
			h.Granted = nil
			for i, member := range all.members {
				if own.Granting[i/64]&(1<<(i%64)) != 0 {
					h.Granted = append(h.Granted, member)
				}
			}
		}
		if len(own.Callers) > 0 {
			h.Label, h.PID = own.Callers[0].Label, own.Callers[0].PID
			h.Since = time.Duration(own.Callers[0].Since)
		}
	}
	h.ID, h.Hold = requestName(w.Node, w.ID), hold{w.Node, w.ID, lease}.String()
	return h
}

// waitersOf are the callers behind one request, but for the one that holds.
func waitersOf(w *candidate, holds bool) []Waiter {
	callers := []node.CallerReport{{Label: w.Label, PID: w.PID, Since: w.Since}}
	if w.own != nil {
		callers = w.own.Callers
	}
	var waiters []Waiter
	for i, c := range callers {
		if holds && i == 0 {
			continue
		}
		waiters = append(waiters, Waiter{Node: w.Node, Label: c.Label, PID: c.PID, Since: time.Duration(c.Since), Local: i > 0, ID: requestName(w.Node, w.ID)})
	}
	return waiters
}

// callersOf is how many callers are behind a request, as far as is known.
func callersOf(w *candidate) int {
	if w.own == nil {
		return 1
	}
	return int(w.own.CallerCount)
}

// unlisted is how many requests the member with the longest queue did not list.
func unlisted(all *answers, name string) int {
	most := 0
	for _, member := range all.members {
		if l := all.said(member, name); l != nil {
			most = max(most, int(l.Queued)-len(l.Queue))
		}
	}
	return most
}
