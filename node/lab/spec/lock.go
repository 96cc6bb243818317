package spec

// This file states the rules that give a lock either one exclusive holder or any number of readers.
// Members give grants, and a requester holds the lock while it has valid grants from a quorum. Two
// grants or leases conflict unless both belong to readers. The lock is safe because:
//
//  1. The valid grants of a member never conflict. It gives a conflicting grant only after the
//     owner has returned the earlier grant, or after that grant has expired (Give, EndSession,
//     TimeOut), or if the owner can no longer count it (Move). A member that has lost its state
//     first waits for one TTL, which is called its startup wait (Start). Meanwhile it only replaces
//     grants and votes that were still valid (Reclaim, ReclaimVote).
//  2. A lease never outlasts the grants and votes on which it relies (Grants, Votes), and a holder
//     does not return those grants (Yield, EndRequest).
//  3. Two tree quorums always share a member, and so do two majorities. That member cannot grant
//     both requesters, so conflicting leases cannot rely on the same kind of quorum.
//  4. A tree quorum can be smaller than a majority, and need not intersect one. Each kind of lease
//     therefore needs the support of a majority (treeRule, majorityRule). The member that those
//     majorities share would need two conflicting grants, or two different valid votes (Answer).
//
// A semaphore needs no further step, because each grant and lease of a slot obeys these rules twice
// (R1, R59). It is exclusive in a Lock that stands for the slot, which gives the slot one holder
// and rising tokens. It is also a reader in the Lock that stands for the semaphore's name, which
// keeps it apart from exclusive holders. A slot therefore needs the tree quorums of that name.
//
// A method of Lock without a result is a step, which may happen whenever each condition that it
// passes to require is true. The method rule only gives a condition a name. Numbers such as R1
// refer to the rules of package node. The package comment lists the assumptions, and proof.go has
// the proof.

// These types are names. Two names can only be compared for equality.
type (
	// Member is a node that grants locks. A node that has lost its state directory is another
	// member (R37), and a reply of one member never counts for another.
	Member uint32
	// Incarnation distinguishes the processes that run under one member's name.
	Incarnation uint32
	// Requester is one incarnation of a node that acquires locks. A node that starts again without
	// its state is a new requester (R12).
	Requester uint64
)

// Time is true time. No node can read it, but theoremDrift shows that each interval below can be
// measured on a clock that drifts.
type Time int64

// Process is one incarnation of a member. A clean restart preserves all of the state below (R46),
// so it is not a step.
type Process struct {
	Member      Member
	Incarnation Incarnation
}

// Share distinguishes the readers of one requester. Each reader has requests of its own.
type Share int

// Exclusive stands for the callers of a requester that are not readers.
const Exclusive Share = 0

// Owner is the party that makes requests and has leases: one reader of a requester, or all of the
// requester's exclusive callers. The owners of one requester use the same sessions and replies.
type Owner struct {
	Requester Requester
	Share     Share
}

// Link connects a member's process with a requester. The process numbers the sessions on each link,
// and a grant ends with its session.
type Link struct {
	From Process
	To   Requester
}

// Grant is a member's permission for one request. Request numbers the requests of one owner.
// Number distinguishes the grants that one request receives from one process. OwnTTL is the shorter
// TTL of the request, or zero if it has none (R72).
type Grant struct {
	Link
	Share                    Share
	Session, Request, Number int
	OwnTTL                   Time
}

// Reply is the part that all replies of a member have in common. Echo is when the requester sent
// the latest message that the member has received. The reply's validity is measured from the echo,
// so a delay in the network cannot extend a grant or a vote.
type Reply struct {
	Link
	Session int
	Echo    Time
	Vote    Vote
	Version Version
}

// Vote is the kind of quorum that a member promises to support.
type Vote int

// The votes.
const (
	NoVote Vote = iota
	VoteTree
	VoteMajority
)

