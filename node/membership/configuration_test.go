package membership

import (
	"slices"
	"testing"

	"github.com/treequorum/dmutex/quorum"
)

// subset returns a version whose voters are selected by the bits of a number. The last two bits
// select two directories with the same name. The result is nil if it would not be valid.
func subset(version uint64, bits int) *Configuration {
	c := &Configuration{Cluster: 1, Version: version}
	for i, v := range []Voter{{"a", 1}, {"b", 2}, {"c", 3}, {"d", 4}, {"e", 5}, {"e", 6}} {
		if bits>>i&1 == 1 {
			c.Voters = append(c.Voters, v)
		}
	}
	if !c.Valid() {
		return nil
	}
	return c
}

// The proof in package spec assumes that majorities of consecutive versions intersect.
func TestMajoritiesOfConsecutiveVersionsIntersect(t *testing.T) {
	steps := 0
	for pair := range 1 << 12 {
		previous, next := subset(1, pair>>6), subset(2, pair&63)
		if previous == nil || next == nil || !next.Follows(previous) {
			continue
		}
		steps++
		voters := slices.Concat(previous.Voters, slices.DeleteFunc(slices.Clone(next.Voters), previous.Has))
		if quorum.Majority(len(previous.Voters))+quorum.Majority(len(next.Voters)) <= len(voters) {
			t.Errorf("%v may follow %v, but they have disjoint majorities", next.Voters, previous.Voters)
		}
	}
	if steps != 244 {
		t.Errorf("got %d possible steps, want 244", steps)
	}
}

func TestOnlyTheNextVersionOfTheSameClusterFollows(t *testing.T) {
	previous, other := subset(1, 0b111), subset(2, 0b11)
	other.Cluster++
	if subset(3, 0b11).Follows(previous) || subset(1, 0b11).Follows(previous) || other.Follows(previous) {
		t.Error("a configuration with another version or cluster ID follows")
	}
}

func TestRecoverRefusesADirectoryWithoutACluster(t *testing.T) {
	for what, s := range map[string]State{"empty": {Directory: 1}, "proposal": {Directory: 1, Configuration: subset(0, 0b11)}} {
		if _, err := s.Recover("a", 1, 1); err == nil {
			t.Errorf("%s: got no error", what)
		}
	}
}
