// Package inspect merges the reports that nodes send during an inspection into one view of the
// cluster's locks. It performs no I/O and reads no clock.
package inspect

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
)

// MaxPages bounds the number of pages that an inspection retrieves from one node.
const MaxPages = 16

// Reports collects the reports of one inspection.
type Reports struct {
	// Self is the name of the inspecting node.
	Self string
	// Prefix is the beginning of the names of the locks that the inspection needs, or empty.
	Prefix string
	// Members are the names of the members when the inspection began, in sorted order.
	Members []string
	// Status is the latest status of the inspecting node.
	Status node.Status

	byNode map[string]*Report
	busy   []string // the members that have refused a query
}

// Report is everything that one node has reported so far. Its List joins all pages.
type Report struct {
	node.Report

	// Pages is the number of pages that have arrived.
	Pages int
	// Complete reports whether no further page should be requested.
	Complete bool
}

// Last returns the name of the last lock in the report.
func (r *Report) Last() string {
	if len(r.List) == 0 {
		return ""
	}
	return r.List[len(r.List)-1].Name
}

// After returns the cursor for the next page of the named node. The first cursor sorts just before the prefix. A
// cursor must be a valid lock name, so it falls back to the prefix without its last character.
func (all *Reports) After(name string) string {
	last, size := utf8.DecodeLastRuneInString(all.Prefix)
	start := all.Prefix[:len(all.Prefix)-size]
	closer := start + string(last-1) + string(utf8.MaxRune)
	if closer < all.Prefix && proxy.CheckName("name", closer, 1, proxy.MaxNameBytes) == nil {
		start = closer
	}
	return max(start, all.Of(name).Last())
}

// Add adds one page of a node's report. It ignores a duplicate page, and the locks beyond the prefix.
func (all *Reports) Add(page *node.Report) {
	r := all.Of(page.Node)
	if r.Pages > 0 {
		overlaps := len(page.List) > 0 && page.List[0].Name <= r.Last()
		if r.Complete || overlaps {
			return
		}
	}
	earlier := r.List
	r.Report = *page
	isBeyond := func(l node.LockReport) bool { return l.Name > all.Prefix && !strings.HasPrefix(l.Name, all.Prefix) }
	if end := slices.IndexFunc(r.List, isBeyond); end >= 0 {
		r.List, r.More = r.List[:end], false
	}
	r.List = append(earlier, r.List...)
	r.Pages++
	r.Complete = !r.More || r.Pages == MaxPages
	if all.byNode == nil {
		all.byNode = make(map[string]*Report)
	}
	all.byNode[page.Node] = r
}

// Of returns the report of a node. The report is empty if the node has not answered.
func (all *Reports) Of(name string) *Report {
	if r := all.byNode[name]; r != nil {
		return r
	}
	return new(Report)
}

// Answered reports whether at least one page of the node has arrived.
func (all *Reports) Answered(name string) bool { return all.byNode[name] != nil }

// Truncated reports whether some node has more locks than were retrieved.
func (all *Reports) Truncated() bool {
	for _, r := range all.byNode {
		if r.More {
			return true
		}
	}
	return false
}

// Granters splits the members into those that answered and can grant locks, and all others.
func (all *Reports) Granters() (able, missing []string) {
	for _, p := range all.Status.Peers {
		if all.Answered(p.Name) && !all.Of(p.Name).Starting && !p.Mismatch && !p.Client {
			able = append(able, p.Name)
		} else {
			missing = append(missing, p.Name)
		}
	}
	return able, missing
}

// untilQuorumStarts returns the time until a majority of the members have ended their startup wait.
// It prefers the reports, because the core counts a member as starting only after a refusal. Before
// the first start of a cluster, members answer no inspection, so only the status knows the time.
func (all *Reports) untilQuorumStarts() node.Duration {
	var waits []node.Duration
	for _, name := range all.Members {
		if all.Answered(name) {
			waits = append(waits, all.Of(name).StartupWaitLeft)
		}
	}
	majority := max(1, all.Status.Majority)
	if len(waits) < majority {
		return all.Status.QuorumStartsIn
	}
	slices.Sort(waits)
	return waits[majority-1]
}