// Lease is a caller's possession of the lock, together with the evidence that justifies it.
type Lease struct {
	Request        int
	Deadline       Time
	Tree, Majority Quorum             // The quorums on which the lease relies.
	Evidence       map[Member]Support // What the members of those quorums have sent.
	Version        Version            // The version of those quorums (R40).
}

// Support is what one member contributes to a lease. Any part may be missing.
type Support struct {
	Grant   Grant
	Renewal Reply // The reply that keeps the grant valid.
	Voted   Reply // The reply that carries the member's vote.
}

// Settings never change, and all nodes agree on them (R29).
type Settings struct {
	TTL     Time // How long a reply keeps a grant valid. This is T in package node.
	VoteTTL Time // How long a vote for the tree is valid. This is T/3 in package node.
	// IsTreeQuorum and IsMajority recognize the two kinds of quorum of each version.
	IsTreeQuorum, IsMajority func(Version, Quorum) bool
}

// request is one request at one member's process.
type request struct {
	Link
	share Share
	id    int
}

// Lock is the state of one lock in the whole cluster. Initially, everything except the settings is
// zero.
type Lock struct {
	monitor
	Settings
	now Time

	// This is the state of the members.
	running   map[Member]Incarnation // The process that has most recently started.
	waitEnds  map[Member]Time        // When the startup wait of that process ends.
	replaced  map[Process]bool       // Another process of the member has started since.
	repliedAt map[Member]Time        // When any process of the member last replied.
	session   map[Link]int           // The number of the current session.
	echoed    map[Link]Time          // The latest echo in any reply.
	grant     map[Process]Grant      // The latest grant.
	timedOut  map[Grant]bool         // The grant has ended after a silence of its own TTL.
	vote      map[Process]Vote       // The latest vote.
	votedAt   map[Process]Time       // When a reply last carried that vote.

	// This is the state of the requesters.
	ended   map[Owner]int   // All requests up to this one have ended.
	yielded map[request]int // All grants up to this number have been yielded.
	lease   map[Owner]Lease // The latest lease.
	counted map[Grant]Time  // The latest echo from which a grant with its own TTL may be counted.

	// These sets contain every message that was ever sent.
	grants       map[Grant]bool
	replies      map[Reply]bool
	reclaims     map[request]bool
	voteReclaims map[Process]bool

	tokens
	versions
	moves
}

// Wait lets time pass.
func (s *Lock) Wait(d Time) {
	s.require("time does not run backward", d >= 0)
	s.now += d
}

// The steps of a member follow.

// Start begins a process that was born without any state. The process cannot know what its
// predecessors have promised, so its startup wait lasts until all such promises have expired.
func (s *Lock) Start(p Process, born Time) {
	s.require("a process is born after its predecessor's last reply", s.repliedAt[p.Member] <= born)
	s.replaced[Process{p.Member, s.running[p.Member]}] = true
	s.require("R47: a process that was replaced never runs again", !s.replaced[p])
	s.running[p.Member] = p.Incarnation
	s.waitEnds[p.Member] = born + s.TTL
}

// isRunning reports whether p is the current process of its member.
func (s *Lock) isRunning(p Process) bool { return s.running[p.Member] == p.Incarnation }

// isStarting reports whether a member is in its startup wait.
func (s *Lock) isStarting(m Member) bool { return s.now < s.waitEnds[m] }

// Give grants a request, or repeats a grant. The message is also a reply, whose step comes first.
func (s *Lock) Give(g Grant) {
	latest := s.grant[g.From]
	noWriter := latest.Share != Exclusive || !s.IsRival(latest, g)
	noReader := all(s.grants, func(h Grant) bool { return h.Share == Exclusive || !s.IsRival(h, g) })
	s.require("R1: a member grants only after its exclusive grant has ended", noWriter)
	s.require("R1: a member grants exclusively only after its grants to readers have ended", noReader)
	s.require("R10: a grant belongs to the current session", g.Session == s.session[g.Link])
	s.require("R47: only a member's current process grants", s.isRunning(g.From))
	s.require("R13: during its startup wait, a member grants only what was reclaimed from it",
		!s.isStarting(g.From.Member) || s.reclaims[requestOf(g)])
	s.require("R72: a grant that has timed out is not repeated", !s.timedOut[g])
	s.grant[g.From] = g
	s.grants[g] = true
	s.counted[g] = s.echoed[g.Link]
}

