// Package deepcopy copies a value together with everything that it refers to, including unexported
// fields. It lets a test follow several futures of one node, without any code for that in the node.
//
// The parts of a node point at each other, and into the middle of structs. A copy that follows each
// pointer would turn such a pointer into a separate allocation. This package therefore copies whole
// blocks of memory, and then relocates the pointers.
package deepcopy

import (
	"cmp"
	"reflect"
	"slices"
	"sort"
	"unsafe"
)

// Copier makes deep copies. It is not safe for concurrent use.
type Copier struct {
	immutable []reflect.Type
	layouts   map[reflect.Type]*layout

	// These fields describe the copy in progress.
	blocks []block
	seen   map[span]bool
	maps   map[unsafe.Pointer]reflect.Value // The copy of each map.
}

// span is the memory that a pointer or a slice refers to.
type span struct {
	at    unsafe.Pointer
	elem  *layout
	count int
}

func (s span) end() uintptr { return uintptr(s.at) + uintptr(s.count)*s.elem.size }

// block is a span that is copied as a whole.
type block struct {
	span
	copy unsafe.Pointer
}

// visitor is called with a reference that is not nil, and with its address.
type visitor func(r *reference, at unsafe.Pointer)

// New returns a Copier whose copies share the values of the given types with their originals.
func New(immutable ...reflect.Type) *Copier {
	return &Copier{
		immutable: immutable,
		layouts:   make(map[reflect.Type]*layout),
		seen:      make(map[span]bool),
		maps:      make(map[unsafe.Pointer]reflect.Value),
	}
}

// Copy returns a deep copy of *p. Slices lose their spare capacity, and map keys are not copied
// deeply. Copy panics if a type contains a function or a channel.
func Copy[T any](c *Copier, p *T) *T {
	c.blocks = c.blocks[:0]
	clear(c.seen)
	clear(c.maps)
	root := span{unsafe.Pointer(&p), c.layoutOf(reflect.TypeFor[*T]()), 1}
	root.visit(c.find)
	c.allocate()
	for _, b := range c.blocks {
		span{b.copy, b.elem, b.count}.visit(c.relocate)
	}
	root.visit(c.relocate)
	return p
}

// find records the blocks that are reachable from a reference.
func (c *Copier) find(r *reference, at unsafe.Pointer) {
	switch r.kind {
	case reflect.Interface:
		c.visitCopy(r.value(at).Elem(), c.find)
	case reflect.Map:
		c.findInMap(r.value(at))
	default:
		if s := r.target(at); s.count > 0 && !c.seen[s] {
			c.seen[s] = true
			c.blocks = append(c.blocks, block{span: s})
			s.visit(c.find)
		}
	}
}

func (c *Copier) findInMap(m reflect.Value) {
	if m.Len() == 0 {
		return
	}
	if _, seen := c.maps[m.UnsafePointer()]; seen {
		return
	}
	c.maps[m.UnsafePointer()] = reflect.Value{}
	for entry := m.MapRange(); entry.Next(); {
		c.visitCopy(entry.Value(), c.find)
	}
}

// allocate discards the blocks that lie within another one, and makes shallow copies of the rest.
// The blocks then start and end in ascending order.
func (c *Copier) allocate() {
	slices.SortFunc(c.blocks, func(a, b block) int {
		return cmp.Or(cmp.Compare(uintptr(a.at), uintptr(b.at)), cmp.Compare(b.end(), a.end()))
	})
	outer := c.blocks[:0]
	for _, b := range c.blocks {
		if len(outer) == 0 || b.end() > outer[len(outer)-1].end() {
			b.copy = b.shallowCopy()
			outer = append(outer, b)
		}
	}
	c.blocks = outer
}

// relocate makes a reference point to the copy instead of the original.
func (c *Copier) relocate(r *reference, at unsafe.Pointer) {
	switch r.kind {
	case reflect.Interface:
		v := r.value(at)
		v.Set(c.visitCopy(v.Elem(), c.relocate))
	case reflect.Map:
		v := r.value(at)
		v.Set(c.copyMap(v))
	case reflect.Slice:
		s := (*sliceHeader)(at)
		s.cap = s.len
		if s.len > 0 {
			s.data = c.copyOf(r.target(at))
		}
	default:
		*(*unsafe.Pointer)(at) = c.copyOf(r.target(at))
	}
}

// copyOf returns the address of the copy of a span.
func (c *Copier) copyOf(s span) unsafe.Pointer {
	b := c.blocks[sort.Search(len(c.blocks), func(i int) bool { return c.blocks[i].end() >= s.end() })]
	return unsafe.Add(b.copy, uintptr(s.at)-uintptr(b.at))
}

// copyMap returns the copy of a map, and makes it if necessary.
func (c *Copier) copyMap(m reflect.Value) reflect.Value {
	copied := c.maps[m.UnsafePointer()]
	if copied.IsValid() {
		return copied
	}
	copied = reflect.MakeMap(m.Type())
	c.maps[m.UnsafePointer()] = copied
	for entry := m.MapRange(); entry.Next(); {
		copied.SetMapIndex(entry.Key(), c.visitCopy(entry.Value(), c.relocate))
	}
	return copied
}

// visitCopy visits the references in a shallow copy of v, and returns that copy. The values in maps
// and interfaces have no address, so they cannot be visited in place.
func (c *Copier) visitCopy(v reflect.Value, f visitor) reflect.Value {
	l := c.layoutOf(v.Type())
	if l.references == nil {
		return v
	}
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	span{p.UnsafePointer(), l, 1}.visit(f)
	return p.Elem()
}

// visit calls f for each reference within the span that is not nil.
func (s span) visit(f visitor) {
	for i := range uintptr(s.count) {
		for j := range s.elem.references {
			r := &s.elem.references[j]
			// The first word of each kind of reference is zero if the reference is nil.
			if at := unsafe.Add(s.at, i*s.elem.size+r.offset); *(*uintptr)(at) != 0 {
				f(r, at)
			}
		}
	}
}

// shallowCopy copies the span into new memory, and returns the address of that memory.
func (s span) shallowCopy() unsafe.Pointer {
	if s.count == 1 {
		p := reflect.New(s.elem.typ)
		p.Elem().Set(reflect.NewAt(s.elem.typ, s.at).Elem())
		return p.UnsafePointer()
	}
	original := reflect.SliceAt(s.elem.typ, s.at, s.count)
	copied := reflect.MakeSlice(original.Type(), s.count, s.count)
	reflect.Copy(copied, original)
	return copied.UnsafePointer()
}