// HasQuorum reports whether enough members have answered that every holder must appear in some
// report. During a membership change, that takes a majority of each configuration.
func (all *Reports) HasQuorum() bool {
	if all.changing() && !all.Status.HasQuorum {
		return false
	}
	able, _ := all.Granters()
	return len(able) >= all.Status.Majority
}

// AddBusy records that a member has refused a query because it is busy.
func (all *Reports) AddBusy(member string) {
	if !slices.Contains(all.busy, member) {
		all.busy = append(all.busy, member)
	}
}

// BusyQuorum returns the busy members that have not answered, if only their answers are missing for
// a majority. It returns nil otherwise.
func (all *Reports) BusyQuorum() (busy []string) {
	for _, p := range all.Status.Peers {
		refused := p.Busy || slices.Contains(all.busy, p.Name)
		if refused && !all.Answered(p.Name) {
			busy = append(busy, p.Name)
		}
	}
	able, _ := all.Granters()
	if all.HasQuorum() || len(able)+len(busy) < all.Status.Majority {
		return nil
	}
	return busy
}

// MayBeLate reports whether the members that have neither answered nor refused decide between a
// result and "no quorum", and one of them has recently been heard.
func (all *Reports) MayBeLate() bool {
	if all.HasQuorum() || all.BusyQuorum() != nil {
		return false
	}
	return slices.ContainsFunc(all.Status.Peers, func(p node.PeerStatus) bool {
		return p.Heard && !all.Answered(p.Name) && !slices.Contains(all.busy, p.Name)
	})
}

// changing reports whether the inspecting node also uses voters of the previous configuration.
func (all *Reports) changing() bool { return len(all.Status.Peers) > len(all.Status.Membership.Voters) }

// AwaitsClient reports whether a member has granted the lock exclusively to a client that has not
// answered yet. Members relay an inspection of a single lock to such a client.
func (all *Reports) AwaitsClient(lock string) bool {
	return slices.ContainsFunc(all.Members, func(member string) bool {
		g := all.lockReport(member, lock).Grants
		return len(g) > 0 && !g[0].Shared && !slices.Contains(all.Members, g[0].Node) && !all.Answered(g[0].Node)
	})
}

// lockReport returns what a node reported under a name, which may be an internal one. The result is
// empty if the node did not mention the name.
func (all *Reports) lockReport(reporter, name string) node.LockReport {
	if list := all.Of(reporter).from(name); len(list) > 0 && list[0].Name == name {
		return list[0]
	}
	return node.LockReport{}
}

// from returns the part of the list that does not sort before name.
func (r *Report) from(name string) []node.LockReport {
	i, _ := slices.BinarySearchFunc(r.List, name, func(l node.LockReport, name string) int {
		return cmp.Compare(l.Name, name)
	})
	return r.List[i:]
}

// about yields the entries of a lock and of its internal names, which directly follow it.
func (r *Report) about(lock string) iter.Seq2[node.LockName, *node.LockReport] {
	return func(yield func(node.LockName, *node.LockReport) bool) {
		for list := r.from(lock); len(list) > 0; list = list[1:] {
			if name, _ := node.ParseLockName(list[0].Name); name.Lock != lock || !yield(name, &list[0]) {
				return
			}
		}
	}
}

// userName returns the user's part of a name that may be an internal one.
func userName(name string) string {
	parsed, _ := node.ParseLockName(name)
	return parsed.Lock
}

// AddProblems appends the problems that another member has reported. It omits those that known
// already has about the same node, so that a problem that several members find appears once.
func (all *Reports) AddProblems(known []status.Problem, member string) []status.Problem {
	for _, reported := range all.Of(member).Problems {
		isKnown := slices.ContainsFunc(known, func(p status.Problem) bool {
			isOther := func(name string) bool { return !slices.Contains(p.Members, name) }
			return p.Code == reported.Code && !slices.ContainsFunc(reported.Members, isOther)
		})
		isNew := !isKnown || reported.Code == problem.Unreachable // That problem concerns its reporter.
		if isNew && member != all.Self {
			known = append(known, problem.Finding(reported).Describe(member))
		}
	}
	return known
}