// Answer sends a reply, which renews the requester's grant and may carry a vote.
func (s *Lock) Answer(r Reply) {
	p := r.From
	s.require("R47: only a member's current process replies", s.isRunning(p))
	s.require("R17: an echo is not in the future", r.Echo <= s.now)
	s.require("R10: a reply belongs to the current session", r.Session == s.session[r.Link])
	s.require("R38: a reply names the member's version", r.Version == s.named[p.Member])
	s.require("R39: only a settled member votes for the tree",
		r.Vote != VoteTree || s.IsSettled(p.Member))
	if r.Vote != NoVote {
		changes := s.vote[p] != NoVote && s.vote[p] != r.Vote
		reclaimed := r.Vote == VoteMajority && s.voteReclaims[p]
		s.require("R13: during its startup wait, a member casts only a vote that was reclaimed from it",
			!s.isStarting(p.Member) || reclaimed)
		s.require("R14: a member changes its vote only after the previous vote has expired",
			!changes || !s.voteLasts(s.vote[p], s.votedAt[p], s.now+1))
		s.vote[p] = r.Vote
		s.votedAt[p] = s.now
	}
	s.repliedAt[p.Member] = s.now
	s.echoed[r.Link] = max(s.echoed[r.Link], r.Echo)
	key := naming{p.Member, r.Version}
	s.validUntil[key] = max(s.validUntil[key], r.Echo+s.TTL)
	s.replies[r] = true
}

// EndSession ends a session together with its grants. A session without a grant may end at any
// time (R15, R32).
func (s *Lock) EndSession(l Link, next int) {
	noGrant := all(s.grants, func(g Grant) bool { return g.Link != l || s.hasEnded(g) })
	s.require("R10: a session with a grant ends only after one TTL of silence",
		noGrant || s.IsSilent(l))
	s.require("R10: the next session has a higher number", next > s.session[l])
	s.session[l] = next
}

// TimeOut ends a grant that has its own TTL. Its session continues.
func (s *Lock) TimeOut(g Grant) {
	s.require("R72: a grant times out only after a silence of its own TTL",
		g.OwnTTL > 0 && s.echoed[g.Link]+g.OwnTTL <= s.now)
	s.timedOut[g] = true
}

// IsRival reports whether h is another grant of the same process that conflicts with g and has not
// ended.
func (s *Lock) IsRival(h, g Grant) bool {
	return h.From == g.From && h != g && conflict(h.Share, g.Share) && !s.hasEnded(h)
}

// conflict reports whether two owners exclude each other, which they do unless both are readers.
func conflict(a, b Share) bool { return a == Exclusive || b == Exclusive }

// hasEnded reports whether a grant has ended. A member never revokes a grant in any other way, not
// even if an operator forces the lock (R35).
func (s *Lock) hasEnded(g Grant) bool {
	return s.IsReturned(g) || s.timedOut[g] || s.moved[g] || g.Session < s.session[g.Link]
}

// IsSilent reports whether all replies on a link have expired.
func (s *Lock) IsSilent(l Link) bool { return s.echoed[l]+s.TTL <= s.now }

// IsReturned reports whether the owner of a grant has yielded it (R7), or has ended its
// request (R5, R8, R9).
func (s *Lock) IsReturned(g Grant) bool {
	return g.Number <= s.yielded[requestOf(g)] || g.Request <= s.ended[ownerOf(g)]
}

func requestOf(g Grant) request { return request{g.Link, g.Share, g.Request} }

// The steps of a requester follow.

