package spec

import (
	"maps"
	"math/bits"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

const (
	ttl, voteTTL Time      = 300, 100
	x, y         Requester = 1, 2
)

// cluster runs the specification with the real tree quorums, and watches for violations of its
// theorems.
type cluster struct {
	*Lock
	evidence map[Requester]map[Member]Support
	number   int     // The latest grant number.
	tokens   []Token // The committed tokens, in the order of their commits.
	overlap  bool    // A lease began while another lease lasted.
}

// newCluster returns a cluster whose members have all ended their quarantine.
func newCluster(t *testing.T, size int) *cluster {
	t.Helper()
	tree, err := quorum.New(size, 0)
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{evidence: map[Requester]map[Member]Support{x: {}, y: {}}}
	c.Lock = New(Settings{
		TTL: ttl, VoteTTL: voteTTL,
		IsMajority: func(q Quorum) bool { return bits.OnesCount64(uint64(q)) >= quorum.Majority(size) },
		IsTreeQuorum: func(q Quorum) bool {
			var set quorum.Set
			for m := range size {
				if q.Has(Member(m)) {
					set = set.With(m)
				}
			}
			return tree.Contains(set)
		},
	})
	c.Wait(ttl)
	for m := range size {
		c.Start(Process{Member(m), 1}, 0)
	}
	return c
}

func of(members ...Member) (q Quorum) {
	for _, m := range members {
		q = q.With(m)
	}
	return q
}

func (c *cluster) link(m Member, r Requester) Link { return Link{Process{m, c.running[m]}, r} }

// answer makes each member send a reply with the vote v to the requester.
func (c *cluster) answer(r Requester, v Vote, members ...Member) {
	for _, m := range members {
		reply := Reply{c.link(m, r), c.session[c.link(m, r)], c.now, v}
		c.Answer(reply)
		c.evidence[r][m] = Support{c.evidence[r][m].Grant, reply, reply}
	}
}

// give makes each member grant request 1 of the requester, in a reply with the vote v.
func (c *cluster) give(r Requester, v Vote, members ...Member) {
	for _, m := range members {
		c.number++
		g := Grant{c.link(m, r), c.session[c.link(m, r)], 1, c.number}
		c.Give(g)
		c.evidence[r][m] = Support{Grant: g}
		c.answer(r, v, m)
	}
}

// leaseOn returns a lease that relies on the given quorums, and lasts as long as a new vote.
func (c *cluster) leaseOn(r Requester, tree, majority Quorum) Lease {
	return Lease{1, c.now + voteTTL, tree, majority, maps.Clone(c.evidence[r])}
}

func (c *cluster) begin(r Requester, l Lease) {
	c.overlap = c.overlap || c.Holds(x) || c.Holds(y)
	c.Acquire(r, l)
}

// acquire collects the grants of members that are both a tree quorum and a majority, and begins a
// lease with them.
func (c *cluster) acquire(r Requester, members ...Member) {
	c.give(r, VoteTree, members...)
	c.begin(r, c.leaseOn(r, of(members...), of(members...)))
}

// acquireByMajority collects the grants of the members, and begins a lease under the majority rule.
func (c *cluster) acquireByMajority(r Requester, v Vote, members ...Member) {
	c.give(r, v, members...)
	c.begin(r, c.leaseOn(r, 0, of(members...)))
}

// release ends the requester's lease and returns its grants. The request continues.
func (c *cluster) release(r Requester) {
	c.Unlock(r)
	for m := range c.evidence[r] {
		c.Yield(c.link(m, r), 1, c.number)
	}
}

// propose proposes a token, and makes each member accept it.
func (c *cluster) propose(r Requester, token Token, members ...Member) {
	c.Propose(Proposal{r, 1, token})
	for _, m := range members {
		c.Accept(m, Proposal{r, 1, token})
	}
}

// deliver commits a token that the members are supposed to have accepted.
func (c *cluster) deliver(r Requester, token Token, members ...Member) {
	c.Commit(Proposal{r, 1, token}, of(members...))
	c.tokens = append(c.tokens, token)
}

// commit takes all steps that give a token to a holder.
func (c *cluster) commit(r Requester, token Token, members ...Member) {
	c.propose(r, token, members...)
	c.deliver(r, token, members...)
}

// The outcomes of a run.
const (
	safe         = "no violation"
	twoHolders   = "two holders"
	fallingToken = "a falling token"
)

func (c *cluster) outcome() string {
	switch {
	case c.overlap:
		return twoHolders
	case !slices.IsSorted(c.tokens):
		return fallingToken
	}
	return safe
}

// The theorems would be empty if the specification allowed no lease or no token.
func TestLeasesAndTokensAreReachable(t *testing.T) {
	c := newCluster(t, 5)
	c.give(x, VoteTree, 3, 4)
	c.answer(x, VoteTree, 0)
	c.begin(x, c.leaseOn(x, of(3, 4), of(0, 3, 4)))
	c.commit(x, 1, 0, 3, 4)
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

// The theorems would also be empty if no settings satisfied the assumptions.
func TestRealQuorumsSatisfyTheAssumptions(t *testing.T) {
	for size := 1; size <= 7; size++ {
		c := newCluster(t, size)
		for a := range Quorum(1) << size {
			for b := range Quorum(1) << size {
				if !c.assumeTreeQuorumsIntersect(a, b) || !c.assumeMajoritiesIntersect(a, b) {
					t.Fatalf("with %d members, the quorums %b and %b do not intersect", size, a, b)
				}
			}
		}
	}
}
