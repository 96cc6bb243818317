//go:build linux && !race

package conservation

import (
	"encoding/json"
	"flag"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

var (
	only     = flag.String("rows", "", "a regular expression that selects the rows to run")
	profiles = flag.String("profiles", "", "a directory for the heap profiles around the last measurement")
)

const (
	// repetitions is how often each row runs between two measurements.
	repetitions = 150
	// maxRepetitions is how often a suspected row runs before it counts as leaking.
	maxRepetitions = 8 * repetitions
)

// row is one operation with one outcome.
type row struct {
	calls   string // The routes or public calls that the row covers, separated by commas.
	outcome string
	run     func(*op)
}

func (r row) String() string { return r.calls + ": " + r.outcome }

// table is a kind of cluster, and the rows that run in it.
type table struct {
	name   string
	kind   kind
	warmUp int // The repetitions after which the bounded tables and the pools have their sizes.
	rows   []row
}

// tables returns all rows. Faults have tables of their own, because they end the connections and
// the leases in which the other rows may have left something.
func tables() []table {
	return []table{
		{"healthy", kind{tls: true, lasting: true}, waveSize, slices.Concat(
			routeRows(), refusalRows(), agentRows(), clientRows(), onBothNodes(libraryRows()), memberRows(), setupRows(), handlerRows())},
		{"faults", kind{}, waveSize, slices.Concat(routeFaultRows(), clientFaultRows(), onBothNodes(libraryFaultRows()))},
		{"stateless", kind{stateless: true}, 6 * waveSize, statelessRows()},
		{"full", kind{small: true}, waveSize, fullRows()},
	}
}

func TestMain(m *testing.M) {
	runtime.MemProfileRate = profileRate
	runtime.GOMAXPROCS(1) // Each processor has caches that count as heap.
	testsize.CollectRarely()
	m.Run()
}

func TestConservation(t *testing.T) {
	testsize.SkipUnlessFull(t)
	selected := regexp.MustCompile(*only)
	for _, table := range tables() {
		rows := slices.DeleteFunc(table.rows, func(r row) bool { return !selected.MatchString(r.String()) })
		if len(rows) == 0 {
			continue
		}
		t.Run(table.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newParticipants(t, table.kind)
				p.repeat(rows, table.warmUp)
				p.measure()
				p.checkRows(rows, repetitions)
			})
		})
	}
}

// checkRows ends the test if a row leaks. It measures all rows together, and narrows down any
// growth by halving. A table that is filling up to its bound is no leak, so a single row must also
// keep growing while its repetitions double.
func (p *participants) checkRows(rows []row, count int) {
	before := p.used
	p.repeat(rows, count)
	p.measure()
	after := p.used
	leaks := after.leaksSince(before, count)
	p.t.Logf("%d rows, %d times each: %+d bytes of heap, and %+d in small objects %v",
		len(rows), count, after.heap-before.heap, after.smallGrowth(before), leaks)
	p.checkArrays(rows, count, after.grownArrays(before, count))
	switch {
	case leaks == nil:
	case len(rows) > 1:
		p.checkRows(rows[:len(rows)/2], count)
		p.checkRows(rows[len(rows)/2:], count)
	case count < maxRepetitions:
		p.checkRows(rows, 2*count)
	default:
		p.t.Fatalf("%d repetitions of %q, and %d of %q, have left %s\n"+
			"write heap profiles with: go test -tags slow ./cmd/tests/conservation -run %s -rows '%s' -profiles DIR",
			count, rows[0], fillers, filler(), strings.Join(leaks, ", "), p.t.Name(), regexp.QuoteMeta(rows[0].String()))
	}
}

// checkArrays ends the test if the arrays of a suspected function keep growing while the
// repetitions double. It does not look for the row, because a large array grows only now and then.
func (p *participants) checkArrays(rows []row, count int, suspects []string) {
	for doublings := 0; len(suspects) > 0; doublings++ {
		if doublings == 2 {
			p.t.Fatalf("the arrays of %s keep growing", strings.Join(suspects, " and "))
		}
		p.t.Logf("the arrays of %v have grown", suspects)
		before := p.used
		count *= 2
		p.repeat(rows, count)
		p.measure()
		grown := p.used.grownArrays(before, count)
		suspects = slices.DeleteFunc(suspects, func(function string) bool { return !slices.Contains(grown, function) })
	}
}

// repeat runs each row a number of times. The rows take turns, so that what they leave for a short
// time does not add up.
func (p *participants) repeat(rows []row, count int) {
	for range count / waveSize {
		for _, r := range rows {
			p.runWave(r, waveSize)
		}
		if p.t.Failed() {
			p.t.FailNow()
		}
	}
}

func TestEveryCallHasARow(t *testing.T) {
	covered := make(map[string]bool)
	for _, table := range tables() {
		for _, r := range table.rows {
			for call := range strings.SplitSeq(r.calls, ", ") {
				covered[call] = true
			}
		}
	}
	for _, call := range slices.Concat(routes(t), publicCalls(t)) {
		if !covered[call] {
			t.Errorf("%s has no row: add one for each of its outcomes", call)
		}
	}
}

// routes returns the routes of the HTTP API, with "POST acquire" for a call of a lock. A test of
// package server compares openapi.json with the routes that the server has.
func routes(t *testing.T) (all []string) {
	var spec struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal(document(t, "openapi.json"), &spec); err != nil || len(spec.Paths) == 0 {
		t.Fatalf("openapi.json has no paths: %v", err)
	}
	for path, methods := range spec.Paths {
		for method := range methods {
			if method != "parameters" {
				all = append(all, strings.ToUpper(method)+" "+strings.TrimPrefix(path, "/v1/locks/{name}/"))
			}
		}
	}
	return all
}

// publicCalls returns the functions and methods of the libraries, as "Mutex.Do" for package dmutex,
// and as "dmutexhttp.Handler.Serve" for others. A test of package docs keeps api.txt current.
func publicCalls(t *testing.T) (all []string) {
	pattern := regexp.MustCompile(`(?m)^pkg dmutex(?:/(client|dmutexhttp))?, (?:func|method \(\*?(\w+)\)) (\w+)`)
	for _, match := range pattern.FindAllStringSubmatch(string(document(t, "api.txt")), -1) {
		all = append(all, strings.Join(slices.DeleteFunc(match[1:], func(part string) bool { return part == "" }), "."))
	}
	if len(all) == 0 {
		t.Fatal("api.txt lists no call")
	}
	return all
}

func document(t *testing.T, name string) []byte {
	text, err := os.ReadFile("../../../docs/reference/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