// Acquire gives the lock to a local caller. It does not matter whether the grants are new, cached
// (R51) or inherited from the previous local caller.
func (s *Lock) Acquire(o Owner, l Lease) {
	s.require("R19, R34: a lease begins only with a quorum", s.mayAcquire(o, l))
	s.lease[o] = l
	s.began[o] = s.now
	s.proposing[o] = false
}

func (s *Lock) mayAcquire(o Owner, l Lease) bool {
	return s.rule("R25: the callers of one requester take turns", !s.Holds(o)) && s.justifies(o, l)
}

// Renew reports a new deadline to the holder. The holder relies on the highest deadline that was
// reported, so a lower one changes nothing (R54).
func (s *Lock) Renew(o Owner, l Lease) {
	s.require("R20: a lease is not renewed after its deadline", s.Holds(o))
	s.require("R19, R34: a lease is renewed only with a quorum", s.justifies(o, l))
	if l.Deadline > s.lease[o].Deadline {
		s.lease[o] = l
	}
}

// Extend lets a reply extend a grant that has its own TTL. Unlike the end of a session, a timeout
// does not show in later replies. Only the time proves that the reply was sent before it.
func (s *Lock) Extend(g Grant, r Reply) {
	s.require("R72: only a reply of the same process extends a grant", s.replies[r] && r.Link == g.Link)
	s.require("R72: a grant that has expired is not extended", s.now < s.counted[g]+g.OwnTTL)
	s.counted[g] = max(s.counted[g], r.Echo)
}

// Reclaim asks a new process for the grant that a lease has from an earlier process of the same
// member. No conflicting grant of that member is valid now, and none can become valid again.
func (s *Lock) Reclaim(p Process, o Owner, l Lease) {
	s.require("R13: a requester reclaims a grant only from a process that has started", s.isRunning(p))
	s.require("R13: a requester reclaims only a grant that is still valid",
		s.Grants(p.Member, o, l) && s.now < l.Deadline)
	s.reclaims[request{Link{p, o.Requester}, o.Share, l.Request}] = true
}

// ReclaimVote asks a new process to repeat a vote for the majority that the same member has cast.
// No vote of that member for the tree is valid now, and none can become valid again.
func (s *Lock) ReclaimVote(p Process, l Lease) {
	s.require("R13: a requester reclaims a vote only from a process that has started", s.isRunning(p))
	s.require("R13: a requester reclaims only a vote for the majority that is still valid",
		s.Votes(p.Member, VoteMajority, l) && s.now < l.Deadline)
	s.voteReclaims[p] = true
}

// Unlock ends a lease before its deadline. This is a step of the caller, which stops relying on the
// lease. A caller that cannot be notified therefore keeps its lease (R49).
func (s *Lock) Unlock(o Owner) {
	s.lease[o] = Lease{Deadline: s.now}
}

// Yield returns all grants up to a number that one process has given to a request.
func (s *Lock) Yield(p Process, o Owner, id, number int) {
	key := request{Link{p, o.Requester}, o.Share, id}
	s.require("R18: a holder does not yield", !s.Holds(o) || number <= s.yielded[key])
	s.yielded[key] = max(s.yielded[key], number)
}

// EndRequest ends a request and all earlier requests of the same owner.
func (s *Lock) EndRequest(o Owner, id int) {
	s.require("R54: a request does not end before its lease", !s.Holds(o) || id < s.lease[o].Request)
	s.ended[o] = max(s.ended[o], id)
}

// Holds reports whether a caller of the owner relies on a lease.
func (s *Lock) Holds(o Owner) bool { return s.now < s.lease[o].Deadline }

// The conditions for holding a lock follow.

// justifies reports whether the evidence of a lease satisfies one of the two rules until the
// lease's deadline.
func (s *Lock) justifies(o Owner, l Lease) bool {
	return s.treeRule(o, l) || s.majorityRule(o, l)
}

