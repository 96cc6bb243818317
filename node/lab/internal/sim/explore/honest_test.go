//go:build slow

package explore

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/deepcopy"
)

// futures returns the hashes of all states that are reachable within depth steps.
func (s *search) futures(w *cluster, depth int) map[uint64]int {
	all := map[uint64]int{}
	for _, c := range w.choices() {
		v := w.fork()
		v.do(c)
		all[s.hash.cluster(v)]++
		if depth > 1 {
			for sum, n := range s.futures(v, depth-1) {
				all[sum] += n
			}
		}
	}
	return all
}

func (w *cluster) after(p Path) *cluster {
	v := w.fork()
	for _, i := range p {
		v.do(v.choices()[i])
	}
	return v
}

// compareMerged runs a search and compares the futures of a sample of the state pairs that it
// merges. It stops comparing at the first pair whose futures differ.
func compareMerged(sc Scenario, depth, every int, change func(h *hasher)) (compared, differ int, first [2]Path) {
	s := newSearch(sc)
	other := newSearch(sc) // This search always uses the correct hash.
	if change != nil {
		s.hash = newHasher()
		change(s.hash)
		s.seen = map[uint64]uint32{s.hash.cluster(s.first): 0}
	}
	count := 0
	s.merged = func(a, b Path) {
		if count++; count%every != 0 || differ > 0 {
			return
		}
		compared++
		if !maps.Equal(other.futures(s.first.after(a), 2), other.futures(s.first.after(b), 2)) {
			if differ++; differ == 1 {
				first = [2]Path{a, b}
			}
		}
	}
	s.run(depth, NoLimit)
	return compared, differ, first
}

// States with the same hash must have the same futures.
func TestHashIsHonest(t *testing.T) {
	for _, name := range []string{"order3", "again3", "wakes3", "sleep2", "restart3", "tokens3", "late2", "previous1", "leave2"} {
		sc := scenario(t, name)
		compared, differ, paths := compareMerged(sc, min(sc.Depth, 8), 14, nil)
		if differ > 0 {
			t.Errorf("%s: %v and %v are taken for one state, and have different futures", name, paths[0], paths[1])
		}
		if compared < 10 {
			t.Errorf("%s: %d pairs are no test", name, compared)
		}
	}
}

// Leaving an important field out of the hash must be detected.
func TestDishonestHashIsSeen(t *testing.T) {
	for _, field := range []string{"request.progress", "session.lastHeard", "peerTable.peers"} {
		forget := func(h *hasher) {
			h.rules, h.plans = hashRules(), map[reflect.Type]visit{}
			h.rules[field] = nil
			h.core = h.plan(reflect.TypeFor[node.Core]())
		}
		if compared, differ, _ := compareMerged(scenario(t, "wakes2"), 6, 1, forget); differ == 0 {
			t.Errorf("without %s %d pairs compared have the same futures", field, compared)
		}
	}
}

// Every hash rule must name an existing field, so that a renamed field is reconsidered.
func TestHashRulesAreUsed(t *testing.T) {
	h := newHasher()
	for _, rule := range slices.Sorted(maps.Keys(h.rules)) {
		if !h.used[rule] {
			t.Errorf("there is no field %s", rule)
		}
	}
}

// A node and its clone must share no mutable memory.
func TestCloneSharesNothing(t *testing.T) {
	for _, name := range []string{"restart3", "replace3"} {
		sc := scenario(t, name)
		sc.Directories, sc.Tokens = true, true
		checkClones(t, begin(sc))
	}
}

func checkClones(t *testing.T, w *cluster) {
	t.Helper()
	for step := range 40 {
		cs := w.choices()
		if len(cs) == 0 {
			break
		}
		w.do(cs[(step*7)%len(cs)])
		for i := range w.nodes {
			core := w.places[i].core
			clone := deepcopy.Copy(w.copier, core)
			a, b := map[uintptr]string{}, map[uintptr]string{}
			pointers(reflect.ValueOf(core), "Core", a)
			pointers(reflect.ValueOf(clone), "Core", b)
			for at, where := range a {
				if other, ok := b[at]; ok {
					t.Fatalf("step %d: %s is shared with %s of the twin", step, where, other)
				}
			}
			if len(a) != len(b) || len(a) < 10 {
				t.Fatalf("step %d: %d pointers, the twin has %d", step, len(a), len(b))
			}
			hash := newHasher()
			before := hash.cluster(w)
			v := w.fork()
			v.places[i].core, v.places[i].sumAt = clone, 0
			if after := hash.cluster(v); before != after {
				t.Fatalf("step %d: the twin of %s has another hash", step, w.names[i])
			}
		}
	}
}

// pointers collects the memory that a core can modify through pointers, maps and slices.
func pointers(v reflect.Value, where string, all map[uintptr]string) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map:
		if v.IsNil() || all[v.Pointer()] != "" {
			return
		}
		all[v.Pointer()] = where
	case reflect.Slice:
		if v.Len() == 0 { // A copy does not preserve spare capacity.
			return
		}
		// The offset distinguishes the slice from a pointer to its first element.
		all[v.Pointer()+1] = where
	default:
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			pointers(v.Elem(), where, all)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			switch name := v.Type().Name() + "." + v.Type().Field(i).Name; name {
			// These fields are immutable.
			case "environment.cfg", "peerTable.index", "environment.layouts", "environment.published", "environment.disk",
				"Machine.cfg", "Machine.state", "Machine.written", "Machine.placeholder", "Machine.pending",
				"contact.Message", "proposer.value", "round.request", "envelope.Message", "transfer.sources":
			// These fields are dropped or replaced as a whole.
			case "outbox.out", "environment.inbox", "member.freeLocks", "member.freeRequests", "requestTable.free", "requestTable.scheduled", "caller.reported":
			default:
				pointers(v.Field(i), name, all)
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			pointers(v.Index(i), where, all)
		}
	case reflect.Map:
		for it := v.MapRange(); it.Next(); {
			pointers(it.Value(), where, all)
		}
	default:
	}
}
