package spec

import (
	"maps"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

const ttl, voteTTL Time = 300, 100

// The owners x and y are exclusive. The readers belong to the same two requesters.
var (
	x, y             = Owner{1, Exclusive}, Owner{2, Exclusive}
	readerX, readerY = Owner{1, 1}, Owner{2, 1}
)

// model runs the specification with the real tree quorums, and watches for violations of its
// theorems.
type model struct {
	*Lock
	evidence map[Owner]map[Member]Support
	ownTTL   map[Owner]Time
	voters   []Quorum // The voters of each version.
	number   int      // The latest grant number.
	tokens   []Token  // The committed tokens, in the order of their commits.
	under    Version  // The version that new leases and commits rely on.
	overlap  bool     // A lease began while a conflicting lease lasted.
}

// newModel returns a model whose members have all ended their startup wait.
func newModel(t *testing.T, size int) *model {
	t.Helper()
	c := &model{
		evidence: map[Owner]map[Member]Support{x: {}, y: {}, readerX: {}, readerY: {}},
		ownTTL:   map[Owner]Time{},
		voters:   []Quorum{1<<size - 1},
	}
	c.Lock = New(Settings{
		TTL: ttl, VoteTTL: voteTTL,
		IsMajority: func(v Version, q Quorum) bool {
			ranks, size := c.ranks(v, q)
			return ranks.Len() >= quorum.Majority(size)
		},
		IsTreeQuorum: func(v Version, q Quorum) bool {
			ranks, size := c.ranks(v, q)
			tree, err := quorum.New(size, 0)
			return err == nil && tree.Contains(ranks)
		},
	})
	c.Wait(ttl)
	for m := range Member(8) {
		c.Start(Process{m, 1}, 0)
	}
	return c
}

// ranks returns the ranks that the members of q have in a version, and the number of its voters.
func (c *model) ranks(v Version, q Quorum) (ranks quorum.Set, size int) {
	for m := range Member(8) {
		if c.voters[v].Has(m) {
			if q.Has(m) {
				ranks = ranks.With(size)
			}
			size++
		}
	}
	return ranks, size
}

func of(members ...Member) (q Quorum) {
	for _, m := range members {
		q = q.With(m)
	}
	return q
}

func (c *model) link(m Member, r Owner) Link { return Link{Process{m, c.running[m]}, r.Requester} }

// answer makes each member send a reply with the vote v to the requester.
func (c *model) answer(r Owner, v Vote, members ...Member) {
	for _, m := range members {
		reply := Reply{c.link(m, r), c.session[c.link(m, r)], c.now, v, c.named[m]}
		c.Answer(reply)
		c.evidence[r][m] = Support{c.evidence[r][m].Grant, reply, reply}
	}
}

// give makes each member grant request 1 of the requester, in a reply with the vote v.
func (c *model) give(r Owner, v Vote, members ...Member) {
	for _, m := range members {
		c.number++
		g := Grant{c.link(m, r), r.Share, c.session[c.link(m, r)], 1, c.number, c.ownTTL[r]}
		c.evidence[r][m] = Support{Grant: g}
		c.answer(r, v, m)
		c.Give(g)
	}
}

// leaseOn returns a lease that relies on the given quorums, and lasts as long as a new vote.
func (c *model) leaseOn(r Owner, tree, majority Quorum) Lease {
	return Lease{1, c.now + voteTTL, tree, majority, maps.Clone(c.evidence[r]), c.under}
}

func (c *model) begin(r Owner, l Lease) {
	for holder := range c.evidence {
		c.overlap = c.overlap || c.Holds(holder) && (r.Share == Exclusive || holder.Share == Exclusive)
	}
	c.Acquire(r, l)
}

// acquire collects the grants of members that are both a tree quorum and a majority, and begins a
// lease with them.
func (c *model) acquire(r Owner, members ...Member) {
	c.give(r, VoteTree, members...)
	c.begin(r, c.leaseOn(r, of(members...), of(members...)))
}

// acquireByMajority collects the grants of the members, and begins a lease under the majority rule.
func (c *model) acquireByMajority(r Owner, v Vote, members ...Member) {
	c.give(r, v, members...)
	c.begin(r, c.leaseOn(r, 0, of(members...)))
}

// release ends the requester's lease and returns its grants. The request continues.
func (c *model) release(r Owner) {
	c.Unlock(r)
	for m := range c.evidence[r] {
		c.Yield(c.link(m, r).From, r, 1, c.number)
	}
}

// propose proposes a token, and makes each member accept it.
func (c *model) propose(r Owner, token Token, members ...Member) {
	c.Propose(Proposal{r, 1, token})
	for _, m := range members {
		c.Reserve(m, max(c.ceiling[m], token))
		c.Accept(m, Proposal{r, 1, token})
	}
}

// deliver commits a token that the members are supposed to have accepted, and to grant.
func (c *model) deliver(r Owner, token Token, members ...Member) {
	c.deliverWith(r, token, of(members...), of(members...), c.leaseOn(r, 0, 0))
}

// deliverWith commits a token of which only some acceptors are supposed to grant.
func (c *model) deliverWith(r Owner, token Token, accepted, granting Quorum, evidence Lease) {
	c.Commit(Proposal{r, 1, token}, accepted, granting, evidence)
	c.tokens = append(c.tokens, token)
}

// giveEarly makes each member give a grant without a vote, and accept an early proposal with it.
func (c *model) giveEarly(r Owner, token Token, members ...Member) {
	c.give(r, NoVote, members...)
	for _, m := range members {
		c.acceptEarly(c.evidence[r][m].Grant, token)
	}
}

func (c *model) acceptEarly(g Grant, token Token) {
	c.Reserve(g.From.Member, max(c.ceiling[g.From.Member], token))
	c.AcceptEarly(g, token)
}

// deliverEarly commits an early proposal that the members are supposed to have accepted.
func (c *model) deliverEarly(r Owner, token Token, members ...Member) {
	c.CommitEarly(r, token, of(members...), c.leaseOn(r, 0, 0))
	c.tokens = append(c.tokens, token)
}

// beginEarly begins a lease with the grants in hand, and commits its early proposal.
func (c *model) beginEarly(r Owner, token Token, members ...Member) {
	c.begin(r, c.leaseOn(r, of(members...), of(members...)))
	c.deliverEarly(r, token, members...)
}

// restart replaces the process of a member, and waits for its startup wait.
func (c *model) restart(p Process) {
	c.Wait(ttl)
	c.Start(p, c.now-ttl)
}

// commit takes all steps that give a token to a holder.
func (c *model) commit(r Owner, token Token, members ...Member) {
	c.propose(r, token, members...)
	c.deliver(r, token, members...)
}

// name makes the members name the latest version.
func (c *model) name(members ...Member) {
	for _, m := range members {
		c.Name(m, c.latest)
	}
}

// promise returns the promises of the members, with a mark that covers them.
func (c *model) promise(members ...Member) Choice {
	choice := Choice{Majority: of(members...), Evidence: map[Member]Promise{}}
	for _, m := range members {
		choice.Evidence[m] = Promise{m, c.named[m], c.mark[m]}
		choice.Mark = max(choice.Mark, c.mark[m])
		c.Promise(choice.Evidence[m])
	}
	return choice
}

// choose commits a version with the given voters. New leases and commits rely on that version.
func (c *model) choose(voters Quorum, choice Choice) {
	c.Choose(choice)
	c.voters, c.under = append(c.voters, voters), c.latest
}

// The outcomes of a run.
const (
	safe         = "no violation"
	twoHolders   = "two holders"
	fallingToken = "a falling or repeated token"
)

func (c *model) outcome() string {
	switch {
	case c.overlap:
		return twoHolders
	case !slices.IsSorted(c.tokens), len(slices.Compact(slices.Clone(c.tokens))) < len(c.tokens):
		return fallingToken
	}
	return safe
}

// The theorems would be empty if the specification allowed no lease or no token.
func TestLeasesAndTokensAreReachable(t *testing.T) {
	c := newModel(t, 5)
	c.give(x, VoteTree, 3, 4)
	c.answer(x, VoteTree, 0)
	c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
	c.propose(x, 1, 0, 3, 4)
	c.deliverWith(x, 1, of(0, 3, 4), of(3, 4), c.lease[x])
	c.Wait(voteTTL - 1)
	c.answer(x, VoteTree, 0, 3, 4)
	c.Renew(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
	c.Wait(ttl)
	c.EndSession(c.link(3, x), 1)
	c.acquireByMajority(y, VoteMajority, 1, 2, 3)
	c.commit(y, 2, 1, 2, 3)
	if c.Err() != nil || c.outcome() != safe || !c.Holds(y) {
		t.Errorf("the run ends with %s and the error %v; y holds: %v", c.outcome(), c.Err(), c.Holds(y))
	}
}

func TestEarlyTokensAreReachable(t *testing.T) {
	c := newModel(t, 3)
	releaseAfterToken(c)
	c.giveEarly(y, 3, 1, 2)
	c.beginEarly(y, 3, 1, 2)
	if c.Err() != nil || c.outcome() != safe {
		t.Errorf("the run ends with %s and the error %v", c.outcome(), c.Err())
	}
}

func TestReadersHoldTogether(t *testing.T) {
	c := newModel(t, 3)
	c.acquire(readerX, 0, 1)
	c.acquire(readerY, 1, 2)
	if !c.Holds(readerX) || !c.Holds(readerY) {
		t.Error("the readers do not hold the lock together")
	}
	c.release(readerX)
	c.release(readerY)
	c.acquire(x, 0, 1)
	c.commit(x, 1, 0, 1)
	if c.Err() != nil || c.outcome() != safe {
		t.Errorf("the run ends with %s and the error %v", c.outcome(), c.Err())
	}
}

// The theorems would also be empty if no settings satisfied the assumptions.
func TestRealQuorumsSatisfyTheAssumptions(t *testing.T) {
	for size := 1; size <= 7; size++ {
		c := newModel(t, size)
		c.voters = append(c.voters, c.voters[0].With(Member(size)))
		for a := range Quorum(2) << size {
			for b := range Quorum(2) << size {
				if !c.assumeTreeQuorumsIntersect(0, a, b) || !c.assumeMajoritiesIntersect(0, 0, a, b) ||
					!c.assumeMajoritiesIntersect(0, 1, a, b) {
					t.Fatalf("with %d members, the quorums %b and %b do not intersect", size, a, b)
				}
			}
		}
	}
}
