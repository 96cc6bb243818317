// Package explore model-checks small clusters of real protocol cores. It tries every order of
// message deliveries, combined with a bounded number of lost or duplicated messages, timer
// expirations, pauses, crashes and partitions. The simulator samples long runs at random, whereas
// this package covers all short runs.
//
// # The search
//
// A [Scenario] defines the members, the requesters, and how many faults of each kind may occur. A
// state consists of all cores and all messages in flight. The search is breadth-first, so the first
// violation has a shortest trace. It visits each state once, and identifies states by their hash.
// States are not stored but rebuilt from the choices that lead to them.
//
// The hash visits all fields of a core by reflection, so that no field can be forgotten.
// [hashRules] lists the exceptions with their reasons. TestHashIsHonest checks that states with
// equal hashes have equal futures.
//
// # What is checked
//
// In every state, no two conflicting requesters hold the lock or count a grant of the same member,
// tokens rise, and nothing panics. Liveness is checked from every state without messages
// in flight, and from a sample of the others: the faults stop, time advances, and every waiter must
// acquire the lock.
//
// # What is left out
//
// All clocks run at the same rate. KeepAlives and their replies arrive at once unless the scenario
// says otherwise, and so do Hellos. While a node is paused, messages between the other nodes also
// arrive at once. A write takes no time. The simulator in the parent package covers these cases.
package explore

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// Scenario defines a search. The numbers of faults are upper bounds for one path.
type Scenario struct {
	Name       string
	Members    int   // All locks have the same root.
	Clients    int   // The number of clients, which are numbered after the members.
	Requesters []int // The numbers of the nodes that request the lock.
	Readers    []int // The requesters that are readers.
	Pooled     []int // The requesters that want the only slot of a semaphore.
	Early      []int // The requesters that make early proposals of tokens (R66).
	Locks      int   // How often each requester requests the lock.
	Depth      int   // The length of a path, unless -depth overrides it.

	Directories bool // The members have state directories, and a write takes no time.
	Eager       bool // Locks are cached from the first Unlock on (R51).
	Tokens      bool // Every holder requests a token.
	KeepAlives  bool // Heartbeats are also delivered in every order.
	WallBack    bool // A restarted member's wall clock is a day behind, so its incarnation falls.

	Wakes    int      // How often time advances to the next timer.
	Sleeps   int      // How often time advances to the end of a session or a startup wait.
	Lost     int      // The number of lost messages.
	Doubled  int      // The number of duplicated messages.
	Restarts int      // The number of restarts without a checkpoint.
	Cuts     int      // How often one node is partitioned from all others.
	Reloads  int      // The number of members that reload with Next as their peers.
	Next     []string // The next peers. The other nodes that it names are learners from the start.
	Cancels  int      // The number of canceled calls.

	Sleepers []int              // The nodes that may be paused. Nil means all, and -1 means none.
	Victims  []int              // The nodes that may restart or be partitioned. Nil means all.
	Always   []node.MessageType // These message types are always lost until the faults end.

	// CacheTime replaces the time for which an eager node caches a lock, unless it is zero.
	CacheTime node.Duration
	Mutant    string
	Skip      Kind // A check to disable, so that a test can exercise another one.
}

// Kind is a check that can fail.
type Kind string

// The checks.
const (
	TwoHolders Kind = "two holders"
	TwoGrants  Kind = "two grants"
	Revived    Kind = "revived"
	Tokens     Kind = "tokens"
	Stuck      Kind = "stuck"
	Panic      Kind = "panic"
)

// Violation describes a failed check.
type Violation struct {
	Kind Kind
	Text string
}

// Result is the outcome of a search.
type Result struct {
	States      int // The number of distinct states.
	Transitions int
	Endings     int // The number of states from which liveness was checked.
	Depth       int // The depth that was reached.
	Closed      bool
	Queue       int // The maximum length of the search queue.
	Flight      int // The maximum number of messages in flight.
	Violation   *Violation
	Path        Path // The path to the violation.
}

// String summarizes the result on one line.
func (r *Result) String() string {
	closed := ""
	if r.Closed {
		closed = " (all there are)"
	}
	return fmt.Sprintf("%d states, %d transitions, %d endings, depth %d%s, largest queue %d states, most messages %d",
		r.States, r.Transitions, r.Endings, r.Depth, closed, r.Queue, r.Flight)
}

// Path is a sequence of choices, each identified by its index.
type Path []uint8

// String formats the path for the flag -path.
func (p Path) String() string {
	parts := make([]string, len(p))
	for i, c := range p {
		parts[i] = strconv.Itoa(int(c))
	}
	return strings.Join(parts, ".")
}

