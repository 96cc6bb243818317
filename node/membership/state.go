package membership

import (
	"cmp"
	"errors"
)

// Ballot orders the attempts to choose the next configuration. No ballot is used twice for one
// version. The rounds start again with each version.
type Ballot struct {
	Round uint64
	// Proposer is a random number that identifies the proposing process.
	Proposer uint64
}

func (b Ballot) compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Round, o.Round), cmp.Compare(b.Proposer, o.Proposer))
}

// State is what a node keeps in its state directory about membership. The zero value is an empty
// directory. A State is immutable. It is stored as JSON, so the names of its fields must not
// change.
type State struct {
	// Directory is the directory ID. If it is zero, the machine draws a new ID. A driver that
	// detects a copied directory therefore only has to reset this field (M1).
	Directory uint64
	// Configuration is the latest committed configuration, a proposal of version 1, or nil.
	Configuration *Configuration
	// Promised is the highest ballot that this voter has promised for the next version.
	Promised Ballot
	// Accepted is the ballot in which this voter accepted Value.
	Accepted Ballot
	// Value is the latest value that this voter has accepted as the next version, or nil.
	Value *Configuration
	// Addrs maps the names of the voters and of this node to their last known addresses.
	Addrs map[string]string
}

// Valid reports whether a machine could have written s.
func (s *State) Valid() bool {
	c := s.Configuration
	switch {
	case c != nil && !c.Valid(), c.Fixed(), s.Promised.Round > MaxVersion:
		return false
	case s.Value == nil:
		return true
	}
	return c.Committed() && s.Value.Valid() && s.Value.Version == c.Version+1
}

// Recover returns the state in which the named node is the only voter of its cluster (M6). New
// fencing tokens will be above highWater.
//
// The version jumps far ahead, so that every surviving node adopts the result even if it knew later
// versions than this node. It follows highWater, which rises with each recovery, even if one backup
// is restored twice. The random part keeps two recoveries from choosing the same version.
func (s *State) Recover(name string, highWater, random uint64) (State, error) {
	const tokensPerVersion = 1000
	if !s.Configuration.Committed() || s.Directory == 0 {
		return State{}, errors.New("membership: this state directory has never joined a cluster")
	}
	c := &Configuration{
		Cluster:   s.Configuration.Cluster,
		Version:   max(s.Configuration.Version+1, highWater/tokensPerVersion) + random%tokensPerVersion,
		Voters:    []Voter{{name, s.Directory}},
		HighWater: highWater,
	}
	if !c.Valid() {
		return State{}, errors.New("membership: the cluster has used up its versions or its fencing tokens")
	}
	return State{Directory: s.Directory, Configuration: c, Addrs: s.Addrs}, nil
}