// treeRule is R19: a tree quorum grants, and a majority of members each grant or vote for the tree.
func (s *Lock) treeRule(o Owner, l Lease) bool {
	granted := every(l.Tree, func(m Member) bool { return s.Grants(m, o, l) })
	backed := every(l.Majority, func(m Member) bool {
		return s.Grants(m, o, l) || s.Votes(m, VoteTree, l)
	})
	return s.rule("R19: the granting members are a tree quorum", s.IsTreeQuorum(l.Version, l.Tree)) &&
		s.rule("R19: each member of the tree quorum grants", granted) &&
		s.rule("R19: a majority grants or votes for the tree", s.IsMajority(l.Version, l.Majority) && backed)
}

// majorityRule is R34: a majority of members each grant and vote for the majority.
func (s *Lock) majorityRule(o Owner, l Lease) bool {
	granted := every(l.Majority, func(m Member) bool { return s.Grants(m, o, l) })
	voted := every(l.Majority, func(m Member) bool { return s.Votes(m, VoteMajority, l) })
	return s.rule("R34: the granting members are a majority", s.IsMajority(l.Version, l.Majority)) &&
		s.rule("R34: each member of the majority grants", granted) &&
		s.rule("R34: each member of the majority votes for the majority", voted)
}

// Grants reports whether the evidence of a lease shows that a member grants the lock to the
// owner until the lease's deadline.
func (s *Lock) Grants(m Member, o Owner, l Lease) bool {
	g := l.Evidence[m].Grant
	renewal := l.Evidence[m].Renewal
	return s.rule("R11: a grant counts only for the member that gave it", g.From.Member == m) &&
		s.rule("R12: a grant counts only for the requester that received it", g.To == o.Requester) &&
		s.rule("R57: a grant counts only for its own share", g.Share == o.Share) &&
		s.rule("R8: a grant counts only for its own request", g.Request == l.Request) &&
		s.renews(renewal, g) &&
		s.rule("R73: a lease counts a movable grant only if it began during the offer", s.isOffered(g, o)) &&
		s.rule("R38: a grant counts only under the version that renews it", renewal.Version == l.Version) &&
		s.rule("R17: a grant is valid for one TTL from the echo", l.Deadline <= renewal.Echo+s.TTL) &&
		s.rule("R72: a grant is valid for its own TTL from the echo that has extended it",
			g.OwnTTL <= 0 || l.Deadline <= s.counted[g]+g.OwnTTL)
}

// renews reports whether a reply extends the validity of a grant. A reply from an earlier session
// may do so, because its echo precedes the session of the grant.
func (s *Lock) renews(r Reply, g Grant) bool {
	return s.rule("R18: a grant that was returned never counts again", !s.IsReturned(g)) &&
		s.rule("the grant was sent", s.grants[g]) &&
		s.rule("the renewal was sent", s.replies[r]) &&
		s.rule("R17: only the process that gave a grant renews it", r.Link == g.Link) &&
		s.rule("R11: a later session does not renew a grant", r.Session <= g.Session)
}

// Votes reports whether the evidence of a lease shows that a member casts the given vote until the
// lease's deadline.
func (s *Lock) Votes(m Member, v Vote, l Lease) bool {
	r := l.Evidence[m].Voted
	return s.rule("R11: a vote counts only for the member that cast it", r.From.Member == m) &&
		s.rule("the vote was sent", s.replies[r]) &&
		s.rule("R14: a vote counts only for its own kind of quorum", r.Vote == v) &&
		s.rule("R38: a vote for the tree counts only under its own version",
			v != VoteTree || r.Version == l.Version) &&
		s.rule("R14: a vote is valid for its TTL from the echo", s.voteLasts(v, r.Echo, l.Deadline))
}

// voteLasts reports whether a vote with the given echo is valid until a deadline. A vote for the
// majority lasts as long as a grant, because the leases that rely on it have no other support.
func (s *Lock) voteLasts(v Vote, echo, deadline Time) bool {
	forTree := v == VoteTree && deadline <= echo+s.VoteTTL
	forMajority := v != VoteTree && deadline <= echo+s.TTL
	return forTree || forMajority
}