// ParsePath parses the result of String.
func ParsePath(text string) (Path, error) {
	var p Path
	for part := range strings.SplitSeq(text, ".") {
		c, err := strconv.ParseUint(part, 10, 8)
		if err != nil {
			return nil, fmt.Errorf("explore: path %q: %w", text, err)
		}
		p = append(p, uint8(c))
	}
	return p, nil
}

// Scenarios returns all scenarios. Their default depths keep each search to a few seconds.
func Scenarios() []Scenario {
	members, clients := []int{0, 2}, []int{2, 3}
	// These messages only inform or retry, so dropping them shrinks the search.
	talk := []node.MessageType{node.MsgQueued, node.MsgValidate, node.MsgValidateReply}
	return []Scenario{
		// These scenarios are searched completely.
		{Name: "order2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Depth: 30},
		{Name: "order3", Members: 3, Requesters: members, Locks: 1, Depth: 30},
		// These scenarios lose and duplicate messages, cancel calls, and repeat calls.
		{Name: "faults1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 1, Lost: 1, Cancels: 1, Depth: 7},
		{Name: "faults2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Lost: 1, Doubled: 1, Cancels: 1, Depth: 6},
		{Name: "faults3", Members: 3, Requesters: members, Locks: 1, Lost: 1, Doubled: 1, Cancels: 1, Depth: 7},
		{Name: "again2", Members: 2, Requesters: []int{0, 1}, Locks: 2, Depth: 8},
		{Name: "again3", Members: 3, Requesters: members, Locks: 2, Depth: 11},
		{Name: "clients2", Members: 2, Clients: 2, Requesters: clients, Locks: 1, Lost: 1, Doubled: 1, Depth: 6},
		{Name: "third1", Members: 1, Clients: 3, Requesters: []int{1, 2, 3}, Locks: 1, Doubled: 1, Always: talk, Depth: 9},
		// Each member may grant itself, so that not even a standby finds a quorum without a Yield.
		{Name: "split3", Members: 3, Requesters: []int{0, 1, 2}, Locks: 1, Always: talk, Depth: 5},
		// These scenarios add timers, pauses, restarts and partitions.
		{Name: "wakes2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Wakes: 3, Lost: 1, Depth: 6},
		{Name: "wakes3", Members: 3, Requesters: members, Locks: 1, Wakes: 3, Lost: 1, Depth: 6},
		{Name: "sleep2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Wakes: 1, Sleeps: 2, Depth: 4},
		{Name: "sleep3", Members: 3, Requesters: members, Locks: 1, Wakes: 1, Sleeps: 2, Depth: 4},
		{Name: "restart2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Wakes: 1, Sleeps: 1, Restarts: 1, Depth: 4},
		{Name: "restart3", Members: 3, Requesters: members, Locks: 1, Wakes: 1, Sleeps: 1, Restarts: 1, Depth: 4},
		{Name: "back2", Members: 2, Requesters: []int{0, 1}, Locks: 1, WallBack: true, Wakes: 1, Sleeps: 1, Restarts: 1, Depth: 4},
		{Name: "back3", Members: 3, Requesters: members, Locks: 1, WallBack: true, Wakes: 1, Sleeps: 1, Restarts: 1, Depth: 4},
		{Name: "cut2", Members: 2, Requesters: []int{0, 1}, Locks: 1, Wakes: 1, Sleeps: 1, Cuts: 1, Depth: 4},
		{Name: "cut3", Members: 3, Requesters: members, Locks: 1, Wakes: 1, Sleeps: 1, Cuts: 1, Depth: 4},
		{Name: "tokens3", Members: 3, Directories: true, Requesters: members, Locks: 1, Tokens: true, WallBack: true, Wakes: 1, Sleeps: 1, Restarts: 1, Depth: 4},
		// These scenarios restrict the faults in order to search deeper.
		{
			Name: "startup3", Members: 3, Requesters: members, Locks: 1, Wakes: 1, Sleeps: 1, Restarts: 1,
			Sleepers: []int{0}, Victims: []int{1}, Always: talk, Depth: 5,
		},
		{
			Name: "marks3", Members: 3, Directories: true, Requesters: members, Locks: 1, Tokens: true, WallBack: true, Sleeps: 1, Restarts: 1,
			Sleepers: []int{-1}, Victims: []int{1}, Always: talk, Depth: 7,
		},
		{
			Name: "previous1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 2, Sleeps: 1, Restarts: 1,
			Sleepers: []int{-1}, Victims: []int{0}, Always: talk, Depth: 8,
		},
		{
			Name: "waits1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 1, Wakes: 1, Sleeps: 1, Restarts: 1,
			Sleepers: []int{-1}, Victims: []int{0}, Always: talk, Depth: 7,
		},
		// In these scenarios the members have directories, and each member may reload at any time.
		{
			Name: "ceiling3", Members: 3, Directories: true, Requesters: members, Locks: 1, Tokens: true, WallBack: true,
			Sleeps: 1, Restarts: 2, Sleepers: []int{-1}, Victims: []int{0, 1}, Always: talk, Depth: 5,
		},
		{
			Name: "join2", Members: 2, Clients: 1, Directories: true, Requesters: members, Locks: 1, Next: strings.Fields("a b c"),
			Reloads: 2, Sleeps: 1, Sleepers: []int{-1}, Always: talk, Depth: 6,
		},
		{
			Name: "leave2", Members: 2, Directories: true, Requesters: []int{0, 1}, Locks: 1, Next: []string{"a"},
			Reloads: 2, Sleeps: 1, Restarts: 1, Sleepers: []int{-1}, Always: talk, Depth: 5,
		},
		{
			Name: "replace3", Members: 3, Clients: 1, Directories: true, Requesters: members, Locks: 1, Next: strings.Fields("b c d"),
			Reloads: 2, Sleeps: 1, Cuts: 1, Sleepers: []int{-1}, Victims: []int{0, 1}, Always: talk, Depth: 4,
		},
		// In these scenarios nodes cache the lock between callers.
		{Name: "cached3", Members: 3, Requesters: members, Locks: 2, Eager: true, Depth: 11},
		{Name: "cachedFaults3", Members: 3, Requesters: members, Locks: 2, Eager: true, Lost: 1, Doubled: 1, Wakes: 1, Depth: 6},
		{Name: "cachedTokens3", Members: 3, Directories: true, Requesters: members, Locks: 2, Eager: true, Tokens: true, Depth: 10},
		{
			Name: "cachedCut1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 2, Eager: true, Wakes: 1, Sleeps: 1, Cuts: 1,
			Sleepers: []int{-1, 1}, Victims: []int{1}, Depth: 6,
		},
		{
			Name: "cachedSleep1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 2, Eager: true, Sleeps: 1,
			Sleepers: []int{1}, Always: talk, Depth: 9,
		},
		{
			Name: "cachedRestart1", Members: 1, Clients: 2, Requesters: []int{1, 2}, Locks: 2, Eager: true, Sleeps: 1, Restarts: 1,
			Sleepers: []int{-1}, Victims: []int{0}, Always: talk, Depth: 8,
		},
		// In these scenarios tokens may arrive with the grants.
		{Name: "orderEarly3", Members: 3, Directories: true, Requesters: members, Early: members, Locks: 1, Tokens: true, Always: talk, Depth: 40},
		{Name: "earlyCached3", Members: 3, Directories: true, Requesters: members, Early: members, Locks: 2, Eager: true, Tokens: true, Always: talk, Depth: 11},
		{
			Name: "earlyFaults3", Members: 3, Directories: true, Requesters: members, Early: members, Locks: 1, Tokens: true,
			Doubled: 1, Sleeps: 1, Restarts: 1, Sleepers: []int{-1}, Victims: []int{1}, Always: talk, Depth: 4,
		},
		// In these scenarios some requesters are readers.
		{Name: "orderShared3", Members: 3, Requesters: members, Readers: []int{0}, Locks: 1, Depth: 30},
		{Name: "sharedFaults3", Members: 3, Requesters: members, Readers: []int{2}, Locks: 1, Lost: 1, Doubled: 1, Cancels: 1, Depth: 6},
		{Name: "sharedThird1", Members: 1, Clients: 3, Requesters: []int{1, 2, 3}, Readers: []int{1, 2}, Locks: 1, Always: talk, Depth: 12},
		// In these scenarios some requesters want a slot.
		{Name: "orderSlot3", Members: 3, Requesters: members, Pooled: []int{0}, Locks: 1, Always: talk, Depth: 30},
		{Name: "slotFaults3", Members: 3, Requesters: members, Pooled: []int{2}, Locks: 1, Lost: 1, Doubled: 1, Cancels: 1, Depth: 6},
		{
			Name: "slotThird1", Members: 1, Clients: 3, Requesters: []int{1, 2, 3}, Pooled: []int{1}, Readers: []int{2}, Locks: 1,
			Always: talk, Depth: 12,
		},
		// These scenarios also reorder heartbeats.
		{
			Name: "late1", Members: 1, Clients: 1, Requesters: []int{1}, Locks: 1, KeepAlives: true, Wakes: 3, Sleeps: 1,
			Sleepers: []int{1}, Depth: 8,
		},
		{
			Name: "late2", Members: 2, Requesters: []int{0, 1}, Locks: 1, KeepAlives: true, Wakes: 2, Sleeps: 1,
			Sleepers: []int{0}, Always: talk, Depth: 5,
		},
		{Name: "late3", Members: 3, Requesters: members, Locks: 1, KeepAlives: true, Wakes: 1, Cuts: 1, Depth: 6},
	}
}
