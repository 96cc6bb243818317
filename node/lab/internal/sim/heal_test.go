package sim

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node"
)

// Liveness is demanded of exactly the nodes that have good links to a majority of the current
// voters, and the protocol serves all of them.
func TestPersistentFaultExemptsOnlyNodesWithoutAMajority(t *testing.T) {
	const end = 9000
	partition := func(s *script) { s.separate(0, end, "a", "bx") }
	mute := func(s *script) { s.blockOneWay(0, end, s.index('b'), s.index('a')) }
	slow := func(s *script) { s.each(2000, "c", func(p *process) { s.injector.slowDown(p, 0) }) }
	for name, tt := range map[string]struct {
		fault          func(*script)
		voters, exempt string
	}{
		"partition":                     {partition, "abc", ""},
		"partition and a removed voter": {partition, "ac", "bx"},
		"one-way partition":             {mute, "abc", ""},
		"one-way and a removed voter":   {mute, "ac", "b"},
		"slow voter":                    {slow, "abc", "c"},
		"slow and a removed voter":      {func(s *script) { mute(s); slow(s) }, "ac", "abcxy"},
		"down and partitioned":          {func(s *script) { partition(s); s.switchOff(0, "c") }, "abc", "abx"},
	} {
		t.Run(name, func(t *testing.T) {
			sc := &Scenario{length: end / 1000, plays: func(s *script) {
				tt.fault(s)
				if tt.voters != "abc" {
					s.replaceBriefly('b')
				}
				s.hasVoters(end-1, tt.voters)
				s.at(1, func() { s.half = true })
				for i, letter := range "abcxy" {
					s.wantExempt(3000+1000*node.Duration(i), letter, strings.ContainsRune(tt.exempt, letter))
				}
			}}
			run(t, sc.Options(false))
		})
	}
}

// replaceBriefly runs an empty duplicate in place of a member until the others have removed that
// member, but not long enough for the duplicate to join.
func (s *script) replaceBriefly(letter rune) {
	p := s.procs[s.index(letter)]
	s.at(10, func() {
		s.startDuplicate(p)
		s.stop(p, "is stopped")
	})
	s.at(1000, func() {
		s.operators.switchOff(p.twin())
		s.start(p)
	})
}

// wantExempt asserts whether a node is exempt. A running node that is not must acquire the lock.
func (s *script) wantExempt(when node.Duration, letter rune, want bool) {
	who := s.index(letter)
	s.at(when, func() {
		p := s.procs[who]
		if got := s.served.isExempt(p); got != want {
			s.fail("%s is exempt: %v, want %v", p.name, got, want)
		}
		if !want && !p.down {
			s.lock(when, who)
			s.unlock(when+900, who)
		}
	})
}
