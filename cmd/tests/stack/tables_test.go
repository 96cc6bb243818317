//go:build linux

package stack

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// boundedTable is a table of the product, with a load that fills it and keeps replacing its
// entries. turnover_test.go checks that unrelated work continues meanwhile.
type boundedTable struct {
	name string
	// bounds lists the limits that the load reaches: fields of node.Limits, and constants with the
	// names of their packages.
	bounds  string
	limits  lab.Limits
	members int // The number of members, or zero for three.

	operation loadFunc
	rate      int // The number of operations that begin in each second.
	// turnsAfter is how long the load needs until the table turns over, if that exceeds 5 s.
	turnsAfter time.Duration

	// full is the error that some operations must return. It is nil if the table evicts or queues.
	full error
	// shared is true if unrelated work needs room in the table too, and may fail with that error.
	shared bool
	// extraTrips is the number of round trips that unrelated work may lose. One is lost if a value
	// does not arrive with the grants, because the store is full or the node has over 256 requests.
	extraTrips time.Duration
	// substitutes is true if a full member refuses Requests. A short call then needs one more round
	// trip to contact the members outside its path, but a long hold does not.
	substitutes bool
	// inServer is true if only the callers of the API use the table.
	inServer bool
}

// loadFunc is one operation of a load. Each one gets a new name.
type loadFunc func(l *load, ctx context.Context, name string) error

func boundedTables() []boundedTable {
	return slices.Concat(tokenTables(), memberTables(), nodeTables(), connectionTables())
}

func tokenTables() []boundedTable {
	marks := lab.Limits{Marks: 100}
	return []boundedTable{
		{name: "marks", bounds: "HighWaterMarks transport.maxInterned", limits: marks, rate: 50, operation: fence(dmutex.WithToken())},
		{name: "marks at five members", limits: marks, members: 5, rate: 50, operation: fence(dmutex.WithToken())},
		{name: "marks of late tokens", limits: marks, rate: 50, operation: fence()},
		{name: "marks of slots", limits: marks, rate: 50, operation: fence(dmutex.WithLimit(3), dmutex.WithToken())},
		{name: "marks of ballots", limits: marks, rate: 50, operation: (*load).writeAndDelete},
		// This table turns over within a round trip, so each member refuses a holder until it grants.
		{name: "one mark", extraTrips: 6, limits: lab.Limits{Marks: 1}, rate: 50, operation: fence(dmutex.WithToken())},
		{name: "reserved tokens", bounds: "TokenReserve", limits: lab.Limits{Tokens: 4096}, rate: 50, operation: fence(dmutex.WithToken())},
	}
}

func memberTables() []boundedTable {
	store := lab.Limits{Values: 300, Marks: 100, ClockError: clockError}
	busy := dmutex.ErrOverloaded
	return []boundedTable{
		{name: "values", extraTrips: 1, bounds: "Values", limits: store, rate: 30, turnsAfter: 90 * time.Second, operation: (*load).writeAndDelete, full: dmutex.ErrStoreFull, shared: true},
		{name: "jobs", extraTrips: 1, limits: store, rate: 30, turnsAfter: 90 * time.Second, operation: (*load).runAndForget, full: dmutex.ErrStoreFull, shared: true},
		{name: "unsynced values", bounds: "value.maxUnsynced", rate: 400, turnsAfter: 10 * time.Second, operation: (*load).writeToHangingDisk},
		{name: "locks", substitutes: true, bounds: "Locks", limits: lab.Limits{Locks: 30}, rate: 50, operation: holdFor(time.Second), full: busy, shared: true},
		{name: "queue", bounds: "Queue", limits: lab.Limits{Queue: 8}, rate: 50, operation: (*load).readOrWrite, full: busy},
		{name: "ended requests", bounds: "node.maxEnded node.maxStreaks", rate: 400, operation: holdFor(0)},
		{name: "clients", bounds: "Clients", limits: lab.Limits{Clients: 8}, rate: 5, operation: asClient(1), full: busy},
		{name: "requests of clients", substitutes: true, limits: lab.Limits{Calls: 12}, rate: 8, operation: asClient(12), full: busy, shared: true},
		{name: "crashed holders", bounds: "node.maxTimedOut history.maxSpans", rate: 1, turnsAfter: 200 * time.Second, operation: (*load).crashWithLongLeases},
		{name: "incarnations", bounds: "node.maxIncarnations", rate: 20, turnsAfter: 20 * time.Second, operation: (*load).crashUnderOneName, full: busy},
	}
}

