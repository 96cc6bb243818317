package chaos

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"
)

func names(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf("n%02d", i+1)
	}
	return list
}

func mustPlan(t *testing.T, nodes int, o Options) *Plan {
	t.Helper()
	p, err := NewPlan(names(nodes), o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// The documented properties of a plan must hold for all seeds and cluster sizes.
func TestPlanKeepsAMajority(t *testing.T) {
	for _, n := range []int{3, 4, 5, 7, 15} {
		for seed := range uint64(40) {
			o := Options{For: 120 * time.Second, TTL: time.Second, Seed: seed}
			p := mustPlan(t, n, o)
			checkPlan(t, p)
			if n >= 5 && len(p.Faults) < 200 {
				t.Errorf("%d nodes, seed %d: %d faults in 120 T, want at least 200", n, seed, len(p.Faults))
			}
			seen := make(map[Kind]int)
			for _, f := range p.Faults {
				seen[f.Kind]++
			}
			if len(seen) != len(Kinds()) {
				t.Errorf("%d nodes, seed %d: only the kinds %v, want all %d", n, seed, seen, len(Kinds()))
			}
			if again := mustPlan(t, n, o); !reflect.DeepEqual(p, again) {
				t.Fatalf("%d nodes, seed %d: the plan is not the same again", n, seed)
			}
			if t.Failed() {
				return
			}
		}
	}
}

// checkPlan checks which nodes are impaired at the start of each fault.
func checkPlan(t *testing.T, p *Plan) {
	t.Helper()
	for i := range p.Faults {
		at := p.Faults[i].At
		impaired := make(map[string]bool)
		exclusive := 0
		for j := range p.Faults {
			f := &p.Faults[j]
			if f.At < 0 || f.At+f.For > p.For || f.For < 0 || len(f.Nodes) == 0 || len(f.Nodes) > len(p.Nodes) {
				t.Fatalf("seed %d: fault %s at %v does not fit into %v", p.Seed, f, f.At, p.For)
			}
			if j > 0 && f.At < p.Faults[j-1].At {
				t.Fatalf("seed %d: fault %d is before the one before it", p.Seed, j)
			}
			end := f.At + f.For
			if f.Kind.kills() {
				end += p.TTL * 11 / 10
				if i == j && f.At > p.For/2 && slices.Contains(f.Nodes, p.Veteran) {
					t.Errorf("seed %d: %s at %v stops the veteran in the second half", p.Seed, f, f.At)
				}
			}
			if f.At > at || end <= at || f.Kind.harmless() {
				continue
			}
			if f.Kind.takesMajority() {
				exclusive++
				continue
			}
			hit := f.Nodes
			if f.Kind == Cut || f.Kind == OneWay {
				hit = hit[:1]
			}
			for _, n := range hit {
				if impaired[n] {
					t.Errorf("seed %d: at %v, %s hits a node that is already impaired", p.Seed, at, f)
				}
				impaired[n] = true
			}
		}
		switch {
		case exclusive > 1 || exclusive == 1 && len(impaired) > 0:
			t.Errorf("seed %d: at %v, a fault that takes the majority is not alone", p.Seed, at)
		case len(impaired) > (len(p.Nodes)-1)/2:
			t.Errorf("seed %d: at %v, %d of %d nodes are impaired", p.Seed, at, len(impaired), len(p.Nodes))
		}
	}
}

func TestPlanUsesOnlySelectedKinds(t *testing.T) {
	kinds, err := ParseKinds("kill, stop,kill")
	if err != nil || !slices.Equal(kinds, []Kind{Kill, Stop}) {
		t.Fatalf("ParseKinds: %v, %v", kinds, err)
	}
	p := mustPlan(t, 7, Options{For: time.Minute, TTL: time.Second, Seed: 1, Kinds: kinds})
	for _, f := range p.Faults {
		if !slices.Contains(kinds, f.Kind) {
			t.Fatalf("%s was not asked for", &f)
		}
	}
	if len(p.Faults) < 20 {
		t.Errorf("%d faults in a minute, want more", len(p.Faults))
	}
	if _, err := ParseKinds("kill,flod"); err == nil {
		t.Error("an unknown kind was accepted")
	}
}

func TestPlanRejectsInvalidOptions(t *testing.T) {
	for name, test := range map[string]struct {
		nodes   int
		options Options
	}{
		"too few nodes":  {2, Options{For: time.Minute, TTL: time.Second}},
		"too many nodes": {MaxNodes + 1, Options{For: time.Minute, TTL: time.Second}},
		"too short":      {3, Options{For: 7 * time.Second, TTL: time.Second}},
		"too long":       {3, Options{For: 1000 * time.Hour, TTL: time.Second}},
		"no TTL":         {3, Options{For: time.Minute}},
		"no kinds":       {3, Options{For: time.Minute, TTL: time.Second, Kinds: []Kind{}}},
	} {
		if _, err := NewPlan(names(test.nodes), test.options); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
