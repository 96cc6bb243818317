package spec

// This file states the rules by which the members change. Each version has its own voters, and
// therefore its own quorums. Paxos makes all nodes agree on the voters of each version, so the
// specification only has to say when the next version may be chosen. A change is safe because:
//
//  1. Each reply names one version, and a lease relies on the replies of one version.
//  2. Majorities of consecutive versions share a member. That member votes for the tree only while
//     none of its replies is valid under another version (Name, Answer). It therefore cannot
//     support one lease with a vote and another lease with a grant.
//  3. A version is chosen only after the replies of a majority have expired under all versions
//     before the current one (Promise, Choose). At most two versions are ever in use.
//  4. The members of that majority also pass their highest tokens on to the new version.

// Version numbers the configurations. Here the first version is zero, whereas package node counts
// from one.
type Version int64

// Promise is a voter's reply in the first phase of Paxos, in which the successor of Version is
// chosen. Mark is the voter's token high-water mark.
type Promise struct {
	By      Member
	Version Version
	Mark    Token
}

// Choice is the next configuration, together with the promises that justify it. Mark is the token
// high-water mark of the configuration.
type Choice struct {
	Mark     Token
	Majority Quorum
	Evidence map[Member]Promise
}

// naming is one member under one version.
type naming struct {
	member  Member
	version Version
}

// versions is the part of the state that concerns changes of the members.
type versions struct {
	latest      Version           // The latest version that was chosen.
	versionMark map[Version]Token // The high-water mark of each configuration.

	// named is the version that a member names in its replies. It belongs to the member and not to
	// one of its processes, because a member writes a version before it names it (R43).
	named      map[Member]Version
	validUntil map[naming]Time // When the last reply that named a version expires.
	settledAt  map[Member]Time // When all replies under earlier versions have expired.

	promised map[Member]Version // The version of the latest promise.
	promises map[Promise]bool   // Every promise that was ever sent.
}

// Name makes a member name a later version in its replies.
func (s *Lock) Name(m Member, v Version) {
	p := Process{m, s.running[m]}
	s.require("R43: a member never returns to an earlier version", v > s.named[m])
	s.require("a member names only a version that was chosen", v <= s.latest)
	s.require("R39: a member names a version only after its vote for the tree has expired",
		s.vote[p] != VoteTree || s.votedAt[p]+s.VoteTTL <= s.now)
	s.require("R13: a member renews under no later version during its startup wait", !s.isStarting(m))
	s.settledAt[m] = max(s.settledAt[m], s.validUntil[naming{m, s.named[m]}])
	s.named[m] = v
	s.mark[m] = max(s.mark[m], s.versionMark[v])
}

// IsSettled reports whether all of a member's replies under earlier versions have expired.
func (s *Lock) IsSettled(m Member) bool { return s.settledAt[m] <= s.now }

// Promise lets a member take part in choosing the next version.
func (s *Lock) Promise(p Promise) {
	s.require("a member promises under the version that it names", p.Version == s.named[p.By])
	s.require("R39: only a settled member promises", s.IsSettled(p.By))
	s.require("R42: a promise reports the member's high-water mark", p.Mark >= s.mark[p.By])
	s.promised[p.By] = p.Version
	s.promises[p] = true
}

// Choose commits the next version.
func (s *Lock) Choose(c Choice) {
	s.require("a majority of the latest version chooses the next one",
		s.IsMajority(s.latest, c.Majority))
	s.require("each member of the majority has promised",
		every(c.Majority, func(m Member) bool { return s.supports(m, c) }))
	s.latest += 1
	s.versionMark[s.latest] = c.Mark
}

// supports reports whether the evidence of a choice contains a suitable promise of a member.
func (s *Lock) supports(m Member, c Choice) bool {
	p := c.Evidence[m]
	return s.promises[p] && p.By == m &&
		s.rule("a promise counts only for its own version", p.Version == s.latest) &&
		s.rule("R42: a configuration's mark covers the promises", p.Mark <= c.Mark)
}
