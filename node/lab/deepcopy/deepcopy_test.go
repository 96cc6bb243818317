package deepcopy

import (
	"reflect"
	"testing"
)

type part struct{ n int }

type constant struct{ n int }

type whole struct {
	inner  *part // It points into the last element of list, and is found before that list.
	self   *whole
	first  part
	second part
	boxed  any
	byName map[string]*part
	alias  map[string]*part
	list   []part
	spare  []int
	shared *constant
}

func TestCopyKeepsTheShapeAndSharesNothing(t *testing.T) {
	w := &whole{first: part{1}, second: part{2}, list: []part{{3}, {4}}, spare: make([]int, 0, 1), shared: &constant{5}}
	w.inner = &w.list[1]
	w.self = w
	w.boxed = struct{ p *part }{&w.second}
	w.byName = map[string]*part{"first": &w.first}
	w.alias = w.byName

	c := Copy(New(reflect.TypeFor[*constant]()), w)

	c.alias["new"] = nil
	_ = append(c.spare, 6)
	for what, ok := range map[string]bool{
		"the values are equal":                c.first == w.first && c.second == w.second && reflect.DeepEqual(c.list, w.list),
		"a cycle stays a cycle":               c != w && c.self == c,
		"a pointer into a slice follows it":   c.inner == &c.list[1] && c.inner != w.inner,
		"a pointer in an interface follows":   c.boxed.(struct{ p *part }).p == &c.second,
		"a pointer in a map follows":          c.byName["first"] == &c.first,
		"two references share one copied map": len(c.byName) == 2 && len(w.byName) == 1,
		"spare capacity is not shared":        w.spare[:1][0] == 0,
		"an immutable value is shared":        c.shared == w.shared,
	} {
		if !ok {
			t.Errorf("false: %s", what)
		}
	}
}