func nodeTables() []boundedTable {
	busy := dmutex.ErrOverloaded
	return []boundedTable{
		{name: "calls", bounds: "Calls", limits: lab.Limits{Calls: 30}, rate: 50, operation: holdFor(time.Second), full: busy, shared: true},
		{name: "readers", extraTrips: 1, bounds: "node.MaxShares", rate: 300, operation: (*load).read, full: busy},
		// A call may wait for admission behind a burst, during which the limit doubles twice.
		{name: "cached locks", extraTrips: 2, bounds: "node.maxCached", rate: 1, operation: inBursts(100, (*load).lockRepeatedly)},
		{name: "watches", bounds: "node.MaxWatches", rate: 100, operation: (*load).watch, full: busy},
		// A write may wait one more round trip behind the writes of a burst.
		{name: "updates", extraTrips: 2, bounds: "value.MaxStarted", rate: 1, operation: inBursts(300, (*load).writeAndDelete)},
		{name: "inspections and scans", bounds: "proxy.MaxInspections proxy.MaxScans", rate: 1, operation: inBursts(25, (*load).inspect)},
	}
}

func connectionTables() []boundedTable {
	busy := dmutex.ErrOverloaded
	return []boundedTable{
		{name: "send queues", extraTrips: 1, bounds: "node.maxFree", limits: lab.Limits{SendRate: 2 << 20}, rate: 1, operation: (*load).overflowQueues, full: errEvicted},
		{name: "handshakes", rate: 200, operation: staySilent(simhost.PeerPort), full: errEvicted},
		{name: "connections of the API", inServer: true, rate: 50, operation: staySilent(simhost.APIPort), full: errEvicted},
		{name: "callers of the API", inServer: true, rate: 50, operation: (*load).holdAsNewCaller, full: busy, shared: true},
		{name: "ended leases", inServer: true, bounds: "server.maxEnded history.MaxEntries", rate: 120, operation: holdRemotely(0)},
		{name: "status pages", inServer: true, bounds: "server.maxCached", rate: 30, operation: (*load).showPage, full: busy},
	}
}

// unreachedBounds returns the limits that no load reaches, by the reason.
func unreachedBounds() map[string]string {
	return map[string]string{
		"It limits a size or a time, or the work of one step.": `CacheAfter CacheTime ClockError SavedGrants
			node.MaxDiskError node.MaxListedLeases node.MaxReportLocks node.maxValidates value.MaxData value.maxListed
			node.MaxReportProblems problem.maxNames mtls.maxChain mtls.maxCluster mtls.maxCommonName mtls.maxFile mtls.maxText
			transport.MaxFrame transport.maxIdleBuffer transport.maxLen wire.MaxUnused wire.MaxSchedulerZones
			wire.MaxRenewed job.maxDeferred job.maxNoteHead`,
		"Only settings and restarts of members add entries.": `quorum.MaxMembers proxy.MaxMembers
			membership.maxContacts node.maxPrevious transport.maxHosts mtls.maxRoots mtls.maxSecrets access.MaxTokens
			client.maxAgents client.maxTokens client.maxVerified`,
		"It takes many busy clients, so tests in package node fill it.": "node.maxWatchers node.maxRequestsPerLock",
		"Each entry needs a job that has failed to remove its attempt.": "local.maxDiscards",
		"It holds only messages for the log.":                           "local.maxFirstEvents diagnose.maxNotices",
	}
}

// A new limit needs a row or a reason. A limit that counts bytes does not bound a table.
func TestEveryBoundedTableIsListed(t *testing.T) {
	var listed []string
	for _, table := range boundedTables() {
		listed = append(listed, strings.Fields(table.bounds)...)
	}
	for _, bounds := range unreachedBounds() {
		listed = append(listed, strings.Fields(bounds)...)
	}
	for _, bound := range limitsInSource(t) {
		if !slices.Contains(listed, bound) && !strings.HasSuffix(bound, "Bytes") {
			t.Errorf("no load reaches the limit %s: add a row to boundedTables", bound)
		}
	}
}

// limitsInSource returns the fields of node.Limits that the core uses, and the constants named
// max... with which the libraries compare a length.
func limitsInSource(t *testing.T) (bounds []string) {
	comparison := regexp.MustCompile(`len\([^()]+\) (?:[<>]=?|==) (?:\d\*)?(\w+\.)?([mM]ax[A-Z]\w*)`)
	field := regexp.MustCompile(`cfg\.Limits\.([A-Z]\w*)`)
	excluded := regexp.MustCompile(`^(bin|cmd|docs)/|/(lab|contrib)/|_test\.go$`)
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".go" || excluded.MatchString(file) {
			return err
		}
		text, err := fs.ReadFile(root, file)
		for _, match := range comparison.FindAllStringSubmatch(string(text), -1) {
			bounds = append(bounds, cmp.Or(match[1], path.Base(path.Dir(file))+".")+match[2])
		}
		for _, match := range field.FindAllStringSubmatch(string(text), -1) {
			if path.Dir(file) == "node" {
				bounds = append(bounds, match[1])
			}
		}
		return err
	})
	if err != nil || len(bounds) == 0 {
		t.Fatalf("found %d limits: %v", len(bounds), err)
	}
	return bounds
}
