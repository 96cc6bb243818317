package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
	"github.com/treequorum/dmutex/quorum"
)

// ProtocolVersion is that of the rules. Nodes with different ones refuse each other, so it
// rises only when they cannot work together; new messages and new fields need no other one.
const ProtocolVersion = 1

// Limits bound what one node keeps. Over a limit the one who asks gets an
// explicit refusal; the others go on.
type Limits struct {
	Queue          int // waiting requests of one lock at a member
	Locks          int // locks with state at a member
	Clients        int // that a member serves at a time; members come on top
	HighWaterMarks int // fencing tokens that a member remembers one by one
	Calls          int // callers that wait or hold at this node
}

// DefaultLimits returns the limits that a zero field of Limits takes.
func DefaultLimits() Limits {
	return Limits{Queue: 4096, Locks: 1_000_000, Clients: 10_000, HighWaterMarks: 100_000, Calls: 10_000}
}

// Config sets up a Node. Cluster, LeaseTTL, Drift, NoRotation and TreeOnly must be equal in a
// cluster; the fingerprint sees to it.
type Config struct {
	Name            string
	Members         []string          // its own list, in any order; a node whose name is not among them is a client
	Addrs           map[string]string // where this node asks them, by name; it tells others, too
	PersistentState PersistentState   // of its former process; zero: there is none
	Cluster         string
	LeaseTTL        Duration // T
	Drift           int64    // d in parts per million: how far any clock's rate may be off
	NoRotation      bool     // all locks have the same root
	TreeOnly        bool     // no votes, no majority fallback
	Standalone      bool     // a single member that serves only its own process: no quarantine but that of its Record
	Incarnation     Incarnation
	Version         string // of the program, for people; at most 128 bytes
	StartMode       string // how this process started, for people; at most 128 bytes
	Limits          Limits // zero fields take the default

	// Breakage takes rules out, for tests of the checkers. Only packages below node
	// can make one that is not zero.
	Mutants mutant.Set
}

const (
	maxTTL        = 300 * Second
	maxDrift      = 200_000 // d = 20 % in parts per million
	maxQuarantine = maxTTL + maxTTL*maxDrift/million
)

func (c *Config) validate() error {
	var errs []error
	if c.Name == "" {
		errs = append(errs, errors.New("node: no name"))
	}
	if len(c.Members) < 1 || len(c.Members) > quorum.MaxMembers {
		errs = append(errs, fmt.Errorf("node: %d members: 1 to %d are possible", len(c.Members), quorum.MaxMembers))
	}
	sorted := slices.Clone(c.Members)
	slices.Sort(sorted)
	if len(slices.Compact(sorted)) != len(c.Members) {
		errs = append(errs, errors.New("node: a member is listed twice"))
	}
	if len(c.PersistentState.Lists.Names) > 0 && !c.PersistentState.Valid() {
		errs = append(errs, errors.New("node: the record of the former process is damaged"))
	}
	if c.LeaseTTL < Millisecond || c.LeaseTTL > maxTTL {
		errs = append(errs, fmt.Errorf("node: lease TTL of %d ns is out of range", int64(c.LeaseTTL)))
	}
	if c.Drift < 0 || c.Drift > maxDrift {
		errs = append(errs, fmt.Errorf("node: drift of %d ppm: 0 to %d are possible", c.Drift, maxDrift))
	}
	if c.Incarnation.IsZero() {
		errs = append(errs, errors.New("node: no incarnation"))
	}
	if c.Standalone && (len(c.Members) != 1 || c.Members[0] != c.Name) {
		errs = append(errs, errors.New("node: a standalone node is its only member"))
	}
	return errors.Join(errs...)
}

// list returns the own list, once Members are sorted.
func (c *Config) list() *Lists { return &Lists{Names: [][]string{c.Members}, Addrs: c.Addrs} }

func (l Limits) orDefault() Limits {
	def := DefaultLimits()
	pick := func(v, d int) int {
		if v <= 0 {
			return d
		}
		return v
	}
	return Limits{
		Queue: pick(l.Queue, def.Queue), Locks: pick(l.Locks, def.Locks), Clients: pick(l.Clients, def.Clients),
		HighWaterMarks: pick(l.HighWaterMarks, def.HighWaterMarks), Calls: pick(l.Calls, def.Calls),
	}
}

// fingerprint hashes the settings that must be equal in a cluster. The list of members
// is one of them only with TreeOnly, because quorums of two trees
// need not meet.
func (c *Config) fingerprint() uint64 {
	h := newHash()
	h.number(ProtocolVersion)
	h.text(c.Cluster)
	h.number(uint64(c.LeaseTTL))
	h.number(uint64(c.Drift))
	h.flag(c.NoRotation)
	h.flag(c.TreeOnly)
	if c.TreeOnly {
		h.number(c.list().hash())
	}
	return uint64(h)
}

// hash is 64-bit FNV-1a. Each text goes in with its length, so that no two lists read alike.
type hash uint64

func newHash() hash { return 14695981039346656037 }

func (h *hash) number(v uint64) {
	for range 8 {
		*h = (*h ^ hash(v&0xff)) * 1099511628211
		v >>= 8
	}
}

func (h *hash) text(s string) {
	h.number(uint64(len(s)))
	for i := range len(s) {
		*h = (*h ^ hash(s[i])) * 1099511628211
	}
}

func (h *hash) flag(b bool) {
	v := uint64(0)
	if b {
		v = 1
	}
	h.number(v)
}
