package node

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

// Package spec does not cover changes of the member list or the recovery of high-water marks. The
// tests in this file therefore put a node into random states, and compare its decisions with a
// direct reading of the rules. Random states reach combinations that simulated runs rarely produce.

// randomState is a member that knows up to three lists, and has one request with random replies.
type randomState struct {
	*Node
	rand *rand.Rand
	req  *request
}

func newRandomState(t *testing.T, seed uint64) *randomState {
	t.Helper()
	// From five members on, a majority need not contain a tree quorum.
	solo := newSolo(t, "a", 3+2*int(seed%3), nil)
	solo.lock(1, CallOptions{})
	s := &randomState{Node: solo.n, rand: rand.New(rand.NewPCG(seed, 1)), req: solo.n.requests[0]}
	for range s.rand.IntN(3) {
		names := slices.DeleteFunc(letters(7), func(name string) bool { return name != "b" && s.rand.IntN(3) == 0 })
		s.learn(&Lists{Names: [][]string{names}}, s.now)
	}
	return s
}

// shuffle draws new replies, and new lists for the member to name.
func (s *randomState) shuffle() {
	s.names = s.own | s.someLists()
	s.highWater.known, s.highWater.replied, s.highWater.recovered = false, quorum.Set{}, quorum.Set{}
	s.req.local.commit = tokenCommit{active: true, token: 7}
	for i := range s.peers {
		p, pr := &s.peers[i], &s.req.progress[i]
		p.inc, p.session, p.names = Incarnation{Start: 1}, 1, s.someLists()
		p.grants, p.treeVote, p.majorityVote = s.someTerms(), s.someTerms(), s.someTerms()
		p.previous = []previousIncarnation{{Incarnation{Start: 2}, 1, s.someTerms()}}
		pr.number, pr.commit.accepted = s.usually(1, 0), s.usually(7, 6)
		pr.inc, pr.session = Incarnation{Start: int64(s.usually(1, 2))}, s.usually(1, 2)
		pr.commit.inc, pr.commit.session = Incarnation{Start: int64(s.usually(1, 2))}, s.usually(1, 2)
	}
}

func (s *randomState) usually(common, rare uint64) uint64 {
	if s.rand.IntN(5) == 0 {
		return rare
	}
	return common
}

func (s *randomState) someLists() listSet { return listSet(1 + s.rand.IntN(int(s.known()))) }

func (s *randomState) someTerms() terms {
	var ts terms
	for range s.rand.IntN(5) {
		ts = append(ts, term{s.someLists(), s.now.Add(Duration(s.rand.IntN(10) - 1))})
	}
	return ts
}

// someSet reports whether there is a set of lists such that ok is true for each of them (R38).
func (s *randomState) someSet(ok func(l *list, set listSet) bool) bool {
	for set := listSet(1); set <= s.known(); set++ {
		if !slices.ContainsFunc(s.lists, func(l list) bool { return set&l.bit != 0 && !ok(&l, set) }) {
			return true
		}
	}
	return false
}

// where returns the ranks of the members of a list for which ok is true.
func (s *randomState) where(l *list, ok func(*peer, *progress) bool) quorum.Set {
	var ranks quorum.Set
	for rank, name := range l.names {
		if p := s.peer(name); ok(p, &s.req.progress[p.id]) {
			ranks = ranks.With(rank)
		}
	}
	return ranks
}

// validAt reports whether a reply that named no list outside the set is still valid at a time.
func validAt(ts terms, set listSet, at Instant) bool {
	return slices.ContainsFunc(ts, func(t term) bool { return t.Lists&^set == 0 && at < t.Until })
}

// sessionValidAt is validAt for the replies of one incarnation and session (R17).
func sessionValidAt(p *peer, inc Incarnation, session uint64, set listSet, at Instant) bool {
	all := append([]previousIncarnation{{p.inc, p.session, p.grants}}, p.previous...)
	return slices.ContainsFunc(all, func(f previousIncarnation) bool {
		return f.Inc == inc && f.Session == session && validAt(f.Grants, set, at)
	})
}

// mayHold is R19 and R34 under R38.
func (s *randomState) mayHold(at Instant) bool {
	return s.someSet(func(l *list, set listSet) bool {
		grants := s.where(l, func(p *peer, pr *progress) bool {
			return pr.number != 0 && sessionValidAt(p, pr.inc, pr.session, set, at)
		})
		forTree := s.where(l, func(p *peer, _ *progress) bool { return validAt(p.treeVote, set, at) })
		forMajority := s.where(l, func(p *peer, _ *progress) bool { return validAt(p.majorityVote, set, at) })
		return l.rotated(0).Contains(grants) && 2*grants.Union(forTree).Len() > len(l.names) ||
			2*grants.Intersect(forMajority).Len() > len(l.names)
	})
}

// mayCommit is R27 under R38.
func (s *randomState) mayCommit() bool {
	return s.someSet(func(l *list, set listSet) bool {
		return 2*s.where(l, func(p *peer, pr *progress) bool {
			c := &pr.commit
			return c.accepted == s.req.local.commit.token && sessionValidAt(p, c.inc, c.session, set, s.now)
		}).Len() > len(l.names)
	})
}

// mayFinishRecovery is R28 and R41, for a member that has not waited long.
func (s *randomState) mayFinishRecovery() bool {
	hw := &s.highWater
	underEach, couldCommit := true, false
	for i := range s.lists {
		l := &s.lists[i]
		if !s.names.has(l) {
			continue
		}
		recovered := s.where(l, func(p *peer, _ *progress) bool { return hw.recovered.Has(p.id) }).Len()
		silent := s.where(l, func(p *peer, _ *progress) bool { return p.id != s.self && !hw.replied.Has(p.id) })
		majority := 2*recovered > len(l.names)
		blocksEveryMajority := 2*(len(l.names)-recovered) <= len(l.names)
		underEach = underEach && (silent.Empty() || majority || len(s.lists) == 1 && blocksEveryMajority)
		couldCommit = couldCommit || majority
	}
	return underEach || s.names != s.own && couldCommit
}

func TestDecisionsAgreeWithTheRulesInRandomStates(t *testing.T) {
	for name, decide := range map[string]func(*randomState) (decided, allowed bool){
		"hold the lock": func(s *randomState) (bool, bool) {
			until := s.validity.deadlines(s.req).until
			return until > s.now, s.mayHold(until - 1)
		},
		"commit a token": func(s *randomState) (bool, bool) { return s.tokens.isCommitted(s.req), s.mayCommit() },
		"finish a recovery": func(s *randomState) (bool, bool) {
			s.highWater.round = 1
			for i := range s.peers {
				if i != s.self && s.rand.IntN(3) != 0 {
					s.highWater.noteReply(&s.peers[i], s.usually(1, 0) == 1)
				}
			}
			return s.highWater.known, s.mayFinishRecovery()
		},
	} {
		const seeds, rounds = 200, 200
		duringChange := 0
		for seed := range uint64(seeds) {
			s := newRandomState(t, seed)
			for round := range rounds {
				s.shuffle()
				decided, allowed := decide(s)
				if decided && !allowed {
					t.Fatalf("seed %d, round %d: the node decides to %s, but the rules do not allow that", seed, round, name)
				}
				if decided && s.changing() {
					duringChange++
				}
			}
		}
		if duringChange < seeds*rounds/50 {
			t.Errorf("only %d nodes decide to %s during a change, which proves too little", duringChange, name)
		}
	}
}
